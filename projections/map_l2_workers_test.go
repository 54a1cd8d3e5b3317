package projections

import (
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// With the correction, the owner of an address keeps its row when a worker lists that address as its own.
func TestWorkerEndsNoAnnouncement(t *testing.T) {
	t.Parallel()
	address := [][]byte{{198, 51, 100, 1}}
	for _, corrected := range []bool{false, true} {
		h := newHistory(t)
		if corrected {
			h.admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{
				CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()},
			}})
		}
		h.service(func(s *eventpb.ServiceSet) { s.ExternalIps = address })
		h.admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: &eventpb.EdgeSet{
			Ref: &eventpb.EdgeRef{Kind: eventpb.EdgeKind_L2_POLICY, Name: "all"}, L2Policy: &eventpb.L2Policy{ExternalIps: true},
		}}})
		h.admin(&eventpb.Event{Payload: &eventpb.Event_AddressesMoved{
			AddressesMoved: &eventpb.AddressesMoved{Moves: []*eventpb.AddressMove{{Node: "one", Addresses: address}}},
		}})
		h.fact("worker", testevent.Node("worker", func(j *eventpb.NodeJoined) {
			j.Worker, j.Addresses, j.TunnelAddresses, j.EndpointCidrs = true, address, nil, nil
		}))
		if rows := l2Rows(h.state.View(), "one"); (len(rows) == 1) != corrected {
			t.Errorf("corrected: %t; rows: %v", corrected, rows)
		}
	}
}
