package events

import (
	"sync"
	"testing"
	"time"
)

// However many calls work at the same time, each slice of work costs a slice of the node's time.
func TestPausesDoNotOverlap(t *testing.T) {
	all := &holders{byID: map[string]*holder{}}
	began := time.Now()
	var calls sync.WaitGroup
	ids := []string{"a", "b", "c", "d", "a", "b", "c", "d"}
	for _, id := range ids {
		h, err := all.add(id)
		if err != nil {
			t.Fatal(err)
		}
		calls.Go(func() { h.worked(t.Context(), slice) })
	}
	calls.Wait()
	if took, least := time.Since(began), time.Duration(len(ids))*slice; took < least {
		t.Errorf("the pauses took %v, want at least %v", took, least)
	}
}
