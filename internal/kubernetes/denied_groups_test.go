package kubernetes

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/policy"
)

func TestADeletedGroupStaysWhileADenyRuleNeedsIt(t *testing.T) {
	t.Parallel()
	const groups, policies = "ciliumcidrgroups", "ciliumnetworkpolicies"
	s := newSurveyed(t)
	group := manifestOf(t, "cilium.io/v2", "CiliumCIDRGroup", "banned", `spec: {externalCIDRs: [198.51.100.0/24]}`)
	group.SetNamespace("")
	denier := ciliumPolicy(t, "db", `endpointSelector: {}, ingressDeny: [{fromCIDRSet: [{cidrGroupRef: banned}]}]`)
	inLog := func() bool {
		_, ok := s.log.View().Policy(policy.Ref{Kind: policy.KindCiliumCIDRGroup, Name: "banned"})
		return ok
	}
	s.list(policies, denier)
	s.round(0, "Warning MissingCIDRGroup CiliumNetworkPolicy/db: a deny rule denies nobody")
	s.list(groups, group)
	s.round(0)

	if err := s.sources[groups].Delete(group); err != nil {
		t.Fatal(err)
	}
	s.append(1)
	s.round(0, "Warning DeletedCIDRGroup CiliumCIDRGroup/banned: ", "Warning DeletedCIDRGroup CiliumNetworkPolicy/db: ")
	_, err := s.newClient().CheckObjects(t.Context())
	if !inLog() || err == nil || !strings.Contains(s.summary(), "CiliumCIDRGroup banned") {
		t.Errorf("the log has the group: %t; the check says: %v", inLog(), err)
	}

	if err := s.sources[policies].Delete(denier); err != nil {
		t.Fatal(err)
	}
	s.append(1)
	s.round(0)
	s.append(1)
	if inLog() {
		t.Error("the group stays, although no rule needs it")
	}
}
