package cilium

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// This file has the differences that come from what the nodes do, and not from how a policy is read.

// ForwardedClient returns who a client outside is for a backend if another node has forwarded its connection. The tunnel
// says that it is the world, but not which address it had.
func (c *Cluster) ForwardedClient() verdict.Party {
	if c.RoutesNatively {
		return verdict.Party{Identity: abi.IdentityRemoteNode}
	}
	return verdict.Party{Identity: abi.IdentityWorld}
}

// pingOf returns the question about a ping from one node to another.
func pingOf(from, to *fsm.Node) verdict.Question {
	const echoRequest = 8
	return verdict.Question{From: verdict.Party{Node: from}, To: verdict.Party{Node: to}, Protocol: policy.ProtoICMP, Port: echoRequest}
}

// tunnelOf returns the question about Cilium's tunnel from one node to another. It is of no use with RoutesNatively.
func (c *Cluster) tunnelOf(from, to *fsm.Node) verdict.Question {
	const vxlanPort = 8472
	q := pingOf(from, to)
	q.Protocol, q.Port = policy.ProtoUDP, cmp.Or(c.TunnelPort, vxlanPort)
	q.TunnelPort = q.Port
	return q
}

// isExempt reports whether a packet passes only since varve's policies for nodes have no say.
func isExempt(a *verdict.Answer) bool {
	return a.Allowed() && (a.Egress.Reason == verdict.AlwaysOpen || a.Ingress.Reason == verdict.AlwaysOpen)
}

// losesTunnel reports whether a pod's connection goes to another node, and a policy for nodes denies the tunnel between the two.
func (c *Cluster) losesTunnel(q verdict.Question) (bool, error) {
	from, to := c.nodeOf(q.From), c.nodeOf(q.To)
	hasPod := q.From.Endpoint != nil || q.To.Endpoint != nil
	crossesNodes := from != nil && to != nil && from.Name != to.Name
	if c.RoutesNatively || !hasPod || !crossesNodes {
		return false, nil
	}
	for _, tunnel := range []verdict.Question{c.tunnelOf(from, to), c.tunnelOf(to, from)} {
		a, err := verdict.Ask(c.View, verdict.Projected(c.View), tunnel)
		if err != nil || isExempt(a) {
			return true, err
		}
	}
	return false, nil
}

// losesAnyTunnel is losesTunnel for a client that may arrive at each node.
func (c *Cluster) losesAnyTunnel(q verdict.Question) (bool, error) {
	for _, n := range c.TypicalNodes() {
		q.From = verdict.Party{Node: n}
		isLost, err := c.losesTunnel(q)
		if isLost {
			return true, err
		}
	}
	return false, nil
}

// TypicalNodes returns two of each kind of node that the policies for nodes tell apart by labels; none without such policies.
func (c *Cluster) TypicalNodes() (typical []*fsm.Node) {
	const perKind = 2 // so that each has another one
	selectors := c.nodeSelectors()
	seen := map[string]int{}
	for n := range c.View.Nodes() {
		if selectors == nil || n.Left || len(n.Addresses) == 0 {
			continue
		}
		own, remote := policy.NodeLabels(abi.IdentityHost, n.AllLabels()), policy.NodeLabels(abi.IdentityRemoteNode, n.AllLabels())
		kind := strconv.AppendBool(nil, n.KubeAPIServer)
		for _, s := range selectors {
			kind = strconv.AppendBool(kind, s.Matches(own) || s.Matches(remote))
		}
		seen[string(kind)]++
		if seen[string(kind)] <= perKind {
			typical = append(typical, n)
		}
	}
	return typical
}

// nodeSelectors returns the selectors of nodes in the policies for nodes.
func (c *Cluster) nodeSelectors() (all []policy.Selector) {
	for p := range c.View.Policies() {
		for _, spec := range p.Specs {
			if !spec.Nodes {
				continue
			}
			all = append(all, spec.Subject)
			for _, rule := range spec.Rules {
				for _, peer := range rule.Peers {
					if peer.Nodes != nil {
						all = append(all, *peer.Nodes)
					}
				}
			}
		}
	}
	return all
}

// Exempt returns the pings and the tunnel's packets between a node and other ones that pass only since that node has no say.
func (c *Cluster) Exempt(own *fsm.Node, others []*fsm.Node) (exempt []*verdict.Answer, _ error) {
	var questions []verdict.Question
	for _, other := range others {
		if other == own {
			continue
		}
		questions = append(questions, pingOf(other, own), pingOf(own, other))
		if !c.RoutesNatively {
			questions = append(questions, c.tunnelOf(other, own), c.tunnelOf(own, other))
		}
	}
	for _, q := range questions {
		a, err := verdict.Ask(c.View, verdict.Projected(c.View), q)
		if err != nil {
			return nil, err
		}
		side := a.Ingress
		if q.From.Node == own {
			side = a.Egress
		}
		if side.Reason == verdict.AlwaysOpen {
			exempt = append(exempt, a)
		}
	}
	return exempt, nil
}

// nodeOf returns the node that a party is or runs on; nil for one outside the cluster.
func (c *Cluster) nodeOf(p verdict.Party) (n *fsm.Node) {
	switch {
	case p.Node != nil:
		n = p.Node
	case p.Endpoint != nil:
		n, _ = c.View.Node(p.Endpoint.Node)
	default:
		n, _ = c.View.NodeWithAddress(p.Addr)
	}
	return n
}

// SelectsNodes reports whether a policy is one for nodes.
func SelectsNodes(p *policy.Policy) bool {
	return slices.ContainsFunc(p.Specs, func(spec policy.Spec) bool { return spec.Nodes })
}

// SelectsNode reports whether a policy applies to a node.
func SelectsNode(p *policy.Policy, n *fsm.Node) bool {
	labels := policy.NodeLabels(abi.IdentityHost, n.AllLabels())
	return slices.ContainsFunc(p.Specs, func(spec policy.Spec) bool { return spec.Selects(labels) })
}
