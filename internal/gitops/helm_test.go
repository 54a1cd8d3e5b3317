package gitops

import (
	"encoding/base64"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/gitops/charts"
	"github.com/varve-net/varve/internal/testkit/testchart"
)

// appChart has a policy whose label shows the chart's version, the release's namespace and the values a, b and c.
func appChart(prefix string) files {
	hook := func(name string) string { return "---\n" + np(name) + "  annotations: {helm.sh/hook: " + name + "}\n" }
	return files{
		prefix + "values.yaml": "{a: a, b: b, c: c}",
		prefix + "other.yaml":  "{a: other}",
		prefix + "templates/a.yaml": npWith("{{ .Release.Name }}",
			"{{ .Chart.Version | trunc 5 }}_{{ .Release.Namespace }}_{{ .Values.a }}_{{ .Values.b }}_{{ .Values.c }}"),
		prefix + "templates/hooks.yaml": "{{ if .Values.hooks }}\n" + hook("pre-install") +
			hook("pre-delete") + hook("test") + "{{ end }}{{ tpl (.Values.more | default \"\") . }}",
	}
}

func localChart(dir, fields string, more files) files {
	tree := appChart(dir + "/")
	tree[dir+"/Chart.yaml"] = "{apiVersion: v2, name: local, version: 0.1.0, " + fields + "}"
	tree[".git/HEAD"] = ""
	maps.Copy(tree, more)
	return tree
}

func object(apiVersion, kind, name, fields string) string {
	return fmt.Sprintf("--- {apiVersion: %s, kind: %s, metadata: {name: %s, namespace: flux-system}, %s}\n", apiVersion, kind, name, fields)
}

func helmRelease(spec string) string {
	return object("helm.toolkit.fluxcd.io/v2", "HelmRelease", "db", "spec: {"+spec+"}")
}

func source(kind, spec string) string {
	return object("source.toolkit.fluxcd.io/v1", kind, "s", "spec: {"+spec+"}")
}

type helmCase struct {
	files files
	// want has the policies as NAMESPACE/NAME LABEL. For a problem, it has "!" and a part of the message.
	want string
}

func serveApp(t *testing.T) *testchart.Server {
	server := testchart.Serve(t)
	server.Add(t, "app", "1.0.0", appChart(""))
	server.Add(t, "app", "1.1.0", appChart(""))
	server.Add(t, "app", "2.0.0", files{"templates/a.yaml": `{{ fail "it needs a password" }}`})
	return server
}

func checkHelm(t *testing.T, cases map[string]helmCase) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	h, err := charts.New()
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir() + "/repo"
			write(t, dir, c.files)
			before := filesBelow(dir)
			tree, err := Find(t.Context(), []string{dir}, Options{Helm: h, Recursive: true, Charts: dir + "/out"})
			if err != nil {
				t.Fatal(err)
			}
			got := describe(tree)
			var policies []string
			for line := range strings.Lines(got) {
				_, policy, _ := strings.Cut(line[strings.LastIndex(line, ":")+1:], " ")
				policies = append(policies, strings.TrimSpace(policy))
			}
			problem, fails := strings.CutPrefix(c.want, "!")
			asWanted := strings.Join(policies, "; ") == c.want
			if fails {
				asWanted = len(policies) == 1 && strings.Contains(got, problem)
			}
			if !asWanted {
				t.Errorf("got\n%s\nwant %s", got, c.want)
			}
			if after := filesBelow(dir); len(after) != len(before) {
				t.Errorf("the tree has changed: %v", after)
			}
		})
	}
}

