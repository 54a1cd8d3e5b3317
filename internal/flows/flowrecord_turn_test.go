package flows

import (
	"context"
	"testing"
)

func TestAWaitingQuestionCanBeCancelled(t *testing.T) {
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	for range MaxQueries {
		done, err := AwaitTurn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer done()
	}
	if _, err := AwaitTurn(cancelled); err == nil {
		t.Error("one more question has got a turn")
	}
}
