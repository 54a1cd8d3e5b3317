package projections

import (
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log"
)

// The map snat_nodes has the nodes that take no part in direct server return, by their number in [TunnelMap].
var _ = AddMap(Plain[uint64, uint8]{
	Name: "snat_nodes", Title: "Nodes that take no part in direct server return",
	Follows: []fsm.ChangeKind{fsm.ChangeNode},
	Each: func(v fsm.View, _ string, c fsm.Change) []Row[uint64, uint8] {
		n, ok := v.Node(c.Name())
		takesPart := ok && n.LBMode != vip.ModeNone && n.Cluster() == ""
		if !ok || n.Left || !v.Corrected(fsm.CorrectionDirectServerReturn) || takesPart {
			return nil
		}
		return []Row[uint64, uint8]{{Key: tunnelNode(n.Name), Value: 1, Cause: Cause{Events: []log.Revision{n.Revision}}}}
	},
	Key: []Column[uint64]{
		{Name: "number", Text: func(_ fsm.View, number uint64) string { return setText(number) }}, {Name: "node", Text: nodeOfTunnel},
	},
})