func TestHelmForFlux(t *testing.T) {
	server := serveApp(t)
	repository := source("HelmRepository", "url: '"+server.URL+"'")
	version := func(version, more string) string {
		return "chart: {spec: {chart: app, version: '" + version + "', sourceRef: {kind: HelmRepository, name: s}, " + more + "}}, "
	}
	chart := version("1.0.0", "")
	with := func(spec string, more ...string) files {
		return files{"a.yaml": repository + helmRelease(spec) + strings.Join(more, "")}
	}
	substituted := func(values string) files {
		return files{
			"ks.yaml": ks("a", "path: a, postBuild: {substitute: {A: one}}"),
			"a/a.yaml": repository + helmRelease(chart+"valuesFrom: [{kind: ConfigMap, name: m}], values: "+values) +
				configMap("m", "values.yaml: 'b: ${A}'"),
		}
	}
	checkHelm(t, map[string]helmCase{
		"a target namespace": {with(chart + "targetNamespace: shop, values: {a: own}"), "shop/shop-db 1.0.0_shop_own_b_c"},
		"a range in a registry": {
			files{
				"a.yaml": source("HelmRepository", "type: oci, insecure: true, url: '"+server.OCI+"'") +
					helmRelease(version("1.x", "")+"releaseName: x"),
			},
			"flux-system/x 1.1.0_flux-system_a_b_c",
		},
		"an OCIRepository": {
			files{
				"a.yaml": source("OCIRepository", "insecure: true, ref: {tag: 1.0.0}, url: '"+server.OCI+"/app'") +
					helmRelease("chartRef: {kind: OCIRepository, name: s}"),
			},
			"flux-system/db 1.0.0_flux-system_a_b_c",
		},
		"a HelmChart, whose valuesFiles replace the defaults": {
			with("chartRef: {kind: HelmChart, name: s}",
				source("HelmChart", "chart: app, version: 1.0.0, valuesFiles: [other.yaml], sourceRef: {kind: HelmRepository, name: s}")),
			"flux-system/db 1.0.0_flux-system_other__",
		},
		"a chart of this repository is not also read by itself": {
			localChart("charts/x", "", files{
				"a.yaml": helmRelease("chart: {spec: {chart: ./charts/x, " +
					"valuesFiles: [charts/x/values.yaml, charts/x/other.yaml], sourceRef: {kind: GitRepository, name: flux-system}}}"),
			}),
			"flux-system/db 0.1.0_flux-system_other_b_c",
		},
		"the order of values": {
			with(chart+"values: {b: own}, valuesFrom: [{kind: Secret, name: m, valuesKey: k, targetPath: c}, "+
				"{kind: ConfigMap, name: m}, {kind: ConfigMap, name: none, optional: true}]",
				configMap("m", "values.yaml: '{a: map, b: map}'"), object("v1", "Secret", "m", "data: {k: cGF0aA==}")),
			"flux-system/db 1.0.0_flux-system_map_own_path",
		},
		"a patch, and generated values": {
			files{
				"kustomization.yaml": "resources: [a.yaml]\n" +
					"configMapGenerator: [{name: m, namespace: flux-system, files: [values.yaml], options: {disableNameSuffixHash: true}}]\n" +
					"patches: [{target: {kind: HelmRelease}, patch: '[{op: add, path: /spec/values, value: {a: patch}}]'}]",
				"a.yaml": repository + helmRelease(chart+"valuesFrom: [{kind: ConfigMap, name: m}]"), "values.yaml": "b: file",
			},
			"flux-system/db 1.0.0_flux-system_patch_file_c",
		},
		"variables":                  {substituted("{a: '${A}'}"), "flux-system/db 1.0.0_flux-system_one_one_c"},
		"a variable without a value": {substituted("{http: '${B}'}"), "!the variable B has no value; give --var B=VALUE"},
		"hooks":                      {with(chart + "values: {hooks: true}"), "flux-system/db 1.0.0_flux-system_a_b_c; flux-system/pre-install"},
		"postRenderers": {
			with(chart + "postRenderers: [{kustomize: {patches: [{target: {name: db}, patch: " +
				"'[{op: replace, path: /spec/podSelector/matchLabels/v, value: patched}]'}]}}]"),
			"flux-system/db patched",
		},
		"another post-renderer": {with(chart + "postRenderers: [{exec: ./x}]"), "!postRenderers has more than"},
		"an encrypted Secret": {
			with(chart+"valuesFrom: [{kind: Secret, name: secret, valuesKey: A, targetPath: a}]", "--- "+secret), "!some are encrypted",
		},
		"an optional Secret": {with(chart + "valuesFrom: [{kind: Secret, name: none, optional: true}]"), `!lacks the Secret "none"`},
		"two ConfigMaps": {
			with(chart+"valuesFrom: [{kind: ConfigMap, name: m}]", configMap("m", "values.yaml: 'a: 1'"), configMap("m", "values.yaml: 'a: 2'")),
			"!that differ",
		},
		"no source": {files{"a.yaml": helmRelease(chart)}, `!lacks the HelmRepository "s"`},
		"a chart that fails": {
			with(version("2.0.0", "")),
			"!a.yaml:2: HelmRelease flux-system/db: its chart is not rendered: " +
				"helm template: execution error at (app/templates/a.yaml:1:3): it needs a password",
		},
		"no such version":   {with(version("3.0.0", "")), `!helm pull: chart "app" version "3.0.0" not found`},
		"given output wins": {files{"a.yaml": repository + helmRelease(chart), "out/db.yaml": np("given")}, "flux-system/given"},
		"a release that makes a Kustomization": {
			with(version("1.0.0", "") + fmt.Sprintf("values: {more: %q}, ", "\n"+strings.Replace(ks("k", "path: k"), "--- ", "---\n", 1)) +
				"postRenderers: [{kustomize: {patches: [{patch: '{apiVersion: " +
				"networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: db}, $patch: delete}'}]}}]"),
			"!a release makes it, so it is not followed",
		},
	})
}

