package charts

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestVariants(t *testing.T) {
	setUp(t)
	h := newHelm(t)
	const policy = "\n---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}}\n"
	when := func(condition string) string { return "{{ if " + condition + " }}" + policy + "{{ end }}" }
	pod := func(name, label string) string {
		return "\n---\n{apiVersion: v1, kind: Pod, metadata: {name: " + name + ", labels: {v: '" + label + "'}}}\n"
	}
	has := func(api string) string { return `(.Capabilities.APIVersions.Has "` + api + `")` }
	const password = `{{ define "p" }}{{ dig "data" "port" "" (lookup "v1" "Secret" "a" "a") }}{{ end }}`
	for name, c := range map[string]struct {
		template string
		more     map[string]string
		values   Values
		release  Release
		want     string // in the text, the unstable labels or the error
	}{
		"a computed API": {
			template: `{{ $api := print "a.io/" "v1" }}` + when("$api | (.Capabilities).APIVersions.Has"),
			want:     "NetworkPolicy a depends on whether the cluster has a.io/v1",
		},
		"one API without another": {template: when("and " + has("a.io/v1") + " (not " + has("b.io/v1") + ")"), want: "has a.io/v1"},
		"an API in a value": {
			template: "{{ tpl .Values.more . }}", values: Values{"more": when(has("a.io/v1"))}, want: "has a.io/v1",
		},
		"an API in a default": {
			template: "{{ tpl .Values.more . }}", more: map[string]string{"values.yaml": fmt.Sprintf("more: %q", when(has("a.io/v1")))},
			want: "has a.io/v1",
		},
		"the list of APIs": {template: when(`has "a.io/v1" .Capabilities.APIVersions`), want: readsAPIs},
		"a removed API":    {template: pod("a", "{{ "+has("policy/v1beta1")+" }}"), want: "v: 'false'"},
		"all APIs are given": {
			template: pod("a", "{{ "+has("a.io/v1")+" }} {{ "+has("cilium.io/v2")+" }}"),
			release:  Release{Deployer: ArgoCD, APIVersions: []string{"a.io/v1"}}, want: "v: 'true false'",
		},
		"kustomize may lack the cluster": {template: when(has("cilium.io/v2")), release: Release{Deployer: Kustomize}, want: "has cilium.io/v2"},
		"an upgrade":                     {template: when(".Release.IsUpgrade"), want: factUpgrade},
		"an upgrade by another spelling": {template: when(`index .Release "IsUpgrade"`), want: factUpgrade},
		"the revision":                   {template: when("gt .Release.Revision 1"), want: factUpgrade},
		"an upgrade that needs a password": {
			template: `{{ if .Release.IsUpgrade }}{{ fail "a" }}{{ required "b" .Values.b }}{{ end }}` + when(".Release.IsUpgrade"),
			want:     "NetworkPolicy a depends on " + factUpgrade,
		},
		"Argo CD never upgrades or looks up": {
			template: when(`not (or .Release.IsUpgrade (lookup "v1" "Pod" "" ""))`), release: Release{Deployer: ArgoCD}, want: "kind: NetworkPolicy",
		},
		"an older Kubernetes": {template: when(`semverCompare "<1.31" .Capabilities.KubeVersion.Version`), want: factOlder},
		"a given Kubernetes": {
			template: when(`semverCompare "<1.31" .Capabilities.KubeVersion.Version`), release: Release{KubeVersion: "1.30.1"},
			want: "kind: NetworkPolicy",
		},
		"a Secret behind a helper": {template: when(`include "p" .`), more: map[string]string{"templates/_p.tpl": password}, want: factSecret},
		"a Secret with one value": {
			template: when(`eq (include "p" .) "ODA="`), more: map[string]string{"templates/_p.tpl": password}, want: readsCluster,
		},
		"a password": {
			template: policy, more: map[string]string{"templates/b.yaml": password + `# {{ include "p" . }}`}, want: "[] <nil>",
		},
		"chance":                {template: strings.Replace(policy, "}}", "}, spec: {{ randAlpha 20 }} }", 1), want: factChance},
		"the time":              {template: strings.Replace(policy, "}}", `}, spec: {{ date "2006" now }} }`, 1), want: factChance},
		"a label with a suffix": {template: pod("a", "{{ .Chart.Version }}"), release: Release{HasSuffix: true}, want: "[v] <nil>"},
		"a pod of upgrades":     {template: "{{ if .Release.IsUpgrade }}" + pod("a", "later") + "{{ end }}", want: "later"},
		"a Service": {
			template: "{{ if " + has("a.io/v1") + " }}\n{apiVersion: v1, kind: Service, metadata: {name: a}}{{ end }}", want: "[toServices] <nil>",
		},
		"a policy among the CRDs": {more: map[string]string{"crds/a.yaml": policy}, want: factUpgrade},
		"the same for Argo CD": {
			more: map[string]string{"crds/a.yaml": policy}, release: Release{Deployer: ArgoCD}, want: "kind: NetworkPolicy",
		},
		"integers and floats": {
			template: pod("a", `{{ index .Values "a.b" 0 0 }} {{ .Values.c }}`),
			values:   Values{"a.b": []any{[]any{int64(12345678)}}, "c": 12345678.0}, want: "12345678 1.2345678e+07",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			files := chartWith(c.template)
			for name, text := range c.more {
				files[name] = []byte(text)
			}
			c.release.Name = "a"
			out, err := h.Render(t.Context(), files, c.values, c.release)
			if got := fmt.Sprintln(string(out.Text), out.Unstable, err); !strings.Contains(got, c.want) {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestCombinationsHaveAllPairs(t *testing.T) {
	var facts []string
	for len(facts) < maxFacts {
		facts = append(facts, fmt.Sprint(len(facts)))
		variants := append(combinations(facts), facts)
		for _, a := range facts {
			for _, b := range facts {
				if a != b && !slices.ContainsFunc(variants, func(v variant) bool { return v.has(a) && !v.has(b) }) {
					t.Fatalf("of %d facts, no variant has %s without %s", len(facts), a, b)
				}
			}
		}
	}
}

func TestRewriteLeavesTextAlone(t *testing.T) {
	for _, text := range []string{
		`lookup "v1" {{ "lookup }} fail" }} now`, "{{- /* don't `lookup */ -}} fail", `{{ .Values.lookup | default $now }}`,
		`{{ .Values.a.APIVersions.Has }}`, "{{ print `.Capabilities.APIVersions.Has` }}",
	} {
		if got := (rewriter{apis: true, lookups: true, lenient: true}).text(text); got != text {
			t.Errorf("%s became %s", text, got)
		}
	}
}
