package dataplane

import (
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/gentiers"
	"github.com/varve-net/varve/projections"
)

// passes reports whether the tables let a probe pass. known is false if they do not have its subject.
func passes(tables *projections.Tables, peer uint64, p gentiers.Probe) (passes, known bool) {
	a, err := tables.Verdict(projections.Question{
		Endpoint: p.Subject.Endpoint.ID, Direction: abi.Direction(p.Direction), Peer: peer, Protocol: p.Protocol, Port: p.Port,
	})
	return a.Verdict == abi.VerdictAllow, err == nil
}

// tierChange is a change of real tables, seen through some probes.
type tierChange struct {
	*rapid.T
	probes        []gentiers.Probe
	before, after *projections.Tables
}

// check fails unless each probe has its old or its new verdict. An address that keeps its identity has it all the time,
// because the programs also ask whether it belongs to a node.
func (c tierChange) check(now *projections.Tables) {
	peers := map[netip.Addr][3]uint64{}
	for _, p := range c.probes {
		peer, ok := peers[p.Addr]
		if !ok {
			peer = [3]uint64{c.before.PeerOf(p.Addr), now.PeerOf(p.Addr), c.after.PeerOf(p.Addr)}
			peers[p.Addr] = peer
		}
		if id := uint32(peer[0]); (peer[0]|peer[2])&abi.PeerCIDR == 0 && id == uint32(peer[2]) && id != uint32(peer[1]) {
			c.Fatalf("%s is peer %#x, between %#x and %#x", p.Addr, peer[1], peer[0], peer[2])
		}
		was, inBefore := passes(c.before, peer[0], p)
		is, inNow := passes(now, peer[1], p)
		will, inAfter := passes(c.after, peer[2], p)
		asBefore, asAfter := inBefore && is == was, inAfter && is == will
		if inNow && !asBefore && !asAfter {
			c.Fatalf("%s passes: %t, but neither before nor after the change; peers %#x", p, is, peer)
		}
	}
}

// With networks and selectors of nodes, a change of policy also changes the upper half of peer numbers. After every
// write, each verdict is the old or the new one, and in the end the flows with a new one are judged again.
func TestEveryWriteIsOldOrNewWithTiers(t *testing.T) {
	t.Parallel()
	node, bind := gentiers.Nodes[0], map[uint32]int{}
	for id := range 20 {
		bind[uint32(id+1)] = 100 + id
	}
	gentiers.Check(t, 5, func(t *rapid.T) {
		cluster, projection, m := gentiers.Draw(t), projections.New(node), NewMemoryMaps(1<<16)
		g := &generations{bumped: func() {}}
		m.Generations = g
		s := NewSyncer(m)
		sync := func(c *tierChange) {
			tables, delta, err := projection.Update(cluster.State.View())
			c.before, c.after = c.after, tables
			if err == nil {
				_, err = s.Sync(t.Context(), tables, delta, bind)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		c := &tierChange{T: t}
		sync(c)
		for range rapid.IntRange(0, 5).Draw(t, "changes") {
			cluster.Change()
		}
		cluster.SetPolicy()
		c.probes = slices.DeleteFunc(cluster.Probes(node), func(p gentiers.Probe) bool { return p.Port != 80 || p.Other.Names != nil })
		watch(m, func() error { c.check(read(t, m)); return nil })
		slots := g.Slot
		sync(c)
		for _, p := range c.probes {
			was, stayed := passes(c.before, c.before.PeerOf(p.Addr), p)
			is, _ := passes(c.after, c.after.PeerOf(p.Addr), p)
			own, far := abi.AddrFrom(p.Own).GenerationSlot(), abi.AddrFrom(p.Addr).GenerationSlot()
			if stayed && was != is && slots[own]+slots[far] == g.Slot[own]+g.Slot[far] {
				t.Fatalf("%s passes: now %t, but its flows are not judged again", p, is)
			}
		}
	})
}
