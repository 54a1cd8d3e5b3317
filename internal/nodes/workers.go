package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fallbacknote"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// This file decides which events a worker may append. A worker is a node that never votes.

// WorkerGuard checks the events of workers.
type WorkerGuard struct {
	NodeRanges func(ctx context.Context, node string) ([]netip.Prefix, error) // asks the orchestrator; may be nil
}

// Permit returns an error if the worker n may not append an event. It allows what checkWorkerEvent allows, and a range
// that the orchestrator has given to the worker.
func (g *WorkerGuard) Permit(ctx context.Context, view fsm.View, n *fsm.Node, event []byte) error {
	refused := checkWorkerEvent(view, n, event)
	if refused == nil || g.NodeRanges == nil {
		return refused
	}
	e, _ := log.Unmarshal(event) // refused has its error
	r, err := netip.ParsePrefix(e.GetNodeRangeAdded().GetEndpointCidr())
	fromThisNode := e.GetActor().GetRole() == eventpb.Role_ROLE_NODE &&
		e.GetOrigin().GetNode() == n.Name && e.GetOrigin().GetServerId() == n.ServerID
	if err != nil || e.GetNodeRangeAdded().Name != n.Name || !fromThisNode {
		return refused
	}
	switch given, err := g.NodeRanges(ctx, n.Name); {
	case err != nil:
		return fmt.Errorf("%w: cannot ask the orchestrator for the ranges of node %s: %w", log.ErrForbidden, n.Name, err)
	case !slices.Contains(given, r):
		return fmt.Errorf("%w: the orchestrator gives node %s the ranges %v, not %s", log.ErrForbidden, n.Name, given, r)
	}
	return nil
}

// checkWorkerEvent checks an event of a node that never votes. Such a node may append only events about itself, and
// may note its fallbacks, and ask for an address range from the pool. It may not report that it has left, because it could then join
// again as a voter.
func checkWorkerEvent(view fsm.View, n *fsm.Node, event []byte) error {
	e, err := log.Unmarshal(event)
	if err != nil {
		return err
	}
	kind, err := log.KindOf(e)
	if err != nil {
		return err
	}
	server := cmp.Or(e.GetOrigin().GetServerId(), n.ServerID)
	asks := e.GetNodeRangeAdded() != nil && e.GetNodeRangeAdded().EndpointCidr == ""
	notes := e.GetNote().GetStream() == fallbacknote.Stream(n.Name)
	permitted := kind.IsNodeFact() || asks || notes
	fromThisNode := e.GetActor().GetRole() == eventpb.Role_ROLE_NODE && e.GetOrigin().GetNode() == n.Name && server == n.ServerID
	if !permitted || kind == log.KindNodeLeft || !fromThisNode {
		return fmt.Errorf("%w: node %s never votes, so it may change only facts about itself; "+
			"call a voter with your own certificate (varve certificate create)", log.ErrForbidden, n.Name)
	}
	if err := checkOwnership(view, n, e); err != nil {
		return fmt.Errorf("%w: node %s never votes, so it may change only facts about itself: %w", log.ErrForbidden, n.Name, err)
	}
	return nil
}

// checkOwnership returns an error if a node's event about itself would harm others: by taking an endpoint of
// another node, by taking addresses that the cluster did not give to it, by pretending to be an API server, or
// by reporting the health of backends that other nodes check.
func checkOwnership(view fsm.View, n *fsm.Node, e *eventpb.Event) error {
	own := func(text string) error {
		p, err := netip.ParsePrefix(text)
		if err == nil && !slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool {
			return r.Bits() <= p.Bits() && r.Contains(p.Addr())
		}) {
			err = fmt.Errorf("endpoint_cidrs: %s: the cluster gave it %v; `varve node add-range` gives it more", text, n.EndpointCIDRs)
		}
		return err
	}
	ranges, server := e.GetNodeUpdated().GetEndpointCidrs(), e.GetNodeUpdated().GetKubeApiserver()
	if j := e.GetNodeJoined(); j != nil {
		ranges, server = j.EndpointCidrs, j.KubeApiserver
	}
	for _, r := range ranges {
		if err := own(r); err != nil {
			return err
		}
	}
	if server && !n.KubeAPIServer {
		return errors.New("kube_apiserver: a node that never votes cannot have an API server; let the agent run as a node that may vote")
	}
	if e.GetBackendsChecked().GetInPlace() {
		return errors.New("in_place: only the leader checks backends in the place of another node")
	}
	created := e.GetEndpointCreated()
	ref := fsm.EndpointRef{Namespace: created.GetRef().GetNamespace(), Name: created.GetRef().GetName()}
	if old, ok := view.Endpoint(ref); ok && created != nil && old.Node != n.Name {
		return fmt.Errorf("endpoint %s: belongs to node %s; delete it there, or remove that node, before you add it here", ref, old.Node)
	}
	for _, b := range created.GetAddresses() {
		a, _ := netip.AddrFromSlice(b)
		switch {
		case !created.Adopted:
			if err := own(netip.PrefixFrom(a, a.BitLen()).String()); err != nil {
				return fmt.Errorf("endpoint %s: %w", ref, err)
			}
		case created.Routed: // another network gave the address. Unless it is routed, it means nothing on other nodes.
			for other := range view.AllNodes() {
				if other.Name != n.Name && !other.Left &&
					slices.ContainsFunc(other.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a.Unmap()) }) {
					return fmt.Errorf("endpoint %s: address %s is in a range of node %s; "+
						"give the other network and the cluster's pool different addresses", ref, a, other.Name)
				}
			}
		}
	}
	return nil
}
