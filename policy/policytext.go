package policy

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// This file sums up a policy for the texts of rows and events. It is pure.

// SummarizeRules counts the rules of a policy: "2 ingress, 1 egressDeny".
func SummarizeRules(set *eventpb.PolicySet) string {
	if g := set.CidrGroup; g != nil {
		return fmt.Sprintf("%d externalCIDRs", len(g.Cidrs))
	}
	var parts []string
	count := func(name string, n int) {
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, name))
		}
	}
	var in, out, inDeny, outDeny int
	for _, s := range set.Specs {
		in, out = in+len(s.Ingress), out+len(s.Egress)
		inDeny, outDeny = inDeny+len(s.IngressDeny), outDeny+len(s.EgressDeny)
	}
	count("ingress", in)
	count("egress", out)
	count("ingressDeny", inDeny)
	count("egressDeny", outDeny)
	if len(parts) == 0 {
		return "no rules"
	}
	return strings.Join(parts, ", ")
}
