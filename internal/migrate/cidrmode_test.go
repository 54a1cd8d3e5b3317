package migrate

import (
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/x/input"
)

const cidrModeKey = "policy-cidr-match-mode"

func wantLine(t *testing.T, r *Report, verdict Verdict, says string) {
	t.Helper()
	if !slices.ContainsFunc(r.Lines, func(l Line) bool { return l.Verdict == verdict && strings.Contains(l.Note, says) }) {
		t.Errorf("want a line that is %s and says %q, got %+v", verdict, says, r.Lines)
	}
}

func TestCIDRsMatchNodesOnlyIfTheyDoInCilium(t *testing.T) {
	for mode, want := range map[string]string{"": "cilium", "nodes": "nodes", "pods": `["pods","cilium"]`, "nodes pods": "nodes pods"} {
		if got := valueAt(checkConfigMap(t, map[string]string{cidrModeKey: mode}), "policyCIDRMatchMode"); got != want {
			t.Errorf("Cilium's mode %q gives %q, want %q", mode, got, want)
		}
	}
}

func TestCIDRModeWithAVariableSaysWhatToSet(t *testing.T) {
	wantLine(t, checkConfigMap(t, map[string]string{cidrModeKey: "${MODE}"}), Unknown, "add the word cilium")
}

func TestCiliumsCIDRRulesThatMatchPodsAreReported(t *testing.T) {
	policy := func(apiVersion, kind, spec string) input.File {
		text := "{apiVersion: " + apiVersion + ", kind: " + kind + ", metadata: {name: a, namespace: shop}, spec: {" + spec + "}}"
		return input.File{Name: "policy", Text: []byte(text)}
	}
	deny := policy("cilium.io/v2", "CiliumNetworkPolicy", "endpointSelector: {}, egressDeny: [{toCIDR: [10.0.0.0/8]}]")
	block := policy("networking.k8s.io/v1", "NetworkPolicy", "podSelector: {}, egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8}}]}]")
	for _, mode := range []string{"pods", "nodes pods"} {
		data := map[string]string{cidrModeKey: mode}
		wantLine(t, checkConfigMap(t, data, deny), Lacks, "CiliumNetworkPolicy shop/a uses it")
		wantNoDecision(t, checkConfigMap(t, data, block))
	}
	wantNoDecision(t, checkConfigMap(t, map[string]string{cidrModeKey: "nodes"}, deny))
}
