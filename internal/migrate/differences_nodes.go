package migrate

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cilium"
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
		for l, b := range view.BackendsOf(x.Ref) {
			e, isPod := view.EndpointAt(b.Addr)
			if !isPod {
				continue
			}
			for _, port := range l.PortsOf(b) {
				q := verdict.Question{From: p.cluster.ForwardedClient(), To: verdict.Party{Endpoint: e}, Protocol: port.Protocol, Port: port.Port}
				found, err := changesForOutside(view, tables, q)
				if err != nil {
					return err
				}
				changes = append(changes, found...)
			}
		}
		if changes != nil {
			p.add(p.services[x.Ref], cilium.NodePort, changes)
		}
	}
	return nil
}

// changesForOutside compares the client of a question with the world, and with each range that the backend's policies name.
func changesForOutside(view fsm.View, tables verdict.TablesOf, q verdict.Question) (changes []string, _ error) {
	forwarded, err := verdict.Ask(view, tables, q)
	if err != nil {
		return nil, err
	}
	for _, client := range outsideClients(view, q.To.Endpoint) {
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

func outsideClients(view fsm.View, e *fsm.Endpoint) []verdict.Party {
	clients := []verdict.Party{{Identity: abi.IdentityWorld}}
	identity, _ := view.Identity(e.Identity) // each endpoint has one
	for x := range view.Policies() {
		for _, spec := range x.Specs {
			if spec.Selects(identity.Labels) {
				clients = append(clients, ingressRanges(spec)...)
			}
		}
	}
	return clients
}

// ingressRanges returns an address of each IPv4 range in the ingress rules, since the pods of manifests have no other address.
func ingressRanges(spec policy.Spec) (clients []verdict.Party) {
	for _, rule := range spec.Rules {
		for _, peer := range rule.Peers {
			if rule.Section.Direction() == policy.Ingress && peer.CIDR.Addr().Is4() && peer.CIDR.Bits() > 0 {
				clients = append(clients, verdict.Party{Addr: peer.CIDR.Addr()})
			}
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
	nodes := slices.Collect(p.cluster.View.Nodes())
	for _, x := range p.policies {
		if !cilium.SelectsNodes(x) {
			continue
		}
		i := slices.IndexFunc(nodes, func(n *fsm.Node) bool { return cilium.SelectsNode(x, n) })
		if i < 0 && !p.objects.HasNodes() {
			p.doubt(p.places[x.Ref], cilium.OpenOnNodes, "give the Nodes, or --live, to see whether that matters")
		}
		if i < 0 || len(nodes) == 1 {
			continue
		}
		changes, err := p.exemptPackets(nodes[i], nodes[(i+1)%len(nodes)])
		if err != nil {
			return err
		}
		if changes != nil {
			p.add(p.places[x.Ref], cilium.OpenOnNodes, changes)
		}
	}
	return nil
}

// exemptPackets returns the packets between a node and another one that pass only since the first one has no say.
func (p *packets) exemptPackets(own, other *fsm.Node) (changes []string, _ error) {
	questions := []verdict.Question{cilium.PingOf(other, own), cilium.PingOf(own, other)}
	if !p.cluster.RoutesNatively {
		questions = append(questions, p.cluster.TunnelOf(other, own), p.cluster.TunnelOf(own, other))
	}
	for _, q := range questions {
		a, err := verdict.Ask(p.cluster.View, verdict.Projected(p.cluster.View), q)
		if err != nil {
			return nil, err
		}
		side := a.Ingress
		if q.From.Node == own {
			side = a.Egress
		}
		if side.Reason != verdict.AlwaysOpen {
			continue
		}
		change := changeOf(a)
		if q.Protocol == policy.ProtoUDP {
			change += ", which carries all connections between their pods"
		}
		changes = append(changes, change)
	}
	return changes, nil
}
