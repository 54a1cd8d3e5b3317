//go:build linux

package encryption

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections/ipsec"
)

// confirms lets a node announce a key, and say that it has those of all others.
func (c *nodes) confirms(name string, nonce byte, scope *eventpb.EncryptionScope) {
	keys := keysOf(name, scope)
	keys.Keys[0].Nonce[0], keys.Ready = nonce, uint64(c.state.View().Revision())
	c.Writer.Node(name, &eventpb.Event{Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: keys}})
}

// stepOf returns all that a step of n1 computes.
func stepOf(view fsm.View) []any {
	me, _ := view.Node("n1")
	n := ipsec.Node{Name: me.Name, File: []ipsec.Key{{ID: 1, Secret: make(ipsec.Secret, 20)}}, Own: me.Encryption.Keys}
	plan := n.Plan(view)
	return []any{plan, n.Announced(view), sealsOf(view, me, me.Encryption.Scope, plan.Peers)}
}

func TestNoStepIsLeftOutThatWouldDoSomething(t *testing.T) {
	t.Parallel()
	c, s, random := newNodes(t), schedule{node: "n1"}, rand.New(rand.NewPCG(1, 2))
	nonces, strict, spared := [4]byte{}, [4]bool{}, 0
	c.confirms("n1", 0, &eventpb.EncryptionScope{})
	s.stepped(c.state.View(), inputs{}, 2, time.Now())
	for range 500 {
		before, n := stepOf(c.state.View()), byte(1+random.IntN(3))
		switch random.IntN(10) {
		case 0:
			nonces[n]++
		case 1:
			strict[n] = !strict[n]
		case 2:
			c.join(n, []byte{203, 0, 113, byte(random.IntN(3))})
		}
		c.confirms(fmt.Sprint("n", n), nonces[n], &eventpb.EncryptionScope{Nodes: strict[n], Strict: strict[n]})
		view := c.state.View()
		if s.follow(view) {
			s.stepped(view, inputs{}, 2, time.Now())
			continue
		}
		spared++
		if after := stepOf(view); !reflect.DeepEqual(before, after) {
			t.Fatalf("revision %d causes no step, but changes\n%+v to\n%+v", view.Revision(), before, after)
		}
	}
	if spared < 100 {
		t.Errorf("only %d confirmations have caused no step", spared)
	}
}

func TestTicksOfALargeCluster(t *testing.T) {
	t.Parallel()
	c, s, now := newNodes(t), schedule{node: "n1"}, time.Now()
	in := inputs{conditions: c.state.View().Position()}
	steps := func(peers int) (count int) { // in 100 s
		for range 50 {
			now = now.Add(encryptionEvery)
			if s.due(c.state.View(), in, now) {
				s.stepped(c.state.View(), in, peers, now)
				count++
			}
		}
		return count
	}
	if got := steps(2); got != 50 {
		t.Errorf("%d steps among 3 nodes, want one at each tick", got)
	}
	if got := steps(5000); got != 2 {
		t.Errorf("%d steps among 5,000 nodes, want 2", got)
	}
	steps(1_000_000)
	in.keys = []ipsec.Key{{ID: 2}}
	if got := steps(1_000_000); got != 2 {
		t.Errorf("%d steps after a new key, want one for it and one for the idle states", got)
	}
}
