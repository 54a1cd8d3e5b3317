package service

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/fsm/vip"
)

// entry returns what a node needs for packets from outside that belong to none of its connections. among are the
// addresses of services.
func entry(v fsm.View, node string, among map[netip.Addr]bool) datapath.Entry {
	return datapath.Entry{Nodes: entryNodes(v, node), Pings: pingAddresses(v, among)}
}

// changedEntry is entry for the result of changedAddresses.
func changedEntry(v fsm.View, node string, some map[netip.Addr]bool, gone []netip.Addr) datapath.Entry {
	e := entry(v, node, some)
	e.Partial = true
	for _, a := range slices.AppendSeq(slices.Clone(gone), maps.Keys(some)) {
		if _, stays := e.Pings[abi.AddrFrom(a)]; !stays {
			e.NoPings = append(e.NoPings, abi.AddrFrom(a))
		}
	}
	return e
}

// entryMayDiffer reports whether entry may have another result, although the frontends are the same.
func entryMayDiffer(before, now fsm.View) bool {
	return now.MayDiffer(before, fsm.ChangeNode, fsm.ChangeEdge, fsm.ChangeService) ||
		now.Corrected(fsm.CorrectionDirectServerReturn) != before.Corrected(fsm.CorrectionDirectServerReturn)
}

// entryNodes returns the nodes that a node asks for a connection (ADR 114). The questions are frames of direct server
// return, so both nodes must be able to read those.
func entryNodes(v fsm.View, node string) (m datapath.Members) {
	if self, ok := v.Node(node); !ok || !relays(self) || !v.Corrected(fsm.CorrectionDirectServerReturn) {
		return m
	}
	for _, n := range relaying.First(v, len(m.Addrs)+1) {
		if m.Count == uint64(len(m.Addrs)) {
			break
		}
		if n.Name != node {
			m.Addrs[m.Count] = abi.AddrFrom(n.TunnelAddresses[0])
			m.Count++
		}
	}
	return m
}

var relaying = index.Nodes(relays)

func relays(n *fsm.Node) bool {
	return !n.Left && n.LBMode != vip.ModeNone && len(n.TunnelAddresses) > 0
}
