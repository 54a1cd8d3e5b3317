package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

func adminPolicy(name string, priority int, rules string) string {
	return fmt.Sprintf("---\n{apiVersion: policy.networking.k8s.io/v1beta1, kind: ClusterNetworkPolicy, metadata: {name: %s}, "+
		"spec: {tier: Admin, priority: %d, subject: {pods: {podSelector: {matchLabels: {app: web}}}}, egress: [%s]}}\n", name, priority, rules)
}

func TestPolicyDiffOfTiers(t *testing.T) {
	t.Parallel()
	const (
		acceptDB = "{action: Accept, to: [{pods: {podSelector: {matchLabels: {app: db}}}}]}"
		denyAll  = "{action: Deny, to: [{networks: [0.0.0.0/0]}]}"
		name     = "{action: Accept, to: [{domainNames: [a.io]}]}"
	)
	with := func(rules ...string) string { return diffShop + adminPolicy("p", 1, strings.Join(rules, ", ")) }
	toNodes := func(zone string) string {
		return diffShop + policyOfApp("web", "web", "egress: [{toNodes: [{matchLabels: {zone: "+zone+"}}]}]")
	}
	for _, c := range []struct{ name, before, after, want string }{
		{"the order of rules", with(acceptDB, denyAll), with(denyAll, acceptDB), "Closes:\nFROM|TO|PORTS\ndefault/web|default/db|all ports"},
		{
			"a priority", with(acceptDB) + adminPolicy("q", 0, denyAll), with(acceptDB) + adminPolicy("q", 2, denyAll),
			"Opens:\nFROM|TO|PORTS\ndefault/web|default/db|all ports",
		},
		{"a name", with(denyAll), with(name, denyAll), "default/web|name a.io|all ports"},
		{"labels of nodes", toNodes("a"), toNodes("b"), "Opens:\nFROM|TO|PORTS\ndefault/web|node {zone=b}|all ports"},
		{"unknown addresses", diffShop, with("{action: Deny, to: [{networks: [10.0.0.0/8]}]}"),
			"the networks 10.0.0.0/8 may also match workloads"},
	} {
		got := diffOf(t, c.before, c.after)
		if got.code != exit.No || !strings.Contains(diffColumns.ReplaceAllString(got.stdout, "|")+got.stderr, c.want) {
			t.Errorf("%s: exit code %d, want %d and %q:\n%s%s", c.name, got.code, exit.No, c.want, got.stdout, got.stderr)
		}
	}
}

func TestValidateWarnsOfEqualPrioritiesInTwoFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"a.yaml": adminPolicy("second", 1, "{action: Deny, to: [{nodes: {}}]}"),
		"b.yaml": adminPolicy("first", 1, "{action: Accept, to: [{nodes: {matchLabels: {zone: a}}}]}"),
	})
	got := varve(t, nil, "", "policy", "validate", "--offline", dir)
	if got.code != exit.Yes || strings.Count(got.stderr, "so clnp/first comes first; give them different priorities") != 1 {
		t.Errorf("exit code %d:\n%s%s", got.code, got.stdout, got.stderr)
	}
}
