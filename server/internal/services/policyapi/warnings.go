package policyapi

import (
	"fmt"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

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

// bgpWarning returns the warning about policies for nodes in a cluster that has BGP.
func bgpWarning(view fsm.View, source string) []*varvev1.PolicyWarning {
	for o := range view.EdgeObjects(eventpb.EdgeKind_BGP_CLUSTER) {
		return []*varvev1.PolicyWarning{{
			Source: source, Path: "nodeSelector", Problem: "policies for nodes also apply to the BGP sessions of " + o.String(),
			Remedy: "allow TCP port 179 to the routers, and for BFD UDP port 3784 in both directions",
		}}
	}
	return nil
}
