package past

import (
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// A worker's lost revisions begin with the epoch, before its own event. A second restore must not undo that explanation.
func TestARewindOutlastsItsEpoch(t *testing.T) {
	s := fsm.New("test")
	w := testevent.Writer{T: t, Cluster: "test", State: s}
	begin := func(epoch uint64) {
		r := &eventpb.ClusterRecovered{Node: "n1", Epoch: epoch, Revision: uint64(s.View().Revision())}
		w.Admin(&eventpb.Event{Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: r}})
	}
	w.Node("n2", testevent.Node("n2"))
	begin(1)
	chain := s.View().Chain()
	lost := &eventpb.BackupRestored{Node: "n2", Revision: 2, Chain: chain[:], Known: 9}
	w.Node("n2", &eventpb.Event{Payload: &eventpb.Event_BackupRestored{BackupRestored: lost}})
	if findRewind(s.View(), 1, 0) != nil || findRewind(s.View(), 2, 0) == nil {
		t.Error("the rewind must begin at revision 2")
	}
	if begin(2); findRewind(s.View(), 2, 0) == nil {
		t.Error("in the next epoch, revision 2 is not explained")
	}
}
