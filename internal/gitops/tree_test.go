package gitops

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/x/input"
)

type files = map[string]string

func np(name string) string {
	return "# " + name + "\napiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata:\n  name: " + name + "\n"
}

func npWith(name, value string) string {
	return np(name) + "spec:\n  podSelector:\n    matchLabels:\n      v: " + value + "\n"
}

func ks(name, spec string) string {
	return "--- {apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization, metadata: {name: " +
		name + ", namespace: flux-system}, spec: {" + spec + "}}\n"
}

func app(name, spec string) string {
	return "--- {apiVersion: argoproj.io/v1alpha1, kind: Application, metadata: {name: " + name + "}, spec: {" + spec + "}}\n"
}

func configMap(name, data string) string {
	return "--- {apiVersion: v1, kind: ConfigMap, metadata: {name: " + name + ", namespace: flux-system}, data: {" + data + "}}\n"
}

func gitRepository(name, url string) string {
	return "--- {apiVersion: source.toolkit.fluxcd.io/v1, kind: GitRepository, metadata: {name: " +
		name + ", namespace: flux-system}, spec: {url: '" + url + "'}}\n"
}

const (
	component = "apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\n"
	helm      = "{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: db, namespace: shop}, " +
		"spec: {interval: 1h, chartRef: {kind: OCIRepository, name: db}, valuesFrom: [{kind: ConfigMap, name: db}]}}\n"
	secret = "{apiVersion: v1, kind: Secret, metadata: {name: secret, namespace: flux-system}, stringData: {A: 'ENC[one]'}, sops: {mac: x}}\n"
)

