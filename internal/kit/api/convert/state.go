// Package convert converts the values that several services return to the API's messages, and back.
package convert

import (
	"maps"
	"net"
	"net/netip"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Endpoint returns the description of an endpoint in the log.
func Endpoint(ep *fsm.Endpoint) *varvev1.Endpoint {
	out := &varvev1.Endpoint{
		Namespace:          ep.Ref.Namespace,
		Name:               ep.Ref.Name,
		Id:                 ep.ID,
		Identity:           ep.Identity,
		Labels:             maps.Clone(ep.Labels),
		ServiceAccount:     ep.ServiceAccount,
		Mac:                net.HardwareAddr(ep.MAC[:]).String(),
		Node:               ep.Node,
		Netns:              ep.Netns,
		HostInterface:      ep.HostInterface,
		ContainerInterface: ep.ContainerInterface,
		Incarnation:        ep.Incarnation,
		CreatedRevision:    uint64(ep.Created),
		Revision:           uint64(ep.Revision),
		Mtu:                uint32(ep.MTU),
		BigTcp:             ep.BigTCP,
		PolicyAuditMode:    ep.AuditMode,
		Adopted:            ep.Adopted,
		Routed:             ep.Routed,
		SockOps:            varvev1.SockOps(ep.SockOps),
		IngressBandwidth:   ep.IngressBandwidth,
		EgressBandwidth:    ep.EgressBandwidth,
	}
	if ep.IPv4.IsValid() {
		out.Ipv4 = ep.IPv4.String()
	}
	if ep.IPv6.IsValid() {
		out.Ipv6 = ep.IPv6.String()
	}
	if ep.ContainerID != "" {
		out.Attachment = &varvev1.Attachment{Network: ep.CNINetwork, ContainerId: ep.ContainerID, Interface: ep.ContainerInterface}
	}
	for _, p := range ep.NamedPorts {
		out.NamedPorts = append(out.NamedPorts,
			&varvev1.NamedPort{Name: p.Name, Protocol: projections.ProtocolText(p.Protocol), Port: uint32(p.Port)})
	}
	for _, p := range ep.HostPorts {
		port := &varvev1.HostPort{Protocol: projections.ProtocolText(p.Protocol), Port: uint32(p.Port), ContainerPort: uint32(p.ContainerPort)}
		if p.Addr.IsValid() {
			port.Address = p.Addr.String()
		}
		out.HostPorts = append(out.HostPorts, port)
	}
	return out
}

// Identities returns the identities of sets of labels.
func Identities(view fsm.View) []*varvev1.Identity {
	var out []*varvev1.Identity
	for id := range view.Identities() {
		out = append(out, &varvev1.Identity{
			Id: id.ID, Labels: id.Labels.Strings(), Endpoints: uint32(id.Refs),
			Revision: uint64(id.Revision), Released: id.ReleasedRevision != 0,
		})
	}
	return out
}

// Nodes returns all nodes of the cluster, also those that have left.
func Nodes(view fsm.View) []*varvev1.Node {
	endpoints := map[string]uint32{}
	for ep := range view.Endpoints() {
		endpoints[ep.Node]++
	}
	var out []*varvev1.Node
	for n := range view.Nodes() {
		node := &varvev1.Node{
			Name:          n.Name,
			KubeApiserver: n.KubeAPIServer,
			Left:          n.Left,
			Endpoints:     endpoints[n.Name],
			Revision:      uint64(n.Revision),
			Labels:        n.AllLabels(),
		}
		for _, a := range n.Addresses {
			node.Addresses = append(node.Addresses, a.String())
		}
		for _, p := range n.EndpointCIDRs {
			node.EndpointCidrs = append(node.EndpointCidrs, p.String())
		}
		out = append(out, node)
	}
	return out
}

// Policy describes a policy. It counts all endpoints that it selects, and names those on a node; "" for all nodes.
func Policy(view fsm.View, p *fsm.Policy, node string) *varvev1.Policy {
	out := &varvev1.Policy{
		Ref: p.Set.Ref, Manifest: policy.StoredManifest(p.Set), Specs: p.Set.Specs,
		CreatedRevision: uint64(p.Created), Revision: uint64(p.Revision),
	}
	candidates := view.Endpoints()
	if ref := p.Policy.Ref; policy.KindNamespaced(ref.Kind) { // it selects only endpoints in its own namespace
		candidates = view.EndpointsIn(ref.Namespace)
	}
	for ep := range candidates {
		id, ok := view.Identity(ep.Identity)
		if !ok {
			continue
		}
		for _, spec := range p.Policy.Specs {
			if spec.Selects(id.Labels) {
				countEndpoint(out, view, ep)
				if node == "" || ep.Node == node {
					out.Endpoints = append(out.Endpoints, ep.Ref.String())
				}
				break
			}
		}
	}
	return out
}

// countEndpoint counts an endpoint that a policy selects.
func countEndpoint(p *varvev1.Policy, view fsm.View, ep *fsm.Endpoint) {
	p.ClusterEndpoints++
	switch node, known := view.Node(ep.Node); {
	case ep.AuditMode, known && node.AuditMode:
		p.AuditedEndpoints++
	case known && node.Enforcement == fsm.EnforceNever:
		p.UnenforcedEndpoints++
	}
}

// KnownAddresses returns the addresses of a name, or only the given one.
func KnownAddresses(n *fsm.Name, only netip.Addr) (out []*varvev1.KnownAddress) {
	for _, a := range n.Addresses {
		if !only.IsValid() || a.Addr == only {
			out = append(out, &varvev1.KnownAddress{Address: a.Addr.String(), ExpiresUnixNs: Expiry(a.ExpiresNS), Revision: uint64(a.Revision)})
		}
	}
	return out
}

// LearnedNames returns all DNS names in a state.
func LearnedNames(view fsm.View) (out []*varvev1.LearnedName) {
	for n := range view.Names() {
		out = append(out, &varvev1.LearnedName{
			Endpoint: n.Endpoint.String(), Name: n.Name, Addresses: KnownAddresses(n, netip.Addr{}), Chain: n.Chain, Revision: uint64(n.Revision),
		})
	}
	return out
}

// Cause returns the rules and the events that have caused a row.
func Cause(c projections.Cause) (rules []string, revisions []uint64) {
	for _, r := range c.Rules {
		rules = append(rules, r.String())
	}
	for _, e := range c.Events {
		revisions = append(revisions, uint64(e))
	}
	return rules, revisions
}

// Drift converts a change in the kernel that was found at a time.
func Drift(d datapath.Drift, timeNS int64) *varvev1.Drift {
	out := &varvev1.Drift{TimeUnixNs: timeNS, Kind: string(d.Kind), Object: d.Object, What: d.What}
	if d.Err != nil {
		out.Error = d.Err.Error()
	}
	return out
}

// Direction returns "egress" or "ingress".
func Direction(d abi.Direction) string {
	if d == abi.Egress {
		return "egress"
	}
	return "ingress"
}
