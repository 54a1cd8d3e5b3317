//go:build linux

package l2

import (
	"crypto/ed25519"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testcost"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"

	"github.com/varve-net/varve/internal/kit/component"
)

// join adds a node with a new key, and returns its number.
func (n *testNode) join(name string) uint64 {
	key, _, err := ed25519.GenerateKey(nil)
	if err != nil {
		n.Fatal(err)
	}
	n.log.Node(name, testevent.Node(name, func(j *eventpb.NodeJoined) { j.Key = key }))
	return le.Uint64(key)
}

func (n *testNode) leave(name string) {
	n.log.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: name}}})
}

func TestCostFollowsTheChange(t *testing.T) {
	testcost.Flat(t, func(rows int, count func(func())) {
		simulateAlone(t, func(n *testNode) {
			for i := range rows {
				n.join(fmt.Sprint("n", i))
			}
			n.policy(&eventpb.L2Policy{})
			n.move("b", 0, 2)
			n.move("c", 0, 1) // so that the oldest nodes stand guard
			for _, change := range []func(){func() { n.join("new") }, func() { n.leave("n7") }} {
				change()
				view := n.state.View()
				tables, err := projections.Build(view, "a")
				if err != nil {
					n.Fatal(err)
				}
				count(func() {
					n.part.Follow(n.Context(), component.Enforced{View: view, Tables: tables})
					n.expect("as a guard", time.Second, "*")
					n.part.Repair(n.Context())
				})
			}
			if got := len(n.current().Secrets); got != rows+2 {
				n.Errorf("the kernel has %d secrets, want %d", got, rows+2)
			}
		})
	})
}

func TestSecretsFollowTheNodes(t *testing.T) {
	simulate(t, func(n *testNode) {
		n.policy(&eventpb.L2Policy{})
		before := n.current().Secrets
		number := n.join("d")
		n.follow()
		if _, ok := n.current().Secrets[number]; !ok {
			n.Error("the kernel lacks the secret of a new node")
		}
		n.leave("d")
		n.follow()
		if !maps.Equal(n.current().Secrets, before) {
			n.Error("the kernel keeps the secret of a removed node")
		}
		n.mu.Lock()
		n.spec.Secrets = map[uint64]abi.L2Secret{7: {}}
		n.mu.Unlock()
		n.expect("until the next check", time.Second, "")
		if n.part.Repair(n.Context()); !maps.Equal(n.current().Secrets, before) {
			n.Error("secrets that another program has changed stay so")
		}
	})
}
