package ipam

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/x/cniconf"
)

// UsableRange returns the zero Prefix for a range of the orchestrator that the node cannot take yet. The node then
// continues with its recorded range. fixed has the ranges of the settings.
func UsableRange(c *node.Config, fixed []netip.Prefix, view fsm.View, r netip.Prefix) netip.Prefix {
	if c.PodRanges && !slices.Contains(fixed, r) && MustWait(view, c.Node, r, c.VoterLabel()) {
		return netip.Prefix{}
	}
	return r
}

// NewForeign returns the part that knows the addresses of other networks. Call it before the installer renames
// their configurations.
func NewForeign(n *node.Agent) *Foreign {
	f := &Foreign{Node: n.Node, View: n.Facts.State, Local: func() []*fsm.Endpoint { return n.Containers() }, Logger: n.Logger}
	f.Pods = n.Orchestrator
	if n.Orchestrator != nil && n.CNI != nil {
		others, _ := cniconf.Others(n.CNI.ConfDir) // the installer reports the error
		if len(others) > 0 {
			f.Namespaces = endpoint.PodNamespaces
		}
	}
	return f
}
