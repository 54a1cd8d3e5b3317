package fsm

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// A State resumed from a View of any revision gives the same answers to later events as the
// original State. The View does not change.
func TestResume(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		history := drawHistory(t)
		cut := rapid.IntRange(0, len(history)).Draw(t, "cut")
		first := New(testCluster)
		applyAll(t, first, history[:cut])
		at := first.View()
		before := contentsOf(at)
		want := applyAll(t, first, history[cut:])

		for range 2 {
			resumed := Resume(at)
			if diff := cmp.Diff(want, applyAll(t, resumed, history[cut:])); diff != "" {
				t.Fatalf("answers (-first +resumed):\n%s", diff)
			}
			sameViews(t, "resumed", resumed.View(), first.View())
			if diff := cmp.Diff(before, contentsOf(at), compareContents...); diff != "" {
				t.Fatalf("the View changed (-before +after):\n%s", diff)
			}
		}
	})
}

// Resume reads nothing that the State writes at the same time. The race detector checks
// this.
func TestResumeWhileTheStateGoesOn(t *testing.T) {
	s := New(testCluster)
	at := s.View()
	resumed := make(chan *State)
	for i := range 2 * blockRequests {
		go func() { resumed <- Resume(at) }()
		s.rememberRequest(&request{id: newRequestID(fmt.Sprint("request-", i))})
		if r := <-resumed; r.requests.len() != i {
			t.Fatalf("%d requests are remembered, want %d", r.requests.len(), i)
		}
		at = s.View()
	}
}