func TestHelmForArgo(t *testing.T) {
	server := serveApp(t)
	remote := func(options string) string {
		return "{repoURL: '" + server.URL + "', chart: app, targetRevision: 1.0.0, helm: {" + options + "}}"
	}
	application := func(sources string) string {
		return app("db", "destination: {namespace: shop}, sources: ["+sources+"]")
	}
	checkHelm(t, map[string]helmCase{
		"the order of values": {
			files{
				".git/HEAD": "", "v/db.yaml": "{b: file, c: file}",
				"a.yaml": application(remote("valueFiles: [other.yaml, $v/v/db.yaml], values: 'b: x', valuesObject: {c: object}") + ", {ref: v}"),
			},
			"shop/db 1.0.0_shop_other_file_object",
		},
		"parameters": {
			files{"a.yaml": application(remote("releaseName: x, values: '{a: text, b: text}', parameters: [{name: b, value: '1,2'}]"))},
			"shop/x 1.0.0_shop_text_1,2_c",
		},
		"a folder": {
			localChart("x", "", files{
				"a.yaml": application("{path: x, helm: {ignoreMissingValueFiles: true, valueFiles: [other.yaml, none.yaml]}}"),
			}),
			"shop/db 0.1.0_shop_other_b_c",
		},
		"a chart of Applications": {
			files{
				".git/HEAD": "", "root.yaml": app("root", "source: {path: apps}"), "apps/Chart.yaml": "{apiVersion: v2, name: apps, version: 1.0.0}",
				"apps/templates/a.yaml": strings.TrimPrefix(application(remote("")), "--- "),
			},
			"shop/db 1.0.0_shop_a_b_c",
		},
		"values outside": {
			localChart("x", "", files{"../v.txt": "a: secret", "a.yaml": application("{path: x, helm: {valueFiles: [../../v.txt]}}")}),
			"!is outside of the repository",
		},
		"values by URL": {files{"a.yaml": application(remote("valueFiles: ['" + server.URL + "/index.yaml']"))}, "!is a pattern or a URL"},
		"values in another repository": {
			files{
				".git/config": "url = https://example.test/ops",
				"a.yaml":      application(remote("valueFiles: [$v/a.yaml]") + ", {ref: v, repoURL: 'https://example.test/other'}"),
			},
			"!is in another repository",
		},
		"a variable of Argo CD": {
			files{"a.yaml": application(remote("parameters: [{name: a, value: $ARGOCD_APP_NAME}]"))}, "!has a variable of Argo CD",
		},
	})
}

