package fsm

import (
	"fmt"

	"github.com/varve-net/varve/log"
)

// ApplyGroup applies several events as one group: all take effect, or none. If each is
// applied or repeats an earlier request, the result is the same as from calling Apply for
// each. Else nothing is recorded and the state stays as it was. Then the Result of the
// refused event says why, and the other Results are OutcomeAborted.
//
// A refusal is expensive if earlier events of the group have already taken effect: its cost grows with the number of
// endpoints. It is cheap if the cause is a wrong expected revision, in a stream that the group has not changed yet.
func (s *State) ApplyGroup(events [][]byte) ([]log.Record, []log.Result, error) {
	if i, r, err := s.findConflict(events); err != nil || i >= 0 {
		return nil, aborted(len(events), i, r), err
	}
	before := s.View()
	records, results := make([]log.Record, 0, len(events)), make([]log.Result, len(events))
	for i, event := range events {
		record, r, err := s.Apply(event)
		switch {
		case err != nil:
			return nil, nil, err
		case r.Outcome == log.OutcomeApplied:
			records = append(records, record)
		case r.Outcome != log.OutcomeRepeat || r.Reason != "":
			s.rewind(before)
			if r.Head = s.revision; r.Outcome == log.OutcomeRejected {
				r.Revision = 0
			}
			return nil, aborted(len(events), i, r), nil
		}
		results[i] = r
	}
	return records, results, nil
}

// findConflict finds an event whose expected revision is wrong whatever the earlier events of the group do. They can
// only give a stream a newer revision, or remove it. i is -1 if there is no such event. The error is that of an event
// that cannot be read.
func (s *State) findConflict(events [][]byte) (i int, r log.Result, err error) {
	for i, event := range events {
		s.decoded.Decode(event)
		d := s.decoded
		if d.err != nil {
			_, _, err := s.ApplyDecoded(d)
			return i, log.Result{}, err
		}
		expected := d.event.ExpectedRevision
		if expected == nil || i > 0 && (*expected == 0 || *expected > uint64(s.revision)) || d.roleErr != nil || d.streamErr != nil {
			continue
		}
		if _, seen := s.seenBefore(d); seen {
			continue
		}
		if r, ok := s.checkOrder(&change{event: d.event, kind: d.kind}); !ok {
			return i, r, nil
		}
	}
	return -1, log.Result{}, nil
}

// aborted returns the results of a group of n events in which event i was refused.
func aborted(n, i int, refused log.Result) []log.Result {
	results := make([]log.Result, n)
	for j := range results {
		results[j] = log.Result{
			Outcome: log.OutcomeAborted, Head: refused.Head,
			Reason: truncateReason(fmt.Sprintf("events[%d] of its group was refused: %s", i, refused.Reason)),
		}
	}
	if i >= 0 {
		results[i] = refused
	}
	return results
}

// rewind sets the state back to a View that was taken before the group. Nobody has seen the
// changes since then, so the journal also continues from the View.
func (s *State) rewind(to View) {
	back := Resume(to)
	back.journal = to.t.journal
	*s = *back
}
