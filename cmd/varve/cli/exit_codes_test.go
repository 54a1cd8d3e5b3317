package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/verdict/finding"
)

func TestDiffWithPruneCountsObjectsMadeByHand(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	dir := folderWith(t, map[string]string{"a.yaml": closedIn("shop", "a")})
	s.want(exit.Yes, "apply --prune "+dir)
	s.want(exit.Yes, "apply --set other "+folderWith(t, map[string]string{"b.yaml": closedIn("shop", "b")}))
	s.want(exit.Yes, "diff --prune -o json "+dir, `"differs": false`)

	s.want(exit.Yes, "policy apply "+folderWith(t, map[string]string{"debug.yaml": closedIn("shop", "debug")}))
	s.want(exit.No, "diff --prune "+dir, "policy/np/shop/debug", "Add them to the folder")
	s.want(exit.No, "diff --prune -o markdown "+dir, "policy/np/shop/debug", "Add them to the folder")
	s.want(exit.No, "diff --prune -o json "+dir, `"differs": true`)
	s.want(exit.Yes, "diff -o json "+dir, `"differs": false`, "policy/np/shop/debug")
}

func TestMigrateCheckIsUndecidedAboutUncheckedLines(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]int{
		"noSuchValue: true":                      finding.ExitUndecided,
		"{noSuchValue: true, ipam: {mode: eni}}": exit.No,
	} {
		if got := varve(t, nil, values, "migrate", "check", "--values", "-"); got.code != want {
			t.Errorf("%s: got %+v, want exit code %d", values, got, want)
		}
	}
}

func TestPolicyTestIsUndecidedAboutRefusedCases(t *testing.T) {
	t.Parallel()
	const unsupported = `{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"name": "p", "namespace": "default"},` +
		`"spec": {"endpointSelector": {}, "ingress": [{"fromEndpoints": [{}], "authentication": {"mode": "required"}}]}}`
	const refused = `{"id": "refused", "namespaces": {"default": {}}, "pods": [{"ns": "default", "name": "a", "ip": "10.0.0.1"}],` +
		`"policies": [` + unsupported + `]}`
	passing, _, _ := strings.Cut(testCases, "\n")
	dir := folderWith(t, map[string]string{"cases.jsonl": passing + "\n" + refused})
	got := varve(t, nil, "", "policy", "test", filepath.Join(dir, "cases.jsonl"))
	if got.code != finding.ExitUndecided || !strings.Contains(got.stdout, "1 refused case") {
		t.Errorf("got %+v", got)
	}
}
