package upgrades

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// scope says where a correction can change a verdict. It may include too much, but never too little.
type scope struct {
	// affects returns the test for the policies of a View that may then mean something else.
	affects func(fsm.View) func(*policy.Policy) bool
	pairs   func(*comparison) iter.Seq[pair]
}

// scopes has the corrections that can change what policies allow.
var scopes = map[fsm.Correction]scope{
	fsm.CorrectionExactPeers:         {inAnyView(policy.NeedsOldPeers), concat(withNodes, betweenNodes, withOutside)},
	fsm.CorrectionL7WithoutIsolation: {inAnyView(policy.IsolationWidens), notIsolated},
	fsm.CorrectionFloatingHostPorts:  {besideHostPorts, toHostPorts},
	fsm.CorrectionStrictHostFirewall: {inAnyView(selectsNodes), withOwnNode},
	fsm.CorrectionCIDRsOfNodes:       {hasNodeInCIDR, concat(withNodes, betweenNodes)},
	fsm.CorrectionClusterAPIServer:   {impliesAPIServer, withAPIServers},
}

func inAnyView(affects func(*policy.Policy) bool) func(fsm.View) func(*policy.Policy) bool {
	return func(fsm.View) func(*policy.Policy) bool { return affects }
}

func besideHostPorts(view fsm.View) func(*policy.Policy) bool {
	return func(*policy.Policy) bool { return view.Sizes().HostPorts > 0 }
}

func selectsNodes(p *policy.Policy) bool {
	return slices.ContainsFunc(p.Specs, func(spec policy.Spec) bool { return spec.Nodes })
}

// hasNodeInCIDR finds the policies with a deny rule or an ipBlock whose CIDR has an address of a node.
func hasNodeInCIDR(view fsm.View) func(*policy.Policy) bool {
	var addresses []netip.Addr
	for n := range view.Nodes() {
		addresses = append(addresses, slices.Concat(n.Addresses, n.LocalAddresses)...)
	}
	slices.SortFunc(addresses, netip.Addr.Compare)
	hasNode := func(peer policy.Peer) bool {
		next, _ := slices.BinarySearchFunc(addresses, peer.CIDR.Addr(), netip.Addr.Compare)
		return next < len(addresses) && peer.CIDR.Contains(addresses[next])
	}
	return func(p *policy.Policy) bool {
		concerns := func(rule policy.Rule) bool {
			isBlock := p.Ref.Kind == policy.KindNetworkPolicy || rule.Section.Denies()
			return isBlock && slices.ContainsFunc(rule.Peers, hasNode)
		}
		return slices.ContainsFunc(p.Specs, func(spec policy.Spec) bool { return slices.ContainsFunc(spec.Rules, concerns) })
	}
}

// impliesAPIServer finds the policies with a peer that begins to cover the API servers.
func impliesAPIServer(view fsm.View) func(*policy.Policy) bool {
	hasServers := len(view.APIServerAddresses()) > 0
	implies := func(rule policy.Rule) bool {
		return slices.ContainsFunc(rule.Peers, func(peer policy.Peer) bool { return peer.ImpliesAPIServer() })
	}
	return func(p *policy.Policy) bool {
		return hasServers && slices.ContainsFunc(p.Specs, func(spec policy.Spec) bool { return slices.ContainsFunc(spec.Rules, implies) })
	}
}

func concat(all ...func(*comparison) iter.Seq[pair]) func(*comparison) iter.Seq[pair] {
	return func(c *comparison) iter.Seq[pair] {
		return func(yield func(pair) bool) {
			for _, pairs := range all {
				for p := range pairs(c) {
					if !yield(p) {
						return
					}
				}
			}
		}
	}
}

// bothWays yields both directions between each of some parties and its peers, if the correction concerns one end.
func bothWays(parties []*party, peersOf func(*party) []*party) iter.Seq[pair] {
	return func(yield func(pair) bool) {
		for _, a := range parties {
			for _, b := range peersOf(a) {
				if !a.affected && !b.affected {
					continue
				}
				if !yield(pair{from: a, to: b}) || !yield(pair{from: b, to: a}) {
					return
				}
			}
		}
	}
}

