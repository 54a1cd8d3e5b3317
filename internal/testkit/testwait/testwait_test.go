package testwait

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestTriesUntilItHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tries := 0
		True(t, "three tries", func() bool { tries++; return tries == 3 })
		if tries != 3 {
			t.Errorf("%d tries", tries)
		}
	})
}

func TestTheDeadlineDoesNotHideTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		cause, first := errors.New("refused"), true
		err := Poll(ctx, func(ctx context.Context) error {
			if first {
				first = false
				return cause
			}
			<-ctx.Done()
			return ctx.Err()
		})
		if err != cause {
			t.Errorf("got %v, want %v", err, cause)
		}
	})
}
