package agent

import (
	"context"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint/adopt"
	"github.com/varve-net/varve/internal/ipam"
	"github.com/varve-net/varve/internal/kit/part"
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

// nodeRanges returns what asks the orchestrator for the ranges of a node, if it gives some.
func (n node) nodeRanges() func(context.Context, string) ([]netip.Prefix, error) {
	if n.Orchestrator == nil || !n.PodRanges {
		return nil
	}
	return func(ctx context.Context, node string) ([]netip.Prefix, error) {
		ctx, cancel := context.WithTimeout(ctx, orchestratorTimeout)
		defer cancel()
		m, err := n.Orchestrator.Machine(ctx, node, false)
		return m.Ranges, err
	}
}

// followRanges returns the part that follows the orchestrator's ranges for this node, if it gives some.
func (n node) followRanges(e *enforcer) part.Part {
	given := n.nodeRanges()
	if given == nil {
		return nil
	}
	return &ipam.Mover{
		Author: n.author(n.log), Ranges: []netip.Prefix{n.IPv4Range, n.IPv6Range}, Fixed: n.fixedRanges, View: e.facts.State,
		Given: given, Announce: e.announcer.Announce, HandOver: n.log.HandOver, Logger: n.Logger, VoterLabel: n.VoterLabel(),
	}
}

// reclaimAddresses returns the part that deletes the endpoints of containers that have ended without a CNI DEL.
func (n node) reclaimAddresses(e *enforcer) part.Part {
	r := &ipam.Reclaimer{
		Node:      n.Node,
		Ranges:    []netip.Prefix{n.IPv4Range, n.IPv6Range},
		View:      e.facts.State,
		Endpoints: e.endpoints,
		Logger:    n.Logger,
	}
	if n.Orchestrator != nil {
		r.Workload = n.Orchestrator.Workload
	}
	return r
}

// foreignAddresses returns the part that knows the addresses of other networks. Call it before the installer renames
// their configurations.
func (n node) foreignAddresses(e *enforcer) *ipam.Foreign {
	f := &ipam.Foreign{Node: n.Node, View: e.facts.State, Local: func() []*fsm.Endpoint { return e.endpoints.Local() }, Logger: n.Logger}
	f.Pods = n.Orchestrator
	if n.Orchestrator != nil && n.CNI != nil {
		others, _ := cniconf.Others(n.CNI.ConfDir) // the installer reports the error
		if len(others) > 0 {
			f.Namespaces = adopt.PodNamespaces
		}
	}
	return f
}