func withNodes(c *comparison) iter.Seq[pair] { return bothWays(c.endpoints, c.nodesFor) }

func withOwnNode(c *comparison) iter.Seq[pair] {
	return bothWays(c.endpoints, func(e *party) []*party { return c.addressesOf[e.node] })
}

func betweenNodes(c *comparison) iter.Seq[pair] {
	return bothWays(c.nodes, func(a *party) []*party {
		return slices.DeleteFunc(slices.Clone(c.nodes), func(b *party) bool { return b.node <= a.node })
	})
}

// subjects returns one of each kind of endpoint and node that the correction concerns.
func (c *comparison) subjects() []*party {
	return slices.DeleteFunc(slices.Concat(c.endpoints, c.nodes), func(p *party) bool { return !p.affected || p.twins > 0 })
}

func withOutside(c *comparison) iter.Seq[pair] { return bothWays(c.subjects(), c.outsideOf) }

func withAPIServers(c *comparison) iter.Seq[pair] {
	var servers []*party
	for _, addr := range c.view.APIServerAddresses() {
		servers = append(servers, &party{Party: verdict.PartyAt(c.view, addr), selection: new(selection), name: "API server " + addr.String()})
	}
	return bothWays(c.subjects(), func(*party) []*party { return servers })
}

// toHostPorts yields the host ports that other nodes no longer translate, with each client there.
func toHostPorts(c *comparison) iter.Seq[pair] {
	return func(yield func(pair) bool) {
		clients := slices.Concat(c.endpoints, c.nodes)
		for _, f := range c.unsharedHostPorts() {
			for _, client := range clients {
				f.from = client
				if client.node != f.to.node && !yield(f) {
					return
				}
			}
		}
	}
}

func (c *comparison) unsharedHostPorts() (unshared []pair) {
	for e := range c.view.Endpoints() {
		n, ok := c.view.Node(e.Node)
		if !ok || len(e.HostPorts) == 0 {
			continue
		}
		var ports []policy.Port
		for _, p := range e.HostPorts {
			ports = append(ports, policy.Port{Protocol: p.Protocol, First: p.Port, Last: p.Port})
		}
		for _, at := range c.addressesOf[e.Node] {
			if c.view.SharesHostPorts(n, at.Addr) && !c.corrected.SharesHostPorts(n, at.Addr) {
				server := &party{Party: verdict.Party{Addr: at.Addr}, name: e.Ref.String() + " at " + at.name, node: e.Node}
				unshared = append(unshared, pair{to: server, ports: ports})
			}
		}
	}
	return unshared
}

// notIsolated yields the endpoints whose HTTP and DNS rules would refuse nothing.
func notIsolated(c *comparison) iter.Seq[pair] {
	anybody := &party{name: "its peers"}
	return func(yield func(pair) bool) {
		for _, e := range c.endpoints {
			if !e.affected || c.view.Enforcement(e.node) != fsm.EnforceDefault {
				continue
			}
			for d, p := range [2]pair{policy.Egress: {from: e, to: anybody}, policy.Ingress: {from: anybody, to: e}} {
				p.ports = yieldingPorts(e.specs, policy.Direction(d))
				p.effect = "would allow every request or DNS name"
				if len(p.ports) > 0 && !yield(p) {
					return
				}
			}
		}
	}
}

// yieldingPorts returns the ports whose HTTP or DNS rules refuse something, unless a spec isolates in that direction.
func yieldingPorts(specs []*policy.Spec, d policy.Direction) (ports []policy.Port) {
	if slices.ContainsFunc(specs, func(spec *policy.Spec) bool { return policy.Isolates(spec, d) }) {
		return nil
	}
	for _, spec := range specs {
		for i := range spec.Rules {
			rule := &spec.Rules[i]
			if rule.Section.Direction() != d || !policy.YieldsToIsolation(spec, rule) {
				continue
			}
			for _, p := range rule.Ports {
				if p.DNS != nil || policy.HasHTTP(p) {
					ports = append(ports, policy.Port{Protocol: p.Protocol, First: p.First, Last: p.Last, Name: p.Name})
				}
			}
		}
	}
	return ports
}
