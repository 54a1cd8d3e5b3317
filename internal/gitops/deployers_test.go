package gitops

import (
	"strings"
	"testing"
)

func TestHelmAsTheDeployerRunsIt(t *testing.T) {
	chart := func(template string, more files) files {
		more["x/Chart.yaml"] = "{apiVersion: v2, name: x, version: 1.0.0}"
		more["x/templates/a.yaml"] = template
		more[".git/HEAD"] = ""
		return more
	}
	flux := func(spec string) string {
		return helmRelease("chart: {spec: {chart: x, sourceRef: {kind: GitRepository, name: flux-system}}}, " + spec)
	}
	argo := func(options string) string {
		return app("db", "destination: {namespace: shop}, source: {path: x, "+options+"}")
	}
	hook := npWith("a", "chart") + "---\n" + np("hook") + "  annotations: {helm.sh/hook: pre-install}\nspec: {podSelector: {}}\n"
	const patch = "postRenderers: [{kustomize: {patches: [{target: {kind: NetworkPolicy}, " +
		"patch: '[{op: add, path: /spec/podSelector, value: {matchLabels: {v: patched}}}]'}]}}]"
	checkHelm(t, map[string]helmCase{
		"parameters of Argo CD": {
			chart(npWith("a", "{{ .Values.a }}_{{ typeOf .Values.b }}_{{ .Values.c }}_{{ .Values.d }}"), files{
				"x/d.txt": "file",
				"a.yaml": argo("helm: {fileParameters: [{name: d, path: d.txt}], parameters: [{name: a, value: '12345678'}, " +
					"{name: b, value: '1', forceString: true}, {name: c, value: $ARGOCD_APP_NAMESPACE}]}"),
			}),
			"shop/a 12345678_string_shop_file",
		},
		"Argo CD prefers a kustomization": {
			files{
				".git/HEAD": "", "a.yaml": argo(""), "x/Chart.yaml": "name: x", "x/b.yaml": np("b"),
				"x/kustomization.yaml": "resources: [b.yaml]\nconfigMapGenerator: [{name: m, files: [Chart.yaml]}]",
			},
			"shop/b",
		},
		"a hook of Argo CD hides that of Helm": {
			chart(np("a")+"  annotations: {helm.sh/hook: test, argocd.argoproj.io/hook: Sync}\n", files{"a.yaml": argo("")}), "shop/a",
		},
		"a targetPath before a file, and within the own values": {
			chart(npWith("a", "{{ .Values.a }}_{{ .Values.b.c }}"), files{
				"a.yaml": configMap("m", "k: path, values.yaml: 'a: file'") + flux("values: {b: {c: own}}, valuesFrom: ["+
					"{kind: ConfigMap, name: m, valuesKey: k, targetPath: b.c}, {kind: ConfigMap, name: m, valuesKey: k, targetPath: a}, "+
					"{kind: ConfigMap, name: m}]"),
			}),
			"flux-system/a file_path",
		},
		"a hook that is deleted": {
			chart(np("a")+"  annotations: {helm.sh/hook: pre-upgrade, helm.sh/hook-delete-policy: hook-succeeded}\n", files{"a.yaml": flux("")}), "",
		},
		"a patch for a hook": {chart(hook, files{"a.yaml": flux(patch)}), "!postRenderStrategy is not set"},
		"no patch for hooks": {
			chart(hook, files{"a.yaml": flux("postRenderStrategy: nohooks, " + patch)}), "flux-system/a patched; flux-system/hook",
		},
		"templates that Flux lacks": {
			chart(np("a"), files{
				"a.yaml": flux(""), ".sourceignore": "b.yaml", "x/templates/b.yaml": np("b"),
				"x/templates/c.yaml": "-> ../c.txt", "x/c.txt": np("c"), "x/templates/d.md": np("d"),
			}),
			"flux-system/a; flux-system/d",
		},
	})
}

