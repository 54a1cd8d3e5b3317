package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// withLabels returns an event of each kind that has labels, each with n of them.
func withLabels(n int, incarnation uint64) []*eventpb.Event {
	many := map[string]string{labelNamespaceName: "shop"}
	for i := 1; i < n; i++ {
		many[fmt.Sprint("k", i)] = "v"
	}
	labelled := &eventpb.NodeLabelled{Name: "n1", Labels: many}
	return []*eventpb.Event{
		admin(&eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: labelled}}, nil),
		setNamespace("shop", many),
		setWorkload("shop", "pod", "u", many),
		create("n1", "shop", "new", incarnation, "10.0.0.2", many),
		update("n1", "shop", "old", 1, many),
		plainService("web", func(set *eventpb.ServiceSet) { set.Labels = many }),
	}
}

func TestTheLimitOfLabelsFollowsTheCorrection(t *testing.T) {
	t.Parallel()
	f := newFold(t)
	wantLimit := func(limit int) {
		t.Helper()
		if got := f.View().MaxLabels(); got != limit {
			t.Errorf("the limit is %d, want %d", got, limit)
		}
		f.ok(withLabels(limit, uint64(f.View().Revision()))...)
		want := fmt.Sprintf("labels: got %d, at most %d are allowed", limit+1, limit)
		for _, e := range withLabels(limit+1, uint64(f.View().Revision())) {
			if r := f.do(e); r.Outcome != log.OutcomeRejected || !strings.HasSuffix(r.Reason, want) {
				t.Errorf("%T: %v %q, want %q", e.Payload, r.Outcome, r.Reason, want)
			}
		}
	}
	f.ok(join("n1", nil), create("n1", "shop", "old", 1, "10.0.0.1", nil))
	wantLimit(256)
	f.ok(enableCorrections(CorrectionManyLabels))
	wantLimit(8192)
	sameViews(t, "a snapshot", restore(t, snapshot(t, f.View())).View(), f.View())
}
