//go:build linux

package networking

import (
	"maps"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func TestRowsFollowTheLog(t *testing.T) {
	t.Parallel()
	state := fsm.New("test")
	w := testevent.Writer{T: t, Cluster: "test", State: state}
	kernel := dataplane.NewMemoryMap[abi.IPCacheLPMKey, abi.Addr]("routed", 10)
	table := newRoutedMap(kernel)
	join := func(name string, last byte) {
		w.Node(name, testevent.Node(name, func(n *eventpb.NodeJoined) {
			n.Addresses, n.TunnelAddresses = [][]byte{{192, 0, 2, last}}, [][]byte{{192, 0, 2, last}}
		}))
	}
	adopt := func(node, name string, last byte, routed bool) {
		w.Node(node, testevent.Endpoint(node, name, last, func(e *eventpb.EndpointCreated) { e.Adopted, e.Routed = true, routed }))
	}
	// expect takes the last bytes of each container's address, and of its node's.
	expect := func(when string, want map[byte]byte) {
		t.Helper()
		if err := table.Follow(state.View()); err != nil {
			t.Fatal(err)
		}
		have, err := kernel.Rows(t.Context())
		got := map[byte]byte{}
		for k, v := range have {
			got[k.Addr[15]] = v[15]
		}
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("%s: rows %v, want %v; error %v", when, got, want, err)
		}
	}

	join("here", 1)
	join("there", 2)
	adopt("here", "own", 10, true)
	adopt("there", "private", 11, false)
	adopt("there", "web", 12, true)
	expect("while there may be older nodes", nil)
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{
		CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: state.View().MissingCorrections()},
	}})
	expect("after the upgrade", map[byte]byte{10: 1, 12: 2})
	adopt("there", "db", 13, true)
	expect("with a new container", map[byte]byte{10: 1, 12: 2, 13: 2})
	join("there", 3)
	expect("with a new address of the node", map[byte]byte{10: 1, 12: 3, 13: 3})
	w.Node("there", &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{
		EndpointDeleted: &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: "default", Name: "web"}, Incarnation: 1},
	}})
	expect("without a container", map[byte]byte{10: 1, 13: 3})
}
