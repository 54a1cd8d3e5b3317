package fsm

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	knownField = "Event.upgrade_finished"
	laterField = "Event.of_a_later_release"
)

func joinAt(node, version string, vocabulary ...string) *eventpb.Event {
	e := joinServer(node, "server-"+node, true, nil)
	e.GetNodeJoined().Version = version
	e.GetNodeJoined().Vocabulary = vocabulary
	return e
}

func finishAt(version, field string, options ...option) *eventpb.Event {
	finished := &eventpb.UpgradeFinished{Version: version, Vocabulary: []string{field}}
	return admin(&eventpb.Event{Payload: &eventpb.Event_UpgradeFinished{UpgradeFinished: finished}}, options)
}

func TestAFinishNeedsEveryNode(t *testing.T) {
	t.Parallel()
	f := newFold(t)
	f.ok(joinAt("n1", "v1"), joinAt("n2", "v1"), joinAt("n1", "v2"))
	r := f.do(finishAt("v2", knownField))
	if r.Outcome != log.OutcomeRejected || !strings.Contains(r.Reason, "node n2") {
		t.Errorf("a finish before n2 is upgraded: %+v", r)
	}
	revision := f.ok(leave("n2"), finishAt("v2", knownField, expect(0)))
	restored := restore(t, snapshot(t, f.View())).View()
	sameViews(t, "a snapshot", restored, f.View())
	got := restored.FinishedUpgrade()
	if got.Version != "v2" || got.Revision != revision {
		t.Errorf("the finished upgrade is %+v, want v2 at %d", got, revision)
	}
	r = f.do(finishAt("v2", knownField, expect(0)))
	if r.Outcome != log.OutcomeConflict {
		t.Errorf("a second finish: %+v", r)
	}
}

func TestOnlyTheFirstNodeBringsAVocabulary(t *testing.T) {
	t.Parallel()
	f := newFold(t)
	f.ok(joinAt("n1", "v1", knownField), joinAt("n1", "v2", laterField), joinAt("n2", "v2", laterField))
	got := f.View().FinishedUpgrade()
	if got.Version != "v1" || got.Revision != 1 {
		t.Errorf("the finished upgrade is %+v, want v1 at 1", got)
	}
}

func TestALaterFinishStopsThisVersion(t *testing.T) {
	t.Parallel()
	f := newFold(t)
	wantStop := func(e *eventpb.Event) {
		t.Helper()
		before := f.View()
		_, _, err := f.Apply(marshal(t, e))
		if !errors.Is(err, log.ErrUpgradeNeeded) {
			t.Errorf("%s: %v", e.Stream, err)
		}
		sameViews(t, "after the stop", f.View(), before)
	}
	wantStop(joinAt("n1", "v3", laterField))
	f.ok(joinAt("n1", "v3"))
	wantStop(finishAt("v3", laterField))
	r := f.do(finishAt("v3", laterField, as(eventpb.Role_ROLE_NODE))) // a worker must not be able to stop the others
	if r.Outcome != log.OutcomeRejected {
		t.Errorf("a finish by a node: %+v", r)
	}

	f.upgrade = Upgrade{Version: "v3", Vocabulary: []string{laterField}, Revision: 1}
	f.ok(setNamespace("shop", nil))
	_, err := ReadSnapshot(bytes.NewReader(snapshot(t, f.View())))
	if !errors.Is(err, log.ErrUpgradeNeeded) || errors.Is(err, log.ErrCorrupt) {
		t.Errorf("a snapshot after that finish: %v", err)
	}
}
