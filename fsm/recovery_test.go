package fsm

import (
	"slices"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// recovered begins an epoch after v. gone is the number of lost records.
func recovered(node string, v View, epoch uint64, gone log.Revision) *eventpb.Event {
	r := &eventpb.ClusterRecovered{Epoch: epoch, Node: node, Revision: uint64(v.Revision()), Known: uint64(v.Revision() + gone)}
	return admin(&eventpb.Event{Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: r}}, nil)
}

func TestEpochsOnlyRise(t *testing.T) {
	f := newFold(t)
	worker := join("n2", nil)
	worker.GetNodeJoined().Worker = true
	f.ok(worker)
	old := f.View()
	f.ok(recovered("n2", f.View(), 2, 5))
	if got, want := f.View().Recovery(), (Recovery{Epoch: 2, Revision: 2}); got != want {
		t.Errorf("the recovery is %v, want %v", got, want)
	}
	if n, _ := f.View().Node("n2"); n.Worker {
		t.Error("the node that goes on may not vote")
	}
	if rewinds := slices.Collect(f.View().Rewinds()); len(rewinds) != 1 || rewinds[0].Known != 6 {
		t.Errorf("the lost revisions are %v, want those up to 6", rewinds)
	}
	for name, e := range map[string]*eventpb.Event{
		"the same epoch": recovered("n2", f.View(), 2, 0), "another revision": recovered("n2", old, 3, 0),
	} {
		if f.do(e); f.View().Recovery().Revision != 2 {
			t.Errorf("%s was accepted", name)
		}
	}
	if got := restore(t, snapshot(t, f.View())).View(); got.Recovery() != f.View().Recovery() || got.Digest() == old.Digest() {
		t.Errorf("a snapshot has the recovery %v", got.Recovery())
	}
}
