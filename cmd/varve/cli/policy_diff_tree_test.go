package cli

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	treeRelease = "{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, " +
		"metadata: {name: cache}, spec: {values: {networkPolicy: {enabled: true}}}}\n"
	treeSecret = "--- {apiVersion: v1, kind: Secret, metadata: {name: vars}, stringData: {OFFICE: 'ENC[one]'}, sops: {mac: x}}\n"
)

func fluxObject(spec string) string {
	return "--- {apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization, metadata: {name: shop}, spec: {" + spec + "}}\n"
}

// fluxTree is a repository with one of each thing that varve cannot read.
func fluxTree() map[string]string {
	return map[string]string{
		".git/HEAD": "",
		"cluster/ks.yaml": fluxObject("path: shop, prune: false, sourceRef: {kind: GitRepository, name: ops}, "+
			"targetNamespace: shop, postBuild: {substitute: {CLIENT: web}, substituteFrom: [{kind: Secret, name: vars}]}") + treeSecret +
			"--- {apiVersion: source.toolkit.fluxcd.io/v1, kind: GitRepository, metadata: {name: ops}, spec: {ref: {tag: v1}}}\n",
		"shop/kustomization.yaml": "resources: [workloads.yaml, db.yaml, web.yaml, release.yaml, https://example.test/v1.yaml]",
		"shop/workloads.yaml":     diffShop, "shop/release.yaml": treeRelease,
		"shop/unlisted.yaml": dbFrom("none", "1", ""), "shop/off/db.yaml": dbFrom("off", "1", ""),
		"shop/db.yaml": dbFrom("'${CLIENT}'", "5432", ""),
		"shop/web.yaml": policyOfApp("web", "web", `ingress: [{fromCIDR: ['${OFFICE}']}, `+
			`{fromEndpoints: [{matchLabels: {team: '${TEAM}'}}]}, {fromEntities: [world], toPorts: [{ports: [{port: "443", protocol: TCP}]}]}]`) +
			policyOfApp("job", "job", `egress: [{toFQDNs: [{matchName: 's3.${DOMAIN}'}], toPorts: [{ports: [{port: "9000", protocol: TCP}]}]}]`),
		"examples/all.yaml": strings.Replace(policyOfApp("all", "db", "ingress: [{fromEntities: [all]}]"),
			"name: all", "name: all, namespace: shop", 1),
		"tools/a.yaml": "{{ include \"one\" }}: [", "Taskfile.yaml": "tasks: one",
		"tools/maker.yaml": "{apiVersion: kyverno.io/v1, kind: ClusterPolicy, " +
			"metadata: {name: maker}, spec: {generate: {kind: NetworkPolicy, name: one}}}",
	}
}