func TestHelmForKustomize(t *testing.T) {
	server := serveApp(t)
	chart := func(fields string) string {
		return "helmCharts: [{name: app, version: 1.0.0, repo: '" + server.URL + "', " + fields + "}]\n"
	}
	checkHelm(t, map[string]helmCase{
		"an overlay": {
			files{
				"base/kustomization.yaml": chart("releaseName: db, valuesFile: v.yaml, valuesInline: {a: inline, c: null}"),
				"base/v.yaml":             "{a: file, b: file, c: file}",
				"prod/kustomization.yaml": "namespace: prod\nnamePrefix: x-\nresources: [../base]",
			},
			"prod/x-db 1.0.0_prod_inline_file_c",
		},
		"hooks, and values that merge": {
			files{
				"kustomization.yaml": chart("namespace: shop, skipTests: true, valuesMerge: merge, " +
					"valuesInline: {a: inline, hooks: true}, additionalValuesFiles: [v.yaml]"), "v.yaml": "b: file",
			},
			"shop/release-name 1.0.0_shop_a_file_c; shop/pre-install; shop/pre-delete",
		},
		"a local chart": {
			localChart("home/x", "", files{"kustomization.yaml": "helmGlobals: {chartHome: home}\nhelmCharts: [{name: x, releaseName: db}]"}),
			"/db 0.1.0_default_a_b_c",
		},
		"a home outside": {localChart("../x", "", files{"kustomization.yaml": "helmGlobals: {chartHome: ..}\nhelmCharts: [{name: x}]"}),
			"!is outside of the repository"},
		"one base in two namespaces": {
			files{
				"kustomization.yaml": "resources: [a, b]", "base/kustomization.yaml": chart("releaseName: db"),
				"a/kustomization.yaml": "namespace: a\nresources: [../base]", "b/kustomization.yaml": "namespace: b\nresources: [../base]",
			},
			"!name each overlay by itself",
		},
	})
}

func TestHelmForFoldersAndK3s(t *testing.T) {
	server := serveApp(t)
	dependencies := "dependencies: [{name: app, version: 1.x, repository: '" +
		server.URL + "'}, {name: lib, version: 1.0.0, repository: 'file://../lib'}]"
	k3s := func(kind, spec string) string { return object("helm.cattle.io/v1", kind, "db", "spec: {"+spec+"}") }
	checkHelm(t, map[string]helmCase{
		"dependencies": {
			files{
				"x/Chart.yaml": "{apiVersion: v2, name: x, version: 1.0.0, " + dependencies + "}", "x/values.yaml": "app: {a: parent}",
				"x/Chart.lock":   "dependencies: [{name: app, version: 1.0.0}, {name: lib, version: 1.0.0}]",
				"lib/Chart.yaml": "{apiVersion: v2, name: lib, version: 1.0.0}", "lib/templates/a.yaml": "-> ../../shared.txt", "shared.txt": np("lib"),
			},
			"/x 1.0.0_default_parent_b_c; /lib",
		},
		"a packed dependency": {
			files{
				"Chart.yaml": "{apiVersion: v2, name: x, version: 1.0.0, dependencies: [{name: app, version: 9.0.0, repository: '" +
					server.URL + "'}]}", "charts/app.tgz": string(testchart.Pack(t, "app", "9.0.0", appChart(""))),
			},
			"/x 9.0.0_default_a_b_c",
		},
		"a stale lock": {
			localChart("x", dependencies, files{"x/Chart.lock": "dependencies: [{name: app, version: 1.0.0}]"}), "!the lock file does not fit",
		},
		"a library": {localChart("x", "type: library", nil), ""},
		"a link outside": {localChart("x", "", files{"../secret": np("a"), "x/templates/b.yaml": "-> ../../../secret"}),
			`!"templates/b.yaml" is outside of the repository`},
		"a link into .git": {localChart("x", "", files{"x/token": "-> ../.git/HEAD"}), `!"token" is outside of the repository`},
		"a dependency outside": {localChart("x", "dependencies: [{name: y, repository: 'file://../../y'}]", files{"../y/Chart.yaml": ""}),
			"!is outside of the repository"},
		"a loop": {localChart("x", "dependencies: [{name: y, repository: 'file://.'}]", nil), "!over the limit of 64 levels"},
		"k3s": {
			files{
				"a.yaml": k3s("HelmChart", "repo: '"+server.URL+"', chart: app, version: 1.0.0, targetNamespace: shop, "+
					"valuesContent: '{a: own, b: own}', set: {c: 1}") + k3s("HelmChartConfig", "valuesContent: '{b: config, c: config}'"),
			},
			"shop/db 1.0.0_shop_own_config_1",
		},
		"k3s with the chart inside": {
			files{
				"a.yaml": k3s("HelmChart", "chartContent: '"+base64.StdEncoding.EncodeToString(testchart.Pack(t, "app", "9.0.0", appChart("")))+"'"),
			},
			"flux-system/db 9.0.0_flux-system_a_b_c",
		},
	})
}
