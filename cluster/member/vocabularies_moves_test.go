package member

import (
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// A new leader may never hear from a dead owner, and not know its version.
func TestWhoReadsL2PoliciesReadsMoves(t *testing.T) {
	t.Parallel()
	moved := &eventpb.Event{Payload: &eventpb.Event_AddressesMoved{AddressesMoved: &eventpb.AddressesMoved{
		Moves: []*eventpb.AddressMove{{Addresses: [][]byte{{192, 0, 2, 1}}, Node: "n1", Reason: "why"}},
	}}}
	state := fsm.New("test")
	if leastVocabulary(state.View()).FirstUnknown(moved) == "" {
		t.Error("a node of the first version is taken to read moves")
	}
	testevent.Writer{T: t, Cluster: "test", State: state}.Try(eventpb.Role_ROLE_ADMIN,
		"", &eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: &eventpb.EdgeSet{
			Ref: &eventpb.EdgeRef{Kind: eventpb.EdgeKind_L2_POLICY, Name: "lan"}, L2Policy: &eventpb.L2Policy{LoadBalancerIps: true},
		}}})
	if lacking := leastVocabulary(state.View()).FirstUnknown(moved); lacking != "" {
		t.Errorf("with an L2 policy, %s is refused", lacking)
	}
}