func TestPolicyDiffOfTrees(t *testing.T) {
	t.Parallel()
	const undecided = "cannot judge in full"
	for name, c := range map[string]struct {
		path, from, to string
		flags          []string
		code           int
		want, not      string
	}{
		"nothing": {"Taskfile.yaml", "one", "two", nil, exit.Yes, "No connection opens", undecided},
		"a port":  {"shop/db.yaml", "5432", "5433", nil, exit.No, "shop/web shop/db 5433/TCP", undecided},
		"the value of a variable": {
			"cluster/ks.yaml", "CLIENT: web", "CLIENT: db", nil, exit.No, "shop/db shop/db 5432/TCP", "its chart is not",
		},
		"the namespace":            {"cluster/ks.yaml", "targetNamespace: shop", "targetNamespace: new", nil, exit.No, "new/db", "No connection"},
		"a rule beside a variable": {"shop/web.yaml", "443", "444", nil, exit.No, "shop/web 444/TCP", undecided},
		"a rule with a variable":   {"shop/web.yaml", "['${OFFICE}']", "['${HOME}']", nil, exit.No, "give --var HOME=VALUE", "No connection"},
		"a name with a variable":   {"shop/web.yaml", "9000", "9001", nil, exit.No, "the variable DOMAIN has no value", "No connection"},
		"the same with its value": {
			"shop/web.yaml", "9000", "9001", []string{"--var", "DOMAIN=example.com"}, exit.No, "s3.example.com 9001/TCP", undecided,
		},
		"an encrypted value": {
			"cluster/ks.yaml", "ENC[one]", "ENC[two]", nil, exit.No, "the variable OFFICE has no value", "No connection",
		},
		"one for which the flag stands": {"cluster/ks.yaml", "ENC[one]", "ENC[two]",
			[]string{"--var", "OFFICE=192.0.2.0/24"}, exit.No, "--var gives one for both sides", "No connection"},
		"a label that a variable may fit": {
			"shop/workloads.yaml", "app: db", "app: db, team: a", nil, exit.No, "selects by its label team", "No connection",
		},
		"a chart": {
			"shop/release.yaml", "true", "false", nil, exit.No, "HelmRelease shop/cache: its chart is not rendered", "No connection",
		},
		"a remote base": {
			"shop/kustomization.yaml", "v1", "v2", nil, exit.No, `"https://example.test/v2.yaml" is not fetched`, "No connection",
		},
		"a file that is no YAML":        {"tools/a.yaml", "one", "two", nil, exit.No, "not YAML", "No connection"},
		"an object that makes policies": {"tools/maker.yaml", "one", "two", nil, exit.No, "it may make policies", "No connection"},
		"an unlisted file":              {"shop/unlisted.yaml", "none", "web", nil, exit.Yes, "unlisted.yaml: is not read", undecided},
		"a folder that nothing deploys": {"shop/off/db.yaml", "off", "web", nil, exit.No, "nothing that was read deploys it", "No connection"},
		"a mistake":                     {"shop/db.yaml", "5432", "99999", nil, exit.Usage, undecided, "Opens"},
		"a kustomization that fails": {
			"shop/kustomization.yaml", "db.yaml", "db.yaml, db.yaml", nil, exit.No, "already registered", "Opens",
		},
		"another folder": {"cluster/ks.yaml", "path: shop", "path: examples", nil, exit.No, "Opens", "No connection"},
		"no Kustomization": {
			"cluster/ks.yaml", "kustomize.toolkit.fluxcd.io", "example.com", nil, exit.No, "cnp/shop/db (removed)", "No connection",
		},
		"an object that Flux skips": {"shop/db.yaml", "name: db",
			"name: db, annotations: {kustomize.toolkit.fluxcd.io/ssa: Ignore}", nil, exit.No, "cnp/shop/db (removed)", "No connection"},
		"another version":             {"cluster/ks.yaml", "tag: v1", "tag: v2", nil, exit.No, "the version that it deploys", "No connection"},
		"a policy that is not pruned": {"shop/kustomization.yaml", "db.yaml, ", "", nil, exit.No, "stays in the cluster", "No connection"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			before, after, tree := t.TempDir(), t.TempDir(), fluxTree()
			writeFiles(t, before, tree)
			tree[c.path] = strings.Replace(tree[c.path], c.from, c.to, 1)
			writeFiles(t, after, tree)
			got := varve(t, nil, "", append([]string{"policy", "diff", before, after}, c.flags...)...)
			text := diffColumns.ReplaceAllString(got.stdout+got.stderr, " ")
			if got.code != c.code || !strings.Contains(text, c.want) || strings.Contains(text, c.not) {
				t.Errorf("exit code %d, want %d with %q and without %q:\n%s", got.code, c.code, c.want, c.not, text)
			}
		})
	}
}

