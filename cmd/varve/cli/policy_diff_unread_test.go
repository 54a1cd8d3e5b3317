package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func helmRelease(namespace, name string) string {
	return fmt.Sprintf("--- {apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: %s, namespace: %s}, spec: {}}\n",
		name, namespace)
}

// dbOpens returns a tree in which a policy isolates db, and the edit that removes this policy.
func dbOpens(more fileTree) (files, edits fileTree) {
	files = fileTree{"shop/all.yaml": diffShop, "shop/db.yaml": policyOfApp("db", "db", "ingress: [{}]")}
	return joinTrees(files, more), fileTree{"shop/db.yaml": ""}
}

func TestPolicyDiffMarksRowsThatAnUnreadPartMayReverse(t *testing.T) {
	t.Parallel()
	const row = "|default/db|all ports"
	many := ""
	for i := range 80 {
		many += helmRelease("default", fmt.Sprint("a", i))
	}
	kustomization := func(text string) fileTree { return fileTree{"more/kustomization.yaml": text} }
	encrypted := "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, " +
		"metadata: {name: x, namespace: default}, spec: 'ENC[x]', sops: {mac: x}}"
	application := "{apiVersion: argoproj.io/v1alpha1, kind: Application, " +
		"metadata: {name: x}, spec: {destination: {namespace: default}, source: {chart: x}}}"
	for name, c := range map[string]struct {
		files fileTree
		want  string // the part; "" for no mark
	}{
		"a chart":              {fileTree{"shop/r.yaml": helmRelease("default", "x")}, "HelmRelease default/x"},
		"in another namespace": {fileTree{"shop/r.yaml": helmRelease("wiki", "db")}, ""},
		"the owner":            {fileTree{"shop/r.yaml": many + helmRelease("default", "db")}, "HelmRelease default/db (+80)"},
		"many":                 {fileTree{"shop/r.yaml": many}, "HelmRelease default/a0, HelmRelease default/a1 (+78)"},
		"a chart of Argo CD":   {fileTree{"more/r.yaml": application}, "Application x"},
		"a chart of kustomize": {
			kustomization("helmCharts: [{name: x, repo: 'https://example.test', namespace: default}]"), "x in more/kustomization.yaml",
		},
		"a remote base":              {kustomization("resources: [https://example.test/a]"), "https://example.test/a in more/kustomization.yaml"},
		"a remote base of elsewhere": {kustomization("{namespace: wiki, resources: [https://example.test/a]}"), ""},
		"an encrypted policy":        {fileTree{"shop/x.yaml": encrypted}, "shop/x.yaml"},
		"one of another namespace":   {fileTree{"shop/x.yaml": strings.Replace(encrypted, "default", "wiki", 1)}, ""},
		"a rule with a variable": {
			fileTree{"shop/x.yaml": policyOfApp("x", "web", "egressDeny: [{toCIDR: ['${OFFICE}']}], enableDefaultDeny: {egress: false}")},
			"CiliumNetworkPolicy x",
		},
		"a kustomization that fails": {
			fileTree{"more/kustomization.yaml": "resources: [a.yaml, a.yaml]", "more/a.yaml": wikiPolicy}, "more/kustomization.yaml",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			want := row + "\n"
			if c.want != "" {
				want = row + "|may be reversed by " + c.want + "\n"
			}
			files, edits := dbOpens(c.files)
			got := diffOfTrees(t, files, edits)
			if !strings.Contains(got.stdout, want) || strings.Count(got.stdout, "cluster-wide policies") != 1 {
				t.Errorf("want %q, and one note: %+v", want, got)
			}
		})
	}
}

func TestPolicyDiffMarksRowsInEachFormat(t *testing.T) {
	t.Parallel()
	files, edits := dbOpens(fileTree{
		"shop/r.yaml": helmRelease("default", "cache") + helmRelease("default", "db") + helmRelease("wiki", "wiki"),
	})
	for format, want := range map[string]string{
		"wide":     "|may be reversed by HelmRelease default/db, HelmRelease default/cache\n",
		"markdown": "| `may be reversed by HelmRelease default/db (+1)` |\n",
	} {
		got := diffOfTrees(t, files, edits, "-o", format)
		if !strings.Contains(got.stdout, want) || strings.Contains(got.stdout, "does not show all") {
			t.Errorf("%s: want %q: %+v", format, want, got)
		}
	}
	var doc struct {
		Changes []struct {
			Kind            string
			MayBeReversedBy []string
		}
		Unread []string
	}
	got := diffOfTrees(t, files, edits, "-o", "json")
	err := json.Unmarshal([]byte(strings.ReplaceAll(got.stdout, "|", " ")), &doc)
	if err != nil || len(doc.Changes) != 1 || len(doc.Unread) != 3 {
		t.Fatalf("%v: %+v", err, got)
	}
	c := doc.Changes[0]
	if c.Kind != "opened" || !slices.Equal(c.MayBeReversedBy, []string{"HelmRelease default/db", "HelmRelease default/cache"}) {
		t.Errorf("got %+v", c)
	}
	charts := []string{t.TempDir(), t.TempDir()}
	for _, dir := range charts {
		writeFiles(t, dir, fileTree{"cache.yaml": "", "db.yaml": "", "wiki.yaml": ""})
	}
	for _, newCharts := range charts {
		got := diffOfTrees(t, files, edits, "--old-charts", charts[0], "--new-charts", newCharts)
		if !strings.Contains(got.stdout, "Opens:") || strings.Contains(got.stdout, "reverse") {
			t.Errorf("the charts are read: %+v", got)
		}
	}
}

func TestPolicyDiffMarksOnlyWhatAChartReaches(t *testing.T) {
	t.Parallel()
	host := "--- {apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, " +
		"metadata: {name: host}, spec: {nodeSelector: {}, egress: [{toCIDR: [192.0.2.0/24]}]}}\n"
	files := fileTree{"a.yaml": diffShop + helmRelease("default", "db"), "host.yaml": host}
	got := diffOfTrees(t, files, fileTree{"host.yaml": strings.Replace(host, "192.0.2", "198.51.100", 1)})
	if !strings.Contains(got.stdout, "Opens:") || strings.Contains(got.stdout, "reversed by") {
		t.Errorf("a row without pods: %+v", got)
	}
	files = joinTrees(appsAndPlatform(), fileTree{
		"argo/all.yaml": argoApplication("a", "apps", "name: prod") +
			argoApplication("b", "platform", "name: prod") + argoApplication("c", "test", "name: test"),
		"test/r.yaml": helmRelease("default", "db"),
	})
	got = diffOfTrees(t, files, webMovesBack())
	if !strings.Contains(got.stdout, "Opens:") || strings.Contains(got.stdout, "reversed by") {
		t.Errorf("a chart of another cluster: %+v", got)
	}
}