func TestWhatFluxTakesOfASource(t *testing.T) {
	with := func(spec string, more files) files {
		more["ks.yaml"] = ks("a", "path: a, "+spec)
		return more
	}
	checkLayouts(t, map[string]layout{
		"a file below an ignored folder": {
			files:   with("", files{".sourceignore": "sub/\n!a/sub/x.yaml\n", "a/sub/x.yaml": np("x"), "a/sub/y.yaml": np("y")}),
			options: recursive, want: "a/sub/x.yaml:2 /x",
		},
		"an ignored kustomization": {
			files: with("", files{
				".sourceignore": "kustomization.yaml", "a/kustomization.yaml": "resources: []", "a/x.yaml": np("x"),
				"a/sub/kustomization.yaml": "resources: []", "a/sub/y.yaml": np("y"),
			}),
			options: recursive, want: "a/sub/y.yaml:2 /y\na/x.yaml:2 /x",
		},
		"a link": {files: with("", files{"a/x.yaml": "-> x.txt", "a/x.txt": np("x"), "a/y.yaml": np("y")}), want: "a/y.yaml:2 /y"},
	})
	for want, tree := range map[string]files{
		"is left out of the source": with("", files{
			".sourceignore": "x.yaml", "a/kustomization.yaml": "resources: [x.yaml]", "a/x.yaml": np("x"),
		}),
		".sourceignore":    with("", files{".sourceignore": "\xff\xfea", "a/x.yaml": np("x")}),
		"an invalid patch": with("patchesJson6902: [{target: {kind: A}}]", files{"a/x.yaml": np("x")}),
		`includes the repository "o"`: with("sourceRef: {kind: GitRepository, name: s}", files{
			"a/x.yaml": np("x"), "s.yaml": source("GitRepository", "include: [{repository: {name: o}, toPath: a/o}]"),
		}),
		"one of its generators": {
			"p.json": "{", "set.yaml": object("argoproj.io/v1alpha1", "ApplicationSet", "s",
				"spec: {generators: [{git: {files: [{path: p.json}]}}], template: {metadata: {name: a}, spec: {}}}"),
		},
	} {
		if got := describe(find(t, tree)); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func find(t *testing.T, tree files) *Tree {
	t.Helper()
	dir := t.TempDir()
	write(t, dir, tree)
	found, err := Find(t.Context(), []string{dir}, Options{Recursive: true})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func TestSuspend(t *testing.T) {
	const on = "suspend: true"
	flux := func(own, ofSource, label string) files {
		return files{
			"ks.yaml":  ks("a", "path: a, sourceRef: {kind: GitRepository, name: s}, "+own) + source("GitRepository", ofSource),
			"a/a.yaml": npWith("a", label),
		}
	}
	commented := flux(on, "", "one")
	commented["a/b.yaml"] = configMap("m", "a: b")
	release := func(spec string) files { return files{"a.yaml": helmRelease(spec), "b.yaml": np("a")} }
	skipped := func(label string) files {
		application := app("a, annotations: {argocd.argoproj.io/skip-reconcile: 'true'}", "source: {path: a}")
		return files{"app.yaml": application, "a/a.yaml": npWith("a", label)}
	}
	for name, c := range map[string]struct {
		before, after files
		want          string
	}{
		"a change":                   {flux("", "", "one"), flux("", "", "two"), ""},
		"a change while suspended":   {flux(on, "", "one"), flux(on, "", "two"), "the change is not deployed"},
		"a suspended source":         {flux("", on, "one"), flux("", on, "two"), "the change is not deployed"},
		"suspended with the change":  {flux("", "", "one"), flux(on, "", "two"), "the change is not deployed"},
		"only suspended":             {flux("", "", "one"), flux(on, "", "one"), ""},
		"a change without an effect": {flux(on, "", "one"), commented, ""},
		"resumed":                    {flux(on, "", "one"), flux("", "", "one"), "earlier changes"},
		"a resumed source":           {flux("", on, "one"), flux("", "", "one"), "earlier changes"},
		"a resumed release":          {release(on), release(""), "HelmRelease flux-system/db: it is no longer suspended"},
		"a removed release":          {release(on), files{"a.yaml": np("a")}, "may stay in the cluster"},
		"an added release":           {files{"a.yaml": np("a")}, release(on), "the change is not deployed"},
		"Argo CD":                    {skipped("one"), skipped("two"), "the change is not deployed"},
	} {
		got := ""
		for _, gap := range HeldBack(find(t, c.before), find(t, c.after)) {
			got += gap.Err.Error()
		}
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestArgoPrunesOnlyIfItIsAsked(t *testing.T) {
	for policy, want := range map[string]bool{"": false, "automated: {}": true, "automated: {prune: true}": false} {
		tree := find(t, files{"app.yaml": app("a", "source: {path: a}, syncPolicy: {"+policy+"}"), "a/a.yaml": np("a")})
		if got := tree.Parts[len(tree.Parts)-1]; got.Kept != want || got.Paths[0] != "a/a.yaml" {
			t.Errorf("%q: %s is kept: %t", policy, got.Name, got.Kept)
		}
	}
}
