package migrate

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cilium"
	"github.com/varve-net/varve/internal/x/iprange"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// This file has the differences that come from what the nodes do, and not from how a policy is read.

// compareNodePorts reports the Services whose backends give a client outside another verdict if its address is lost.
func (p *packets) compareNodePorts() error {
	view := p.cluster.View
	tables := verdict.Remembered(verdict.Projected(view))
	for x := range view.Services() {
		isExposed := x.Set.Type != eventpb.ServiceType_CLUSTER_IP || len(x.Set.ExternalIps) > 0
		if !p.hidesClients || !isExposed || x.Set.ExternalLocal {
			continue
		}
		var changes []string
		hasIPv6 := false
		for l, b := range view.BackendsOf(x.Ref) {
			e, isPod := view.EndpointAt(b.Addr)
			if !isPod {
				continue
			}
			ranges := ingressRanges(view, e)
			hasIPv6 = hasIPv6 || slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Addr().Is6() && r.Bits() > 0 })
			for _, port := range l.PortsOf(b) {
				q := verdict.Question{From: p.cluster.ForwardedClient(), To: verdict.Party{Endpoint: e}, Protocol: port.Protocol, Port: port.Port}
				found, err := changesFor(view, tables, q, clientsIn(ranges))
				if err != nil {
					return err
				}
				changes = append(changes, found...)
			}
		}
		if changes != nil {
			p.add(p.services[x.Ref], cilium.NodePort, changes)
		} else if hasIPv6 { // the pods of manifests have only IPv4 addresses
			p.doubt(p.services[x.Ref], cilium.NodePort, "the IPv6 ranges in its backends' policies are not compared")
		}
	}
	return nil
}

// changesFor compares the client of a question with other ones.
func changesFor(view fsm.View, tables verdict.TablesOf, q verdict.Question, clients []verdict.Party) (changes []string, _ error) {
	forwarded, err := verdict.Ask(view, tables, q)
	if err != nil {
		return nil, err
	}
	for _, client := range clients {
		q.From = client
		a, err := verdict.Ask(view, tables, q)
		if err != nil {
			return nil, err
		}
		if a.Allowed() != forwarded.Allowed() {
			changes = append(changes, changeOf(a))
		}
	}
	return changes, nil
}

// ingressRanges returns the CIDRs and exceptions in the ingress rules of a pod.
func ingressRanges(view fsm.View, e *fsm.Endpoint) (ranges []netip.Prefix) {
	identity, _ := view.Identity(e.Identity) // each endpoint has one
	for x := range view.Policies() {
		for _, spec := range x.Specs {
			if !spec.Selects(identity.Labels) {
				continue
			}
			for _, rule := range spec.Rules {
				for _, peer := range rule.Peers {
					if rule.Section.Direction() == policy.Ingress && peer.CIDR.IsValid() {
						ranges = append(append(ranges, peer.CIDR), peer.Except...)
					}
				}
			}
		}
	}
	return ranges
}

// clientsIn returns the world, and the first address of each part into which some ranges divide IPv4.
func clientsIn(ranges []netip.Prefix) []verdict.Party {
	var starts []netip.Addr
	for _, r := range ranges {
		if r.Addr().Is4() {
			starts = append(starts, r.Addr(), iprange.Last(r).Next())
		}
	}
	slices.SortFunc(starts, netip.Addr.Compare)
	clients := []verdict.Party{{Identity: abi.IdentityWorld}}
	for _, addr := range slices.Compact(starts) {
		if addr.IsUnspecified() {
			addr = addr.Next()
		}
		if addr.IsGlobalUnicast() {
			clients = append(clients, verdict.Party{Addr: addr})
		}
	}
	return clients
}

// changeOf describes a connection that gets the verdict of an answer only after the move.
func changeOf(a *verdict.Answer) string {
	kind := "closed"
	if a.Allowed() {
		kind = "opened"
	}
	return fmt.Sprintf("%s: %s -> %s on %s", kind, a.From, a.To, policy.Port{Protocol: a.Protocol, First: a.Port, Last: a.Port})
}

// compareNodes reports the policies for nodes that deny the pings or the tunnel of another node.
func (p *packets) compareNodes() error {
	if p.cluster.NoHostFirewall {
		return nil
	}
	nodes := p.cluster.TypicalNodes()
	for _, x := range p.policies {
		selected := slices.DeleteFunc(slices.Clone(nodes), func(n *fsm.Node) bool { return !cilium.SelectsNode(x, n) })
		if cilium.SelectsNodes(x) && len(selected) == 0 && !p.objects.HasNodes() {
			p.doubt(p.places[x.Ref], cilium.OpenOnNodes, "give the Nodes, or --live, to see whether that matters")
		}
		var changes []string
		for _, n := range selected {
			exempt, err := p.cluster.Exempt(n, nodes)
			if err != nil {
				return err
			}
			for _, a := range exempt {
				changes = append(changes, exemptionOf(a))
			}
		}
		if changes != nil {
			p.add(p.places[x.Ref], cilium.OpenOnNodes, changes)
		}
	}
	return nil
}

func exemptionOf(a *verdict.Answer) string {
	if a.Protocol == policy.ProtoUDP {
		return changeOf(a) + ", which carries all connections between their pods"
	}
	return changeOf(a)
}
