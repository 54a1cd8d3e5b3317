package advice

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/advise"
)

// lockouts say, for each direction, what happens if a node's policies allow nothing with containers.
var lockouts = [2]struct{ problem, remedy string }{
	policy.Ingress: {
		"no container reaches node %s, not even its own ones. That includes a DNS cache or an API server on the node",
		"if they need the node, allow them with fromEndpoints or fromEntities: [cluster], and let no deny rule match them",
	},
	policy.Egress: {
		"node %s reaches no container, not even its own ones. That includes the kubelet's probes",
		"if it needs them, allow them with toEndpoints or toEntities: [cluster], and let no deny rule match them",
	},
}

// lockedOutContainers warns of the new policies with which a node that has containers allows none of them.
func lockedOutContainers(view fsm.View, policies []*policy.Policy) (warnings []advise.Warning) {
	if !SelectNodes(policies) || !view.Corrected(fsm.CorrectionStrictHostFirewall) {
		return nil
	}
	nodes, after := nodesWithContainers(view), slices.Clone(policies)
	for stored := range view.PoliciesIn("") {
		if !slices.ContainsFunc(policies, func(p *policy.Policy) bool { return p.Ref == stored.Policy.Ref }) {
			after = append(after, stored.Policy)
		}
	}
	for _, p := range policies {
		for d, lockout := range lockouts {
			i := slices.IndexFunc(nodes, func(n *fsm.Node) bool { return locksOut(p, after, n, policy.Direction(d)) })
			if i >= 0 {
				problem := fmt.Sprintf(lockout.problem, nodes[i].Name)
				warnings = append(warnings, advise.Warning{Ref: p.Ref, Path: "nodeSelector", Problem: problem, Remedy: lockout.remedy})
			}
		}
	}
	return warnings
}

// nodesWithContainers returns those that enforce policies.
func nodesWithContainers(view fsm.View) (nodes []*fsm.Node) {
	has := map[string]bool{}
	for e := range view.Endpoints() {
		has[e.Node] = true
	}
	for n := range view.Nodes() {
		enforces := n.Enforcement != fsm.EnforceNever && !n.AuditMode
		if has[n.Name] && enforces {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// locksOut reports whether p denies all containers at a node, or isolates it while none of all allows a container.
func locksOut(p *policy.Policy, all []*policy.Policy, n *fsm.Node, d policy.Direction) bool {
	labels := policy.NodeLabels(abi.IdentityHost, n.AllLabels())
	isolates := false
	for _, spec := range p.Specs {
		if !spec.Selects(labels) || spec.Audit {
			continue
		}
		if slices.ContainsFunc(spec.Rules, func(r policy.Rule) bool { return r.Section.Direction() == d && deniesAllContainers(r) }) {
			return true
		}
		isolates = isolates || spec.DefaultDeny[d]
	}
	allows := func(spec policy.Spec) bool {
		return spec.Selects(labels) &&
			slices.ContainsFunc(spec.Rules, func(r policy.Rule) bool { return r.Section.Direction() == d && mayAllowContainer(r) })
	}
	return isolates && !slices.ContainsFunc(all, func(other *policy.Policy) bool { return slices.ContainsFunc(other.Specs, allows) })
}

func deniesAllContainers(r policy.Rule) bool {
	hasAll := r.AnyPeer || slices.ContainsFunc(r.Peers, func(p policy.Peer) bool { return p.Entity.MatchesPods() })
	return r.Section.Denies() && r.AllPorts && hasAll
}

func mayAllowContainer(r policy.Rule) bool {
	mayMatch := func(p policy.Peer) bool {
		bySelector := p.Selector != nil || p.Service != nil
		return bySelector || p.Inside || p.Entity.MatchesPods()
	}
	return !r.Section.Denies() && (r.AnyPeer || slices.ContainsFunc(r.Peers, mayMatch))
}
