package cli

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

func TestCommandsForPoliciesPassOverPools(t *testing.T) {
	t.Parallel()
	pool := func(cidr string) string {
		return diffShop + dbFrom("web", "5432", "") +
			"---\n{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: lan}, spec: {blocks: [{cidr: " + cidr + "}]}}\n"
	}
	for _, got := range []result{
		diffOf(t, pool("192.0.2.0/24"), pool("'${CIDR}'")), varve(t, nil, pool("192.0.2.0/24"), "policy", "validate", "-"),
	} {
		if got.code != exit.Yes || !strings.Contains(got.stdout+got.stderr, "CiliumLoadBalancerIPPool") {
			t.Errorf("%+v", got)
		}
	}
}
