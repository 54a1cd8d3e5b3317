package cli

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

func assertionOf(spec string) string {
	return "---\n{apiVersion: varve.net/v1alpha1, kind: Assertion, metadata: {name: guard}, spec: {" + spec + "}}\n"
}

func TestPolicyDiffChecksAssertions(t *testing.T) {
	t.Parallel()
	shop, tool := diffShop+dbFrom("web", "5432", ""), deployment("tool", "app: tool", "")
	opened := diffShop + dbFrom("tool", "5432", "")
	only, always := assertionOf("expect: only, from: web, to: db"), assertionOf("expect: always, from: web, to: service:db, ports: 80")
	inConfigMap := "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: varve-assertions-1a}, data: {a: " + strconv.Quote(only) + "}}\n"
	service := func(kind, target string) string {
		return fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: db}, "+
			"spec: {type: %s, selector: {app: db}, ports: [{port: 80, targetPort: %s}]}}\n", kind, target)
	}
	public := diffShop + assertionOf("expect: never, from: world, to: db, ports: 5432")
	neverTool := assertionOf("expect: never, from: tool, to: db")
	for name, c := range map[string]struct {
		before, after string
		code          int
		says          string
	}{
		"kept":           {shop + only, shop + tool + only, 1, "Checked 1 assertion."},
		"a policy":       {shop + tool + only, opened + tool + only, 5, "default/tool can reach default/db at 5432/TCP"},
		"a ConfigMap":    {shop + tool + inConfigMap, opened + tool + inConfigMap, 5, "only web may reach db"},
		"a new workload": {shop + only, shop + only + deployment("twin", "app: web", ""), 5, "default/twin can reach"},
		"a target port": {
			shop + always + service("ClusterIP", "sql"), shop + always + service("ClusterIP", "5433"), 5, "cannot reach default/db at 5433/TCP",
		},
		"a node port":     {public + service("ClusterIP", "sql"), public + service("NodePort", "sql"), 5, "at 5432/TCP by node port"},
		"a new assertion": {opened + tool, opened + tool + only, 5, "Violates assertions"},
		"as before":       {opened + tool + only, opened + tool + only, 0, "Violated before the change too: default/guard"},
		"removed":         {shop + only, shop, 1, "Changed assertions: default/guard (removed)"},
		"unmatched":       {shop, shop + assertionOf("expect: never, from: wep, to: db"), 4, "wep matches nothing"},
		"a lost end":      {shop + tool + neverTool, shop + neverTool, 5, "it no longer counts as kept: tool matches nothing"},
		"invalid":         {shop, shop + assertionOf("expect: never, to: db"), 2, "from: missing"},
	} {
		if r := diffOf(t, c.before, c.after); r.code != c.code || !strings.Contains(r.stdout+r.stderr, c.says) {
			t.Errorf("%s: want %d and %q, got %d:\n%s%s", name, c.code, c.says, r.code, r.stdout, r.stderr)
		}
	}
}
