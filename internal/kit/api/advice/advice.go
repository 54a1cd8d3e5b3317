// Package advice has the warnings about new policies that follow from the state and from this node.
package advice

import (
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/advise"
)

// Policies returns warnings about new policies. noProxies says why this node has no proxies; "" if it has them.
func Policies(view fsm.View, source string, policies []*policy.Policy, noProxies string) []*varvev1.PolicyWarning {
	out := AdviceMessages(source, advise.Warnings(view, policies))
	out = append(out, AdviceMessages(source, blocksOfNodes(view, policies))...)
	out = append(out, AdviceMessages(source, lockedOutContainers(view, policies))...)
	out = append(out, unenforcedWarning(view, source)...)
	if noProxies == "" {
		return out
	}
	for _, p := range policies {
		for i, spec := range p.Specs {
			if slices.ContainsFunc(spec.Rules, needsProxy) {
				out = append(out, &varvev1.PolicyWarning{
					Source:  source,
					Path:    fmt.Sprintf("%s specs[%d]", p.Ref, i),
					Problem: "its rules for DNS names or requests keep connections closed there: " + noProxies,
					Remedy:  "use ports and addresses, or run these containers on another node",
				})
			}
		}
	}
	return out
}

func blocksOfNodes(view fsm.View, policies []*policy.Policy) (warnings []advise.Warning) {
	finder := advise.NewNodeBlockFinder(view)
	for _, p := range policies {
		for _, b := range finder.In(p) {
			warnings = append(warnings, advise.Warning{Ref: p.Ref, Path: b.Path, Problem: b.Problem, Remedy: advise.NodeBlockRemedy})
		}
	}
	return warnings
}

func needsProxy(r policy.Rule) bool {
	return slices.ContainsFunc(r.Ports, func(p policy.Port) bool { return p.DNS != nil || p.L7 != nil }) ||
		slices.ContainsFunc(r.Peers, func(p policy.Peer) bool { return p.FQDN != policy.FQDNSelector{} })
}

// SelectNodes reports whether some policy is for nodes.
func SelectNodes(policies []*policy.Policy) bool {
	return slices.ContainsFunc(policies, func(p *policy.Policy) bool {
		return slices.ContainsFunc(p.Specs, func(spec policy.Spec) bool { return spec.Nodes })
	})
}

// unenforcedWarning returns a warning for a manifest if some nodes enforce no policy.
func unenforcedWarning(view fsm.View, source string) []*varvev1.PolicyWarning {
	nodes := view.NodesWith(fsm.EnforceNever)
	if len(nodes) == 0 {
		return nil
	}
	const most = 8
	if more := len(nodes) - most; more > 0 {
		nodes = append(nodes[:most], fmt.Sprintf("and %d more", more))
	}
	return []*varvev1.PolicyWarning{{
		Source:  source,
		Problem: "no policy is enforced on nodes with " + fsm.EnforceNever.Setting() + ": " + strings.Join(nodes, ", "),
		Remedy:  "start their agents with --enable-policy default",
	}}
}

// BGP returns the warning about policies for nodes in a cluster that has BGP.
func BGP(view fsm.View, source string) []*varvev1.PolicyWarning {
	for o := range view.VIPConfigs(eventpb.EdgeKind_BGP_CLUSTER) {
		return []*varvev1.PolicyWarning{{
			Source: source, Path: "nodeSelector", Problem: "policies for nodes also apply to the BGP sessions of " + o.String(),
			Remedy: "allow TCP port 179 to the routers, and for BFD UDP port 3784 in both directions",
		}}
	}
	return nil
}
