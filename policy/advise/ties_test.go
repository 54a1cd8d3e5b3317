package advise_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/advise"
)

func TestTies(t *testing.T) {
	parse := func(name, spec string) []*policy.Policy {
		all, _, err := policy.Parse("", fmt.Appendf(nil, "{apiVersion: policy.networking.k8s.io/v1beta1, "+
			"kind: ClusterNetworkPolicy, metadata: {name: %s}, spec: {%s}}", name, spec), policy.Options{})
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	const spec = "tier: Admin, priority: 5, subject: {namespaces: {matchLabels: {team: a}}}, " +
		"egress: [{action: Deny, to: [{namespaces: {matchLabels: {zone: x}}}], " +
		"protocols: [{tcp: {destinationPort: {range: {start: 80, end: 90}}}}]}]"
	accepts := strings.Replace(spec, "Deny", "Accept", 1)
	for _, c := range []struct {
		old, new string
		warns    bool
	}{
		{"", "", true},
		{"Accept", "Pass", true},
		{"team: a", "other: b", true},
		{"start: 80, end: 90", "start: 90, end: 99", true},
		{"{namespaces: {matchLabels: {zone: x}}}", "{networks: [0.0.0.0/0]}", true},
		{"{matchLabels: {zone: x}}", "{matchExpressions: [{key: zone, operator: NotIn, values: [z]}]}", true},
		{"Accept", "Deny", false},
		{"priority: 5", "priority: 6", false},
		{"Admin", "Baseline", false},
		{"team: a", "team: b", false},
		{"tcp", "udp", false},
		{"start: 80, end: 90", "start: 91, end: 99", false},
		{"{namespaces: {matchLabels: {zone: x}}}", "{nodes: {}}", false},
		{"{matchLabels: {zone: x}}", "{matchExpressions: [{key: zone, operator: DoesNotExist}]}", false},
		{"egress: [{action: Accept, to", "ingress: [{action: Accept, from", false},
	} {
		got := advise.Ties(parse("b", strings.Replace(accepts, c.old, c.new, 1)), parse("a", spec))
		if c.warns != (len(got) == 1) || (c.warns && !strings.Contains(got[0].Problem, "so clnp/a comes first")) {
			t.Errorf("%q instead of %q: %v", c.new, c.old, got)
		}
	}
	if got := advise.Ties(nil, append(parse("a", spec), parse("b", accepts)...)); got != nil {
		t.Errorf("a warning about policies that are not given: %v", got)
	}
}
