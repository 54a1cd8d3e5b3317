package recorded

import (
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// This file says where a CNI is known to enforce policies, and which ones.

// Coverage returns a function that reports whether the CNI is known to enforce policies on a node.
func (d *CNIProfile) Coverage(view fsm.View) func(node string) bool {
	hosts := map[string]bool{}
	for _, daemon := range d.Daemons {
		namespace, _, _ := strings.Cut(daemon, "/")
		for w := range view.WorkloadsIn(namespace) {
			if d.IsEnginePod(w.Ref) {
				hosts[w.Labels[HostLabel]] = true
			}
		}
	}
	return func(node string) bool { return d.Enforces == Yes && (len(d.Daemons) == 0 || hosts[HostValue(node)]) }
}

// IsEnginePod reports whether a pod belongs to one of the CNI's DaemonSets.
func (d *CNIProfile) IsEnginePod(pod fsm.EndpointRef) bool {
	return slices.ContainsFunc(d.Daemons, func(daemon string) bool {
		namespace, name, _ := strings.Cut(daemon, "/")
		suffix, ok := strings.CutPrefix(pod.Name, name+"-")
		return ok && pod.Namespace == namespace && !strings.Contains(suffix, "-") // a pod of cilium-envoy is none of cilium
	})
}

// NoOwnerLabel marks a pod without owner references, if that matters to the CNI.
const NoOwnerLabel = "in.varve.net/no-owner"

// Skips reports whether the CNI may apply no policy to a pod, on whichever node. The pod may be nil.
func (d *CNIProfile) Skips(pod *fsm.Endpoint) bool {
	return d.NeedsOwner && pod != nil && pod.Labels[NoOwnerLabel] != ""
}

// WhySkipped returns the reason for the pods that the CNI [CNIProfile.Skips].
func (d *CNIProfile) WhySkipped() string {
	return d.Name + " applies policies only to pods with an owner"
}

// UncoveredNodes returns, sorted, the nodes with pods on which nothing is known to enforce policies. It is empty without policies.
func (d *CNIProfile) UncoveredNodes(view fsm.View) []string {
	hasPolicies := false
	for range view.Policies() {
		hasPolicies = true
		break
	}
	if !hasPolicies {
		return nil
	}
	nodes := map[string]bool{}
	for e := range view.Endpoints() {
		nodes[e.Node] = true
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(nodes)), d.Coverage(view))
}

// WhyUncovered returns the reason for the nodes that [CNIProfile.Coverage] leaves out.
func (d *CNIProfile) WhyUncovered() string {
	switch {
	case d.Name == "":
		return "no DaemonSet of a known policy engine exists"
	case d.Enforces == No:
		return "the cluster runs " + d.String()
	case d.Enforces == Unknown:
		return "the cluster's objects do not show whether " + d.Name + " enforces policies"
	}
	return d.Name + " has no pod there"
}

// The settings without which Cilium refuses some policies.
const (
	NodeSelectors = "enable-node-selector-labels"
	L7Proxy       = "enable-l7-proxy"
	ICMPRules     = "enable-icmp-rules"
)

// MayIgnore says why the CNI may not enforce a policy; "" if it does.
func (d *CNIProfile) MayIgnore(p *policy.Policy) string {
	kind := policy.KindName(p.Ref.Kind)
	if slices.Contains(d.IgnoredKinds, kind) { // only a proposed policy can have such a kind
		return "the CNI does not read the kind " + kind
	}
	if slices.Contains(d.UnknownKinds, kind) || (d.Name == "" && p.Ref.Kind != policy.KindNetworkPolicy) {
		return "it is not known whether the CNI reads the kind " + kind
	}
	if p.Ref.Kind != policy.KindCiliumNetworkPolicy && p.Ref.Kind != policy.KindCiliumClusterwideNetworkPolicy {
		return ""
	}
	for _, spec := range p.Specs {
		for _, rule := range spec.Rules {
			if i := slices.IndexFunc(d.Disabled, func(setting string) bool { return needs(rule, setting) }); i >= 0 {
				return "Cilium refuses it, since " + d.Disabled[i] + " is off, and may keep an earlier version"
			}
		}
	}
	return ""
}

// needs reports whether Cilium takes a rule only with a setting.
func needs(rule policy.Rule, setting string) bool {
	switch setting {
	case NodeSelectors:
		return slices.ContainsFunc(rule.Peers, func(p policy.Peer) bool { return p.Nodes != nil })
	case L7Proxy:
		return slices.ContainsFunc(rule.Ports, func(p policy.Port) bool { return p.DNS != nil || p.L7 != nil })
	}
	isICMP := func(p policy.Port) bool { return p.Protocol == policy.ProtoICMP || p.Protocol == policy.ProtoICMPv6 }
	return slices.ContainsFunc(rule.Ports, isICMP)
}
