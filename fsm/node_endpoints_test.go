package fsm_test

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testcost"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func joinWithRange(w testevent.Writer, n int) {
	name := fmt.Sprint("n", n)
	w.Try(eventpb.Role_ROLE_NODE, name, testevent.Node(name, func(j *eventpb.NodeJoined) {
		j.EndpointCidrs = []string{fmt.Sprintf("10.%d.0.0/16", n)}
	}))
}

func leave(w testevent.Writer, n int) {
	w.Try(eventpb.Role_ROLE_ADMIN, "", &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: fmt.Sprint("n", n)}}})
}

// podAt gives a pod of a node an address in the range of the same or another one.
func podAt(node, rangeOf, number int, incarnation uint64) (string, *eventpb.Event) {
	name := fmt.Sprint("n", node)
	return name, testevent.Endpoint(name, fmt.Sprint("p", number), 2, func(e *eventpb.EndpointCreated) {
		e.Addresses, e.Incarnation = [][]byte{{10, byte(rangeOf), byte(1 + number>>8), byte(number)}}, incarnation
	})
}

func TestOnlyTheFirstNodeThatLeavesReadsAllEndpoints(t *testing.T) {
	testcost.Flat(t, func(rows int, count func(func())) {
		state := fsm.New("test")
		w := testevent.Writer{T: t, Cluster: "test", State: state}
		for n := range 3 {
			joinWithRange(w, n)
		}
		for i := range rows {
			w.Node(podAt(0, 0, i, 1))
		}
		leave(w, 1)
		w.Node(podAt(2, 2, rows, 1))
		count(func() { leave(w, 2) })
		if left := state.View().Sizes().Endpoints; left != rows {
			t.Errorf("%d endpoints are left, want %d", left, rows)
		}
	})
}

func TestANodeTakesItsEndpointsWithIt(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		state, number := fsm.New("test"), rapid.IntRange(0, 2)
		w := testevent.Writer{T: t, Cluster: "test", State: state}
		for step := range uint64(60) {
			n := number.Draw(t, "node")
			joinWithRange(w, n)
			node, e := podAt(n, rapid.SampledFrom([]int{n, n, 0, 7}).Draw(t, "range"), rapid.IntRange(0, 5).Draw(t, "pod"), step+1)
			if rapid.IntRange(0, 3).Draw(t, "leaves") > 0 {
				w.Try(eventpb.Role_ROLE_NODE, node, e)
				continue
			}
			others := 0
			for e := range state.View().Endpoints() {
				if e.Node != node {
					others++
				}
			}
			leave(w, n)
			for e := range state.View().Endpoints() {
				others--
				if e.Node == node {
					t.Fatalf("%s stays on the removed node", e.Ref)
				}
			}
			if others != 0 {
				t.Fatalf("%d endpoints of other nodes have gone", others)
			}
		}
	})
}
