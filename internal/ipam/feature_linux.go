package ipam

import (
	"net/netip"

	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
)

// Agent registers the settings of addresses, and the parts that follow pod CIDRs and reclaim addresses.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    checkSettings,
		Steps:    node.Steps{Fill: a.fill, Host: hostParts},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	ipam string
}

func hostParts(n *node.Agent) []component.Component {
	ranges := Ranges{Author: n.Author(), Log: n.Log, Orchestrated: n.PodRanges, Logger: n.Logger}
	foreign := n.Use[*Foreign]()
	return []component.Component{ranges.Status(n.Use[*endpoint.Manager](), foreign), foreign, followRanges(n), reclaimAddresses(n)}
}

// followRanges returns the part that follows the orchestrator's ranges for this node, if it gives some.
func followRanges(n *node.Agent) component.Component {
	given := n.NodeRanges()
	if given == nil {
		return nil
	}
	return &Mover{
		Author: n.Author(), Ranges: []netip.Prefix{n.IPv4Range, n.IPv6Range}, Fixed: n.FixedRanges, View: n.Facts.State,
		Given: given, Announce: n.Announcer.Announce, HandOver: n.Log.HandOver, Logger: n.Logger, VoterLabel: n.VoterLabel(),
	}
}

// reclaimAddresses returns the part that deletes the endpoints of containers that have ended without a CNI DEL.
func reclaimAddresses(n *node.Agent) component.Component {
	r := &Reclaimer{
		Node:      n.Node,
		Ranges:    []netip.Prefix{n.IPv4Range, n.IPv6Range},
		View:      n.Facts.State,
		Endpoints: n.Use[*endpoint.Manager](),
		Logger:    n.Logger,
	}
	if n.Orchestrator != nil {
		r.Workload = n.Orchestrator.Workload
	}
	return r
}
