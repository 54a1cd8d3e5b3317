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

// PingOf returns the question about a ping from one node to another.
func PingOf(from, to *fsm.Node) verdict.Question {
	const echoRequest = 8
	return verdict.Question{From: verdict.Party{Node: from}, To: verdict.Party{Node: to}, Protocol: policy.ProtoICMP, Port: echoRequest}
}

// TunnelOf returns the question about Cilium's tunnel from one node to another. It is of no use with RoutesNatively.
func (c *Cluster) TunnelOf(from, to *fsm.Node) verdict.Question {
	const vxlanPort = 8472
	q := PingOf(from, to)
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
	for _, tunnel := range []verdict.Question{c.TunnelOf(from, to), c.TunnelOf(to, from)} {
		a, err := verdict.Ask(c.View, verdict.Projected(c.View), tunnel)
		if err != nil || isExempt(a) {
			return true, err
		}
	}
	return false, nil
}

// losesAnyTunnel is losesTunnel for a client that may arrive at each node. Nodes that the same policies select count once.
func (c *Cluster) losesAnyTunnel(q verdict.Question) (bool, error) {
	seen := map[string]bool{}
	ofNodes := slices.DeleteFunc(c.policiesFor(verdict.Question{}), func(p *policy.Policy) bool { return !SelectsNodes(p) })
	if len(ofNodes) == 0 {
		return false, nil
	}
	for n := range c.View.Nodes() {
		var key []byte
		for _, p := range ofNodes {
			key = strconv.AppendBool(key, SelectsNode(p, n))
		}
		isEntry := !n.Left && len(n.Addresses) > 0 && n != c.nodeOf(q.To)
		if !isEntry || seen[string(key)] {
			continue
		}
		seen[string(key)] = true
		q.From = verdict.Party{Node: n}
		isLost, err := c.losesTunnel(q)
		if isLost {
			return true, err
		}
	}
	return false, nil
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
