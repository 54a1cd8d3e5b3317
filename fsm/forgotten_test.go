package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/log"
)

func (f *fold) notesTo(prefix string, streams int) {
	for i := range streams {
		f.ok(note(fmt.Sprint(prefix, i), "1"))
	}
}

// ViewWithForgottenStreams returns a state that no short history reaches.
func ViewWithForgottenStreams(t *testing.T) View {
	f := newFold(t)
	f.ok(enableCorrections(CorrectionForgottenStreams))
	f.notesTo("n/", 2*maxNotes)
	return f.View()
}

func TestAConditionOnAForgottenStream(t *testing.T) {
	t.Parallel()
	f := newFold(t)
	f.ok(enableCorrections(CorrectionForgottenStreams))
	first := uint64(f.ok(note("order", "1", expect(0))))
	f.notesTo("a/", 2*maxNotes)
	once := f.View()
	f.notesTo("b/", maxNotes)
	if f.forgotten.sum == once.tables().forgotten.sum || slices.Equal(f.forgotten.filter, once.tables().forgotten.filter) {
		t.Error("the filter of an older View has changed, or the new one has not")
	}
	f = &fold{State: restore(t, snapshot(t, f.View())), t: t}

	for _, expected := range []uint64{0, first} {
		if r := f.do(note("order", "2", expect(expected))); r.Outcome != log.OutcomeRejected || !strings.Contains(r.Reason, "cannot be checked") {
			t.Errorf("expected revision %d: %+v", expected, r)
		}
		_, results, err := f.ApplyGroup([][]byte{marshal(t, note("other", "1")), marshal(t, note("order", "2", expect(expected)))})
		if err != nil || results[0].Outcome != log.OutcomeAborted || results[1].Outcome != log.OutcomeRejected {
			t.Errorf("expected revision %d in a group: %+v, %v", expected, results, err)
		}
	}
	for i := range 1000 {
		f.ok(note(fmt.Sprint("new/", i), "1", expect(0)))
	}
	// A note without a condition makes the stream known again.
	known := uint64(f.ok(note("order", "3")))
	if r := f.do(note("order", "4", expect(0))); r.Outcome != log.OutcomeConflict {
		t.Errorf("a known stream: %+v", r)
	}
	f.ok(note("order", "4", expect(known)))
}

func TestStreamsThatWereForgottenBeforeTheCorrection(t *testing.T) {
	t.Parallel()
	f := newFold(t)
	f.notesTo("a/", 2*maxNotes-1)
	full := &fold{State: Resume(f.View()), t: t}
	full.ok(enableCorrections(CorrectionForgottenStreams), note("new", "1", expect(0))) // nothing was forgotten

	f.notesTo("b/", 1)
	f.ok(note("a/0", "2", expect(0))) // an old log replays as it did
	f.ok(enableCorrections(CorrectionForgottenStreams))
	if r := f.do(note("a/1", "2", expect(0))); r.Outcome != log.OutcomeRejected {
		t.Errorf("%+v", r)
	}
}