func TestPolicyDiffOfRenderedCharts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"old/a.yaml": treeRelease, "new/a.yaml": strings.Replace(treeRelease, "true", "false", 1),
		"old-charts/cache.yaml": diffShop + dbFrom("web", "1", ""), "new-charts/cache.yaml": diffShop + dbFrom("web", "2", ""),
	})
	diff := func(newCharts string) result {
		return varve(t, nil, "", "policy", "diff", dir+"/old", dir+"/new",
			"--old-charts", dir+"/old-charts", "--new-charts", filepath.Join(dir, newCharts))
	}
	got := diff("new-charts")
	if got.code != exit.No || !strings.Contains(got.stdout, "2/TCP") || strings.Contains(got.stdout, "cannot judge") {
		t.Errorf("each side has its output: %+v", got)
	}
	if got := diff("old-charts"); got.code != exit.No || !strings.Contains(got.stdout, "cannot judge") {
		t.Errorf("one output for both sides: %+v", got)
	}
}

// The output of kustomize has the names of Flux's folders, but not their content.
func TestPolicyDiffOfFluxObjectsAlone(t *testing.T) {
	t.Parallel()
	if got := diffOf(t, fluxObject("path: ."), fluxObject("path: .")); got.code != exit.No || !strings.Contains(got.stdout, "is not at hand") {
		t.Errorf("got %+v", got)
	}
}

func TestPolicyDiffOfEnvironments(t *testing.T) {
	t.Parallel()
	before := map[string]string{
		"base/kustomization.yaml": "resources: [all.yaml]", "base/all.yaml": diffShop + dbFrom("web", "1", ""),
		"prod/kustomization.yaml": "resources: [../base]", "test/kustomization.yaml": "resources: [../base, more.yaml]",
		"test/more.yaml": policyOfApp("more", "db", `ingress: [{fromEndpoints: [{}], toPorts: [{ports: [{port: "2", protocol: TCP}]}]}]`),
	}
	after := maps.Clone(before)
	after["base/all.yaml"] = diffShop + dbFrom("web", "2", "")
	dirs := []string{t.TempDir(), t.TempDir()}
	writeFiles(t, dirs[0], before)
	writeFiles(t, dirs[1], after)
	text := diffColumns.ReplaceAllString(varve(t, nil, "", "policy", "diff", dirs[0], dirs[1]).stdout, " ")
	if !strings.Contains(text, "default/db 2/TCP prod\n") || !strings.Contains(text, "default/db 1/TCP test; prod\n") {
		t.Errorf("port 2 opens only in prod, and port 1 closes in both:\n%s", text)
	}
	if got := varve(t, nil, "", "policy", "diff", dirs[0], dirs[1], "-o", "json"); strings.Count(got.stdout, `"environment"`) != 3 {
		t.Errorf("got %+v", got)
	}
}

func TestCommandsReadTreesAlike(t *testing.T) {
	t.Parallel()
	dir, charts, tree := t.TempDir(), t.TempDir(), fluxTree()
	tree["shop/kustomization.yaml"] = "resources: [db.yaml, web.yaml, release.yaml]"
	maps.DeleteFunc(tree, func(path, _ string) bool {
		return strings.HasPrefix(path, "tools/") || strings.HasPrefix(path, "shop/off") ||
			slices.Contains([]string{"shop/unlisted.yaml", "shop/workloads.yaml"}, path)
	})
	writeFiles(t, dir, tree)
	writeFiles(t, charts, map[string]string{"shop/cache.yaml": ""})
	for command, want := range map[string]int{"policy validate --offline -R": exit.No, "migrate check": finding.ExitUndecided} {
		args := append(strings.Fields(command), dir)
		if got := varve(t, nil, "", args...); got.code != want || !strings.Contains(got.stdout, "OFFICE") ||
			!strings.Contains(got.stdout, "its chart is not rendered") {
			t.Errorf("%s: %+v", command, got)
		}
		got := varve(t, nil, "",
			append(args, "--charts", charts, "--var", "OFFICE=192.0.2.0/24", "--var", "TEAM=a", "--var", "DOMAIN=example.com")...)
		if got.code != exit.Yes || !strings.Contains(got.stdout, "shop/db") {
			t.Errorf("%s with all values: %+v", command, got)
		}
	}
}
