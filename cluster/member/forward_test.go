package member

import (
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// If the leader's first answer gets lost, the caller still gets the result of the first attempt.
func TestRepeatsOnTheWayAreNotSeen(t *testing.T) {
	var events [][]byte
	for _, e := range []*eventpb.Event{{Session: 7, SessionSeq: 1}, {Session: 7, SessionSeq: 2}, {RequestId: "mine"}, {JournalSeq: 3}} {
		b, err := log.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		events = append(events, b)
	}
	results := []log.Result{{Outcome: log.OutcomeRepeat}, {Outcome: log.OutcomeRepeat, Reason: "was rejected"}, {Outcome: log.OutcomeRepeat}, {Outcome: log.OutcomeRepeat}}
	if err := restoreFirstOutcomes(events, results); err != nil {
		t.Fatal(err)
	}
	want := []log.Outcome{log.OutcomeApplied, log.OutcomeRejected, log.OutcomeRepeat, log.OutcomeRepeat}
	for i, r := range results {
		if r.Outcome != want[i] {
			t.Errorf("event %d: outcome %d, want %d", i, r.Outcome, want[i])
		}
	}
}
