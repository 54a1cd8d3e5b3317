package audit

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// findHostPorts adds the endpoints that have the port of the question as a host port at some time, on a node that the
// client may dial.
func (p partyFinder) findHostPorts(ctx context.Context, q Query) error {
	toNode, err := p.mayBeNode(ctx, q.To)
	if err != nil || (!toNode && len(p.addrs) == 0) {
		return err
	}
	byNode, err := p.withHostPort(ctx, q.Port.Number)
	if err != nil || len(byNode) == 0 {
		return err
	}
	dialled, err := p.nodesAtAddrs(ctx)
	everywhere := toNode || slices.ContainsFunc(slices.Collect(maps.Keys(p.addrs)), netip.Addr.IsLoopback)
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		if everywhere || dialled[node] {
			for _, ref := range byNode[node] {
				p.addEndpoint(ref)
			}
		}
	}
	return err
}

// hostPortField is the number of [eventpb.HostPort.Port].
const hostPortField = 3

// withHostPort returns the endpoints that have a host port at some time, by node.
func (p partyFinder) withHostPort(ctx context.Context, port uint16) (map[string][]fsm.EndpointRef, error) {
	byNode := map[string][]fsm.EndpointRef{}
	for e := range p.view.Endpoints() {
		if slices.ContainsFunc(e.HostPorts, func(h fsm.HostPort) bool { return h.Port == port }) {
			byNode[e.Node] = append(byNode[e.Node], e.Ref)
		}
	}
	encoded := protowire.AppendVarint(protowire.AppendTag(nil, hostPortField, protowire.VarintType), uint64(port))
	return byNode, p.each(ctx, endpointStreams, [][]byte{encoded}, func(e *eventpb.Event) {
		c := e.GetEndpointCreated()
		if slices.ContainsFunc(c.GetHostPorts(), func(h *eventpb.HostPort) bool { return h.GetPort() == uint32(port) }) {
			byNode[c.Node] = append(byNode[c.Node], fsm.EndpointRef{Namespace: c.Ref.GetNamespace(), Name: c.Ref.GetName()})
		}
	})
}

// nodesAtAddrs returns the nodes that have one of the addresses at some time.
func (p partyFinder) nodesAtAddrs(ctx context.Context) (map[string]bool, error) {
	found := map[string]bool{}
	for n := range p.view.Nodes() {
		found[n.Name] = slices.ContainsFunc(slices.Concat(n.Addresses, n.LocalAddresses), func(a netip.Addr) bool { return p.addrs[a] })
	}
	return found, p.each(ctx, "node/", p.addrsAsBytes(), func(e *eventpb.Event) {
		found[e.GetNodeJoined().GetName()] = true
		found[e.GetNodeUpdated().GetName()] = true
	})
}