func write(t testing.TB, dir string, tree files) {
	t.Helper()
	for path, text := range tree {
		path = filepath.Join(dir, path)
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		if target, isLink := strings.CutPrefix(text, "-> "); isLink {
			err = errors.Join(err, os.Symlink(target, path))
		} else {
			err = errors.Join(err, os.WriteFile(path, []byte(text), 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// describe lists the policies as FILE:LINE NAMESPACE/NAME [LABEL], the problems, and the notes.
func describe(tree *Tree) string {
	var lines []string
	for _, f := range tree.Files(input.Policy) {
		for o, err := range f.Objects() {
			if err != nil {
				lines = append(lines, err.Error())
			} else if o.Class == input.Policy {
				lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s:%d %s/%s %s",
					f.Name, o.Line, o.Namespace, o.Name, Text(o.Node, "spec", "podSelector", "matchLabels", "v"))))
			}
		}
	}
	return strings.Join(append(lines, tree.Notes...), "\n")
}

type layout struct {
	files   files
	path    string
	options Options
	want    string
}

func checkLayouts(t *testing.T, layouts map[string]layout) {
	t.Helper()
	for name, c := range layouts {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			write(t, ".", c.files)
			tree, err := Find(t.Context(), strings.Fields(filepath.Clean(c.path)), c.options)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(c.want, describe(tree)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

var recursive = Options{Recursive: true}

func TestFolders(t *testing.T) {
	checkLayouts(t, map[string]layout{
		"subfolders stay out": {
			files: files{"a.yaml": np("a"), "._a.yaml": "\x00", "B.YAML": np("b"), "old/c.yml": np("c")},
			want:  "a.yaml:2 /a\nB.YAML: is not read; write its suffix in lower case\nsubfolders are not read: old; name them, or give --recursive",
		},
		"recursive": {
			files: files{"a.yaml": np("a"), "x/y/b.yaml": np("b"), ".git/c.yaml": np("c")}, options: recursive, want: "a.yaml:2 /a\nx/y/b.yaml:2 /b",
		},
		"only subfolders": {files: files{"x/a.yaml": np("a"), "x/y/b.yaml": np("b")}, want: "x/a.yaml:2 /a\nx/y/b.yaml:2 /b"},
		"links": {
			files: files{"x/a.yaml": "-> ../y/a", "x/loop": "-> .", "y/a": np("a")}, path: "x", options: recursive, want: "x/a.yaml:2 /a",
		},
		"lists": {
			files: files{
				"a.json": `{"kind": "NetworkPolicyList", "apiVersion": "networking.k8s.io/v1", "items": [` + "\n" + `{"metadata": {"name": "a"}}]}`,
			},
			want: "a.json:2 /a",
		},
		"settings of other tools in a repository": {
			files: files{
				"Taskfile.yaml": "tasks: {}", "tsconfig.json": "{// x\n", "a/kustomization.yaml": "resources: [a.yaml]", "a/a.yaml": np("a"),
			}, options: recursive, want: "a/a.yaml:2 /a",
		},
		"chart": {
			files: files{"Chart.yaml": "", "templates/a.yaml": ""},
			want:  "Chart.yaml: the folder is a Helm chart; give --helm, or the output of `helm template \".\"`",
		},
		"an encrypted policy, and an encrypted Secret": {
			files: files{"a.yaml": np("a") + "spec: 'ENC[x]'\nsops: {mac: x}", "b.yaml": np("b") + "sops: {mac: 'ENC[x]'}\n--- " + secret},
			want:  "a.yaml:2: is encrypted; decrypt it first, or encrypt only the data of Secrets\nb.yaml:2 /b",
		},
		"a variable without a value": {
			files: files{"a.yaml": npWith("a", "${A}"), "b.yaml": npWith("b", "${B}")}, options: Options{Variables: map[string]string{"B": "x"}},
			want: "a.yaml:9: NetworkPolicy a is undecided: the variable A has no value; give --var A=VALUE\nb.yaml:2 /b x",
		},
		"text that only looks like a variable": {
			files: files{"a.yaml": np("a") + "  annotations: {note: '${A}'}\nspec: {description: '${A}', ingress: [{http: [{path: '/${A}'}]}]}"},
			want:  "a.yaml:2 /a",
		},
		"a named file is only its objects": {
			files: files{"a.yaml": np("a") + "--- " + helm + ks("b", "path: b"), "b/b.yaml": np("b")}, path: "a.yaml", want: "a.yaml:2 /a",
		},
	})
}

func TestKustomize(t *testing.T) {
	const deployment = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: d}}"
	checkLayouts(t, map[string]layout{
		"overlay": {
			files: files{
				"base/kustomization.yaml": "namespace: base\nresources: [a.yaml, d.yaml]",
				"base/a.yaml":             np("a") + "---\n\n" + np("b"), "base/d.yaml": deployment,
				"prod/kustomization.yaml": "namespace: prod\nresources: [../base]\nimages: [{name: x}]\npatches: [{path: p.yaml}]",
				"prod/p.yaml":             deployment, "prod/old.yaml": np("old"),
			},
			want: "base/a.yaml:2 prod/a\nbase/a.yaml:9 prod/b\nnot read, since prod/kustomization.yaml does not list them: prod/old.yaml",
		},
		"patches, a prefix and a component": {
			files: files{
				"kustomization.yaml": "namePrefix: x-\nresources: [a.yaml]\ncomponents: [c]\npatchesStrategicMerge: [p.yaml]",
				"a.yaml":             npWith("a", "1") + "---\n" + npWith("b", "1"), "p.yaml": npWith("a", "merged"),
				"c/kustomization.yaml": component +
					"patches: [{target: {name: b}, patch: '[{op: replace, path: /spec/podSelector/matchLabels/v, value: replaced}]'}]",
			},
			want: "a.yaml:2 /x-a merged\na.yaml:12 /x-b replaced",
		},
		"a cluster-wide policy": {
			files: files{
				"kustomization.yaml": "namespace: shop\nresources: [a.yaml]",
				"a.yaml":             "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: a}}",
			}, want: "a.yaml:1 /a",
		},
		"labels in selectors": {
			files: files{"kustomization.yaml": "commonLabels: {v: 'true'}\nresources: [a.yaml]", "a.yaml": npWith("a", "x")},
			want:  "a.yaml:2 /a true",
		},
		"a built-in transformer, and a replacement": {
			files: files{
				"kustomization.yaml": "resources: [a.yaml]\ntransformers: [t.yaml]\nconfigMapGenerator: [{name: m, envs: [e.env]}]\n" +
					"replacements: [{path: r.yaml}]", "a.yaml": npWith("a", "1") + "---\n" + npWith("b", "1"),
				"t.yaml": "{apiVersion: builtin, kind: PatchTransformer, metadata: {name: t}, path: p.yaml}",
				"p.yaml": npWith("a", "patched"), "e.env": "V=copied",
				"r.yaml": "{source: {kind: ConfigMap, fieldPath: data.V}, " +
					"targets: [{select: {name: b}, fieldPaths: [spec.podSelector.matchLabels.v]}]}",
			},
			want: "a.yaml:2 /a patched\na.yaml:12 /b copied",
		},
		"files as people save them": {
			files: files{
				"kustomization.yaml": "\ufeffresources: [a b.yaml]\r\nsecretGenerator: [{name: s, envs: [ignored.env]}]\r\n",
				"a b.yaml":           "\ufeff" + strings.ReplaceAll(np("&a a")+"  namespace: *a\n", "\n", "\r\n"),
			},
			want: "a b.yaml:2 a/a",
		},
		"a remote base leaves the rest": {
			files: files{
				"kustomization.yaml": "resources:\n- github.com/a/b?ref=v1\n- a.yaml\npatches: [{path: p.yaml}]",
				"a.yaml":             np("a"), "p.yaml": deployment,
			},
			want: "a.yaml:2 /a\nkustomization.yaml:2: \"github.com/a/b?ref=v1\" is not fetched; keep a copy in the repository, and list that",
		},
		"a patch that fits nothing": {
			files: files{"kustomization.yaml": "resources: [a.yaml]\npatches: [{path: p.yaml}]", "a.yaml": np("a"), "p.yaml": np("b")},
			want: "kustomization.yaml: kustomize cannot render it: " +
				"no resource matches strategic merge patch \"NetworkPolicy.v1.networking.k8s.io/b.[noNs]\": " +
				"no matches for Id NetworkPolicy.v1.networking.k8s.io/b.[noNs]; " +
				"failed to find unique target for patch NetworkPolicy.v1.networking.k8s.io/b.[noNs]",
		},
		"a loop": {
			files: files{"kustomization.yaml": "resources: [.]"},
			want:  "kustomization.yaml: includes itself; take the folder out of its own resources",
		},
		"a chart, and its rendered output": {
			files: files{
				"a/kustomization.yaml": "namespace: shop\nhelmCharts:\n- {name: db, repo: x}\n- {name: web, repo: x}", "out/shop/web.yaml": np("web"),
			},
			options: Options{Charts: "out"},
			want: "out/shop/web.yaml:2 shop/web\na/kustomization.yaml:3: \"db\" is a chart that is not rendered; " +
				"give --helm, or write its rendered output to DIR/shop/db.yaml, and give --charts DIR",
		},
		"a patch by itself": {
			files: files{"kustomization.yaml": "patches: [{path: x/p.yaml}]", "x/p.yaml": np("a")}, path: "x",
			want: "x/p.yaml:2 /a\nx/p.yaml: is read as whole objects, but kustomization.yaml uses it as a patch; name the folder .",
		},
		"a pattern of the shell": {
			files: files{"kustomization.yaml": "namespace: shop\nresources: [a.yaml]", "a.yaml": np("a")},
			path:  "a.yaml kustomization.yaml", want: "a.yaml:2 shop/a",
		},
	})
}

func TestFlux(t *testing.T) {
	const fromMap = "postBuild: {substituteFrom: [{kind: ConfigMap, name: vars}]}"
	checkLayouts(t, map[string]layout{
		"a folder with its namespace and a component": {
			files: files{
				"apps/kustomization.yaml": "resources: [a/ks.yaml]", "apps/a/ks.yaml": ks("a",
					"path: ./apps/a/app, targetNamespace: shop, components: [../../../c, ../none], ignoreMissingComponents: true"),
				"apps/a/app/x/a.yaml": np("a"), "c/kustomization.yaml": component + "resources: [c.yaml]", "c/c.yaml": np("c"), ".git/HEAD": "",
			},
			path: "apps", want: "apps/a/app/x/a.yaml:2 shop/a\nc/c.yaml:2 shop/c",
		},
		"a parent gives its children variables, and deploys itself": {
			files: files{
				"cluster/kustomization.yaml": "resources: [sync.yaml, a.yaml]",
				"cluster/a.yaml":             ks("a", "path: a") + configMap("vars", "A: one"), "a/a.yaml": npWith("a", "${A}-${B:=two}"),
				"cluster/sync.yaml": ks("sync",
					`path: cluster, patches: [{target: {name: a}, patch: "{kind: Kustomization, metadata: {name: a}, spec: {`+fromMap+`}}"}]`),
			},
			options: recursive, want: "a/a.yaml:2 /a one-two",
		},
		"each cluster has its own values": {
			files: files{
				"clusters/a/ks.yaml":     ks("app", "path: app, "+fromMap),
				"clusters/a/vars/m.yaml": configMap("vars", "A: one"), "app/a.yaml": npWith("a", "${A}"),
				"clusters/b/ks.yaml": ks("app", "path: app, "+fromMap), "clusters/b/vars/m.yaml": configMap("vars", "A: two"),
			},
			want: "app/a.yaml:2 /a one\napp/a.yaml:2 /a two",
		},
		"the order of values": {
			files: files{
				"ks.yaml": ks("a", "path: a, postBuild: {substitute: {B: own}, substituteFrom: [{kind: ConfigMap, name: vars}, "+
					"{kind: Secret, name: secret}]}") + configMap("vars", "A: map, B: map, C: map") + "--- " + secret,
				"a/a.yaml": npWith("a", "${A}"), "a/b.yaml": npWith("b", "${B}-${C}-${D}-$${E}"), "a/c.yaml": npWith("c", "${C^^}"),
			},
			options: Options{Variables: map[string]string{"C": "flag", "D": "flag"}},
			want: "a/a.yaml:9: NetworkPolicy a is undecided: the variable A has no value; give --var A=VALUE\n" +
				"a/b.yaml:2 /b own-map-flag-${E}\na/c.yaml:2 /c MAP",
		},
		"without any value, Flux replaces nothing": {
			files: files{"ks.yaml": ks("a", "path: a, postBuild: {}"), "a/a.yaml": npWith("a", "${A:=x}")},
			want:  "a/a.yaml:9: NetworkPolicy a is undecided: the variable A has no value; give --var A=VALUE",
		},
		"a default needs all sources": {
			files: files{"ks.yaml": ks("a", "path: a, "+fromMap), "a/a.yaml": npWith("a", "${A:=x}")},
			want:  "a/a.yaml:9: NetworkPolicy a is undecided: the variable A has no value; give --var A=VALUE",
		},
		"a path with a variable, in an artifact of a subfolder": {
			files: files{
				"k8s/ks.yaml":      ks("a", "path: sets, postBuild: {substitute: {ENV: prod}}"),
				"k8s/sets/ks.yaml": ks("b", "path: '${ENV}', targetNamespace: shop"), "k8s/prod/a.yaml": np("a"), ".git/HEAD": "",
			},
			want: "k8s/prod/a.yaml:2 shop/a",
		},
		"another repository with the same path": {
			files: files{
				"ks.yaml": gitRepository("flux-system", "ssh://git@example.test/me/ops") + gitRepository("other",
					"https://example.test/you/tool") + ks("a", "path: deploy, targetNamespace: shop, sourceRef: {kind: GitRepository, name: other}"),
				"deploy/a.yaml": np("a"),
			},
			options: recursive,

			want: "ks.yaml:3: Kustomization flux-system/a: \"deploy\" is in another repository; read that repository by itself\ndeploy/a.yaml:2 /a",
		},
		"ignored files": {
			files: files{
				"ks.yaml": ks("a", "path: a"), ".sourceignore": "old/\n*.draft.yaml\n", "a/a.yaml": np("a"),
				"a/old/b.yaml": np("b"), "a/c.draft.yaml": np("c"), "a/.sops.yaml": "creation_rules: []", "a/.x/d.yaml": np("d"),
			},
			options: recursive, want: "a/.x/d.yaml:2 /d\na/a.yaml:2 /a",
		},
		"a deeper .sourceignore takes a file back in": {
			files: files{
				"ks.yaml": ks("a", "path: a"), ".sourceignore": "# drafts\r\n*.draft.yaml\r\n", "a/.sourceignore": "!b.draft.yaml\n",
				"a/b.draft.yaml": np("b"), "a/c.draft.yaml": np("c"),
			},
			options: recursive, want: "a/b.draft.yaml:2 /b",
		},
		"a release, and one with its output": {
			files:   files{"a/a.yaml": helm + "--- " + strings.ReplaceAll(helm, "db", "web"), "out/web.yaml": np("web")},
			options: Options{Charts: "out"},
			want: "a/a.yaml:1: HelmRelease shop/db: its chart is not rendered; " +
				"give --helm, or write its rendered output to DIR/shop/db.yaml, and give --charts DIR\nout/web.yaml:2 shop/web",
		},
	})
}

func TestArgo(t *testing.T) {
	checkLayouts(t, map[string]layout{
		"a folder": {
			files: files{
				"app.yaml":  app("a", "source: {path: a, directory: {recurse: true, exclude: '{old/*,c.yaml}'}}, destination: {namespace: shop}"),
				"a/x/a.yml": np("a"), "a/b.yaml": np("b") + "  namespace: own", "a/c.yaml": np("c"), "a/old/d.yaml": np("d"),
			},
			options: recursive, want: "a/b.yaml:2 own/b\na/x/a.yml:2 shop/a",
		},
		"no subfolders without recurse": {
			files:   files{"app.yaml": app("a", "source: {path: a}"), "a/a.yaml": np("a"), "a/x/b.yaml": np("b")},
			options: recursive, want: "a/a.yaml:2 /a",
		},
		"a kustomization with overrides, by an app of apps": {
			files: files{
				"root.yaml": app("root", "source: {path: apps}"),
				"apps/a.yaml": app("a",
					"sources: [{path: a, kustomize: {namePrefix: x-, commonLabels: {v: argo}}}], destination: {namespace: shop}"),
				"a/kustomization.yaml": "resources: [a.yaml]", "a/a.yaml": npWith("a", "x"),
			},
			want: "a/a.yaml:2 shop/x-a argo",
		},
		"an ApplicationSet": {
			files: files{
				"set.yaml": `{apiVersion: argoproj.io/v1alpha1, kind: ApplicationSet, metadata: {name: s}, spec: {
  generators: [{git: {directories: [{path: apps/*}, {path: apps/b, exclude: true}]}},
  {list: {elements: [{path: {path: apps/b, basename: listed}}]}}],
  template: {metadata: {name: '{{.path.basename}}'},
  spec: {source: {path: '{{ .path.path }}'}, destination: {namespace: '{{.path.basename}}'}}}}}`,
				"apps/a/a.yaml": np("a"), "apps/b/b.yaml": np("b"),
			},
			want: "apps/a/a.yaml:2 a/a\napps/b/b.yaml:2 listed/b",
		},
		"a matrix of clusters and files": {
			files: files{
				"set.yaml": `{apiVersion: argoproj.io/v1alpha1, kind: ApplicationSet, metadata: {name: s}, spec: {
  generators: [{matrix: {generators: [{clusters: {}}, {git: {files: [{path: 'teams/**/config.json'}]}}]}}],
  template: {metadata: {name: '{{name}}-{{team.name}}'},
  spec: {source: {path: a}, destination: {server: '{{server}}', namespace: '{{team.name}}'}}}}}`,
				"teams/x/config.json": `{"team": {"name": "shop"}}`,
				"a/a.yaml":            np("a") + "---\n" + np("b") + "  annotations: {argocd.argoproj.io/hook: Skip}",
			},
			options: recursive, want: "a/a.yaml:2 shop/a",
		},
		"the Applications of a set that is not read": {
			files: files{
				"set.yaml":   `{apiVersion: argoproj.io/v1alpha1, kind: ApplicationSet, metadata: {name: s}, spec: {generators: [{pullRequest: {}}]}}`,
				"out/s.yaml": app("a", "source: {path: a}, destination: {namespace: shop}"), "a/a.yaml": np("a"), ".git/HEAD": "",
			},
			options: Options{Charts: "out"}, want: "a/a.yaml:2 shop/a",
		},
		"a chart": {
			files: files{"app.yaml": app("db", "source: {chart: db}, destination: {namespace: shop}")},
			want: "app.yaml:1: Application db: its chart is not rendered; " +
				"give --helm, or write its rendered output to DIR/shop/db.yaml, and give --charts DIR",
		},
	})
}

// The digest of a gap changes with all that may change its content, and with nothing else.
func TestDigests(t *testing.T) {
	source := "{apiVersion: source.toolkit.fluxcd.io/v1, kind: OCIRepository, metadata: {name: db}, spec: {interval: 1h, ref: {tag: v1}}}\n"
	base := files{
		".git/HEAD": "",
		"ks.yaml": ks("a", "path: a, postBuild: {substitute: {FAR: here}, substituteFrom: [{kind: Secret, name: secret}]}") +
			app("b", "sources: [{path: b, helm: {valueFiles: [$values/v/b.yaml]}}]") + "--- " + secret,
		"a/kustomization.yaml": "resources: [release.yaml, source.yaml, a.yaml, 'https://example.test/v1.yaml']\n" +
			"components: [../c]\nconfigMapGenerator: [{name: db, files: [values.yaml], options: {disableNameSuffixHash: true}}]",
		"a/release.yaml": strings.Replace(helm, "interval", "values: {a: '${A}'}, interval", 1),
		"a/source.yaml":  source, "a/values.yaml": "one: 1", "a/a.yaml": npWith("a", "one"),
		"c/kustomization.yaml": component + "patches: [{target: {name: far}, patch: '[{op: remove, path: /one}]'}]",
		"b/Chart.yaml":         "name: b", "b/templates/_a.tpl": "one", "b/README.md": "one",
		"v/b.yaml": "one: 1", "x/a.yaml.j2": "kind: NetworkPolicy one", "x/b.j2": "one",
	}
	digests := func(tree files) []string {
		dir := t.TempDir()
		write(t, dir, tree)
		found, err := Find(t.Context(), []string{dir}, Options{Recursive: true, Aside: true})
		if err != nil {
			t.Fatal(err)
		}
		var all []string
		for _, p := range found.Parts {
			if p.Gap != None {
				all = append(all, p.Digest)
			}
		}
		return slices.Sorted(slices.Values(all))
	}
	before := digests(base)
	for _, c := range []struct {
		path, from, to string
		changes        bool
	}{
		{"a/source.yaml", "v1}", "v2}", true}, {"a/values.yaml", "one", "two", true},
		{"ks.yaml", "ENC[one]", "ENC[two]", true}, {"a/kustomization.yaml", "v1.yaml", "v2.yaml", true},
		{"a/kustomization.yaml", "components", "namespace: x\ncomponents", true},
		{"c/kustomization.yaml", "one", "two", true}, {"b/templates/_a.tpl", "one", "two", true},
		{"v/b.yaml", "one", "two", true}, {"ks.yaml", "here", "there", true}, {"x/a.yaml.j2", "one", "two", true},
		{"a/source.yaml", "1h", "2h", false}, {"a/release.yaml", "1h", "2h", false},
		{"a/a.yaml", "one", "two", false}, {"b/README.md", "one", "two", false}, {"x/b.j2", "one", "two", false},
		{"a/kustomization.yaml", "release.yaml, source.yaml", "source.yaml, release.yaml", false},
	} {
		tree := files{}
		for path, text := range base {
			tree[path] = text
		}
		tree[c.path] = strings.Replace(base[c.path], c.from, c.to, 1)
		if tree[c.path] == base[c.path] {
			t.Fatalf("%s lacks %s", c.path, c.from)
		}
		if changes := !slices.Equal(before, digests(tree)); changes != c.changes {
			t.Errorf("%s with %q: a gap changes: %t", c.path, c.to, changes)
		}
	}
}

// No field of a kustomization makes it fetch, run or read anything outside of the repository.
func TestSandbox(t *testing.T) {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	go func() {
		for c, err := server.Accept(); err == nil; c, err = server.Accept() {
			t.Error("kustomize has connected")
			c.Close()
		}
	}()
	dir := t.TempDir()
	write(t, dir, files{
		"outside/a.yaml": np("outside"), "outside/kustomization.yaml": "resources: [a.yaml]", "repo/.git/HEAD": "", "repo/a.yaml": np("a"),
		"repo/link.yaml": "-> ../outside/a.yaml", "repo/link": "-> ../outside", "repo/plugin": "#!/bin/sh\ntouch " + dir + "/ran\n",
	})
	if err := os.Chmod(dir+"/repo/plugin", 0o700); err != nil {
		t.Fatal(err)
	}
	url := "http://" + server.Addr().String()
	for _, name := range []string{
		url + "/a.yaml", url + "/a/b.git//c", "file://" + dir + "/outside",
		dir + "/outside/a.yaml", "../outside/a.yaml", "../outside", "link.yaml", "link",
	} {
		for _, field := range []string{
			"bases: ['%s']", "components: ['%s']", "crds: ['%s']", "configurations: ['%s']", "generators: ['%s']",
			"transformers: ['%s']", "patchesStrategicMerge: ['%s']", "openapi: {path: '%s'}",
			"patches: [{path: '%s'}]", "patchesJson6902: [{path: '%s', target: {name: a}}]",
			"replacements: [{path: '%s'}]", "helmCharts: [{name: a, valuesFile: '%s'}]",
			`transformers: ["{apiVersion: builtin, kind: PatchTransformer, metadata: {name: a}, PATH: '%s'}"]`,
			`transformers: ["{apiVersion: builtin, kind: PatchStrategicMergeTransformer, metadata: {name: a}, paths: ['%s']}"]`,
			`transformers: ["{apiVersion: builtin, kind: ReplacementTransformer, metadata: {name: a}, replacements: [{path: '%s'}]}"]`,
			`generators: ["{apiVersion: builtin, kind: ConfigMapGenerator, metadata: {name: a}, files: ['%s']}"]`,
			`generators: ["{apiVersion: a/v1, kind: A, ` +
				`metadata: {name: '%s', annotations: {config.kubernetes.io/function: 'exec: {path: ./plugin}'}}}"]`,
			"validators: ['%s']", "configMapGenerator: [{name: a, files: ['k=%s']}]", "secretGenerator: [{name: a, envs: ['%s']}]",
		} {
			text := "resources: [a.yaml]\n" + fmt.Sprintf(field, name)
			write(t, dir, files{"repo/kustomization.yaml": text})
			tree, err := Find(t.Context(), []string{dir + "/repo"}, Options{})
			if err != nil {
				t.Fatal(err)
			}
			changesNoPolicy := strings.HasPrefix(field, "validators") || strings.Contains(field, "Generator: ")
			if hasGap := slices.ContainsFunc(tree.Parts, func(p Part) bool { return p.Gap != None }); !hasGap && !changesNoPolicy {
				t.Errorf("%s: is passed over in silence", text)
			}
			if slices.ContainsFunc(tree.Parts, func(p Part) bool { return strings.Contains(string(p.Text), "outside") }) {
				t.Errorf("%s: has read outside", text)
			}
		}
	}
	if isFile(dir + "/ran") {
		t.Error("a plugin has run")
	}
}

func policies(n int) string {
	var b strings.Builder
	for i := range n {
		b.WriteString("---\n" + np(fmt.Sprint("p", i)))
	}
	return b.String()
}

func TestLimits(t *testing.T) {
	nested := func(levels, copies int) files {
		tree := files{
			"kustomization.yaml": "resources: [d1]", ".git/HEAD": "",
			fmt.Sprintf("d%d/kustomization.yaml", levels): "resources: [a.yaml]", fmt.Sprintf("d%d/a.yaml", levels): np("a"),
		}
		for i := 1; i < levels; i++ {
			tree[fmt.Sprintf("d%d/kustomization.yaml", i)] = "resources: [" + strings.Repeat(fmt.Sprintf("../d%d,", i+1), copies) + "]"
		}
		return tree
	}
	aliases := "a0: &a0 [x, x]\n"
	for i := 1; i < 30; i++ {
		aliases += fmt.Sprintf("a%d: &a%d [*a%d, *a%d]\n", i, i, i-1, i-1)
	}
	for name, c := range map[string]struct {
		files files
		want  string
	}{
		"levels at the limit":   {nested(maxNesting, 1), "a.yaml:2 /a"},
		"levels past it":        {nested(maxNesting+1, 1), "over the limit of 64 levels"},
		"bases that double":     {nested(40, 2), "more than the limit of 512 MiB"},
		"aliases in a resource": {files{"kustomization.yaml": "resources: [a.yaml]", "a.yaml": aliases}, "aliases repeat over"},
		"aliases in a patch": {
			files{"kustomization.yaml": "patches: [{patch: " + fmt.Sprintf("%q", aliases) + "}]"}, "aliases repeat over",
		},
		"objects by themselves": {
			files{"kustomization.yaml": "namespace: a\nresources: [a.yaml]", "a.yaml": policies(maxObjects + 1)}, fmt.Sprint("a/p", maxObjects),
		},
		"objects that a name ties": {
			files{"kustomization.yaml": "namePrefix: a\nresources: [a.yaml]", "a.yaml": policies(maxObjects + 1)}, "over the limit of 2048 objects",
		},
		"an object twice": {
			files{"kustomization.yaml": "resources: [a.yaml, b.yaml]", "a.yaml": policies(300), "b.yaml": np("p7")}, "already registered id",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			write(t, dir, c.files)
			tree, err := Find(t.Context(), []string{dir}, Options{})
			got := fmt.Sprint(err)
			if err == nil {
				got = describe(tree)
			}
			if !strings.Contains(got, c.want) {
				t.Errorf("got %.500s, want %s", got, c.want)
			}
		})
	}
}

// A kustomization, which may include itself, gives only the files that it names, and each problem names its file.
func FuzzKustomization(f *testing.F) {
	f.Add("namespace: shop\nresources: [listed.yaml, base, .]\nimages: [{name: a}]\n")
	f.Add("bases: [base]\npatches: [{path: patch.yaml, target: {kind: Deployment}}, {patch: 'kind: Service'}]\nnamePrefix: a\n")
	dir, service := f.TempDir(), "apiVersion: v1\nkind: Service\nmetadata: {name: a}\n"
	write(f, dir, files{
		".git/HEAD": "", "listed.yaml": service, "unlisted.yaml": service, "patch.yaml": service,
		"base/service.yaml": service, "base/kustomization.yaml": "resources: [service.yaml]",
	})
	f.Fuzz(func(t *testing.T, text string) {
		if strings.ContainsAny(text, "\\\x00") { // hide no name in escapes
			return
		}
		write(t, dir, files{"kustomization.yaml": text})
		tree, err := Find(t.Context(), []string{dir}, Options{})
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range tree.Parts {
			if p.Err != nil && !strings.Contains(p.Err.Error(), dir) {
				t.Errorf("the error names no file: %v", p.Err)
			}
			if filepath.Base(p.Name) == "unlisted.yaml" && !strings.Contains(text, "unlisted.yaml") {
				t.Errorf("%s was read", p.Name)
			}
		}
	})
}

// BenchmarkFind reads the same policies as plain files, which is the limit, and through kustomize.
func BenchmarkFind(b *testing.B) {
	for _, n := range []int{1000, 8000} {
		for _, rendered := range []bool{false, true} {
			b.Run(fmt.Sprintf("policies=%d/kustomize=%t", n, rendered), func(b *testing.B) {
				dir := b.TempDir()
				if write(b, dir, files{"a.yaml": policies(n)}); rendered {
					write(b, dir, files{"kustomization.yaml": "namespace: a\nresources: [a.yaml]"})
				}
				for b.Loop() {
					runs.Clear()
					tree, err := Find(b.Context(), []string{dir}, Options{})
					if err != nil || strings.Count(describe(tree), "\n") != n-1 {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
