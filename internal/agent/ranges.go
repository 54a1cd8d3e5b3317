package agent

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/ipam"
	"github.com/varve-net/varve/internal/x/cniconf"
)

// usableRange returns the zero Prefix for a range of the orchestrator that the node cannot take yet. The node then
// continues with its recorded range.
func (m machine) usableRange(view fsm.View, r netip.Prefix) netip.Prefix {
	if m.PodRanges && !slices.Contains(m.fixedRanges, r) && ipam.MustWait(view, m.Node, r, m.VoterLabel()) {
		return netip.Prefix{}
	}
	return r
}

// foreignAddresses returns the part that knows the addresses of other networks. Call it before the installer renames
// their configurations.
func (n agent) foreignAddresses(e *enforcer) *ipam.Foreign {
	f := &ipam.Foreign{Node: n.Node, View: e.facts.State, Local: func() []*fsm.Endpoint { return e.endpoints.Local() }, Logger: n.Logger}
	f.Pods = n.Orchestrator
	if n.Orchestrator != nil && n.CNI != nil {
		others, _ := cniconf.Others(n.CNI.ConfDir) // the installer reports the error
		if len(others) > 0 {
			f.Namespaces = endpoint.PodNamespaces
		}
	}
	return f
}
