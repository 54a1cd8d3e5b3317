package services

import (
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/internal/model/edge"
)

// entry returns what a node needs for packets from outside that belong to none of its connections.
func entry(v fsm.View, node string) datapath.Entry {
	return datapath.Entry{Nodes: entryNodes(v, node), Pings: pingAddresses(v)}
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
	for n := range v.Nodes() {
		if m.Count == uint64(len(m.Addrs)) {
			break
		}
		if n.Name != node && relays(n) {
			m.Addrs[m.Count] = abi.AddrFrom(n.TunnelAddresses[0])
			m.Count++
		}
	}
	return m
}

func relays(n *fsm.Node) bool {
	return !n.Left && n.LBMode != edge.ModeNone && len(n.TunnelAddresses) > 0
}
