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

// compareNodePorts reports the Services whose backends give a client outside another verdict than another node.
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
			for _, port := range l.PortsOf(b) {
				if !isPod {
					break
				}
				q := verdict.Question{To: verdict.Party{Endpoint: e}, Protocol: port.Protocol, Port: port.Port}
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

// changesForOutside compares another node with the world, and with each range that the backend's policies name.
func changesForOutside(view fsm.View, tables verdict.TablesOf, q verdict.Question) (changes []string, _ error) {
	q.From = verdict.Party{Identity: abi.IdentityRemoteNode}
	asNode, err := verdict.Ask(view, tables, q)
	if err != nil {
		return nil, err
	}
	for _, client := range outsideClients(view, q.To.Endpoint) {
		q.From = client
		a, err := verdict.Ask(view, tables, q)
		if err != nil {
			return nil, err
		}
		if a.Allowed() != asNode.Allowed() {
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

// comparePings reports the policies for nodes that deny the pings of another node.
func (p *packets) comparePings() error {
	if p.cluster.NoHostFirewall {
		return nil
	}
	nodes := slices.Collect(p.cluster.View.Nodes())
	for _, x := range p.policies {
		if !slices.ContainsFunc(x.Specs, func(spec policy.Spec) bool { return spec.Nodes }) {
			continue
		}
		i := slices.IndexFunc(nodes, func(n *fsm.Node) bool { return selectsNode(x, n) })
		if i < 0 && !p.objects.HasNodes() {
			p.doubt(p.places[x.Ref], cilium.OpenOnNodes, "give the Nodes, or --live, to see whether that matters")
		}
		if i < 0 || len(nodes) == 1 {
			continue
		}
		changes, err := openedPings(p.cluster.View, nodes[i], nodes[(i+1)%len(nodes)])
		if err != nil {
			return err
		}
		if changes != nil {
			p.add(p.places[x.Ref], cilium.OpenOnNodes, changes)
		}
	}
	return nil
}

func selectsNode(x *policy.Policy, n *fsm.Node) bool {
	labels := policy.NodeLabels(abi.IdentityHost, n.AllLabels())
	return slices.ContainsFunc(x.Specs, func(spec policy.Spec) bool { return spec.Selects(labels) })
}

// openedPings returns the pings between a node and another one that pass only since the first one has no say.
func openedPings(view fsm.View, own, other *fsm.Node) (changes []string, _ error) {
	const echoRequest = 8
	for _, ends := range [][2]*fsm.Node{{other, own}, {own, other}} {
		from, to := verdict.Party{Node: ends[0]}, verdict.Party{Node: ends[1]}
		a, err := verdict.Ask(view, verdict.Projected(view), verdict.Question{From: from, To: to, Protocol: policy.ProtoICMP, Port: echoRequest})
		if err != nil {
			return nil, err
		}
		side := a.Ingress
		if ends[0] == own {
			side = a.Egress
		}
		if side.Reason == verdict.AlwaysOpen {
			changes = append(changes, changeOf(a))
		}
	}
	return changes, nil
}
