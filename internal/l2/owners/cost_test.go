package owners

import (
	"fmt"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcost"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// join adds a worker that answers the leader.
func (s *sim) join(name string) {
	s.event(eventpb.Role_ROLE_NODE, name, testevent.Node(name, func(n *eventpb.NodeJoined) {
		n.ServerId, n.PeerAddress, n.Worker = name, name+":4747", true
	}))
}

func TestCostFollowsTheChange(t *testing.T) {
	testcost.Flat(t, func(rows int, count func(func())) {
		simulateAlone(t, func(s *sim) {
			s.nodes["new"] = s.newNode("new")
			for i := range rows {
				name := fmt.Sprint("n", i)
				s.nodes[name] = s.newNode(name)
				s.join(name)
			}
			s.announce(rows)
			s.pass(2 * settle)
			count(func() {
				s.join("new")
				s.label("n7", "any")
				s.expose(rows+1, vip(rows+1), false)
				s.expose(rows+2, vip(rows+2), true)
				s.pass(time.Second)
				s.backends(rows+2, &eventpb.Backend{Address: []byte{10, 0, 1, 7}, Ready: true, Serving: true, Node: "b"})
				s.pass(10 * time.Second)
			})
			s.row(vip(rows+2), "b", "a node can announce it now")
		})
	})
}
