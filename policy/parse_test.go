package policy

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/x/input"
)

const allowAll = "endpointSelector: {}\ningress: [{fromEntities: [all]}]"

func TestParseManyObjects(t *testing.T) {
	list := "kind: List\napiVersion: v1\nmetadata: {resourceVersion: \"\"}\nitems:\n- " +
		strings.ReplaceAll(np("podSelector: {}"), "\n", "\n  ")
	in := "---\n# a comment only\n---\n" + cnp(allowAll) + "---\n" + ccnp(allowAll) + "---\n" + list
	policies, warnings, err := Parse("f", []byte(in), Options{})
	if err != nil || len(warnings) != 0 {
		t.Fatal(warnings, err)
	}
	var got []string
	for _, p := range policies {
		got = append(got, p.Ref.String())
	}
	if diff := cmp.Diff([]string{"cnp/alpha/p", "ccnp/p", "np/alpha/p"}, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	if _, _, err := Parse("f", []byte(cnp(allowAll)+"---\n"+cnp(allowAll)), Options{}); !errors.Is(err, ErrInvalid) {
		t.Errorf("one policy twice: %v", err)
	}
}

func TestParseSpecAndSpecs(t *testing.T) {
	in := cnp(allowAll) + "specs:\n- endpointSelector: {}\n  egress: [{}]\n"
	policies, _, err := Parse("", []byte(in), Options{})
	if err != nil {
		t.Fatal(err)
	}
	if s := policies[0].Set.Specs; len(s) != 2 || len(s[0].Ingress) != 1 || len(s[1].Egress) != 1 {
		t.Errorf("%v", s)
	}
}

func TestParseMetadata(t *testing.T) {
	in := `{"apiVersion":"networking.k8s.io/v1","kind":"NetworkPolicy","metadata":{"name":"p",
		"labels":{"a":"b"},"annotations":{"x":"1"},"uid":"u","resourceVersion":"7","generation":3,
		"creationTimestamp":null,"managedFields":[{"manager":"kubectl","time":"2024-01-01T00:00:00Z"}]},
		"spec":{"podSelector":{}},"status":{"conditions":[{"anything":1.5}]}}`
	policies, _, err := Parse("", []byte(in), Options{})
	if err != nil {
		t.Fatal(err)
	}
	if ns := policies[0].Ref.Namespace; ns != "default" {
		t.Errorf("namespace %q", ns)
	}
	for _, bad := range []string{"name: [p]", "name: p, labels: {a: 1}", "name: P", "name: p, namespace: a.b", "name: 7", "name: p, lables: {}"} {
		in := "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {" + bad + "}\nspec: {podSelector: {}}"
		if _, _, err := Parse("", []byte(in), Options{}); err == nil {
			t.Errorf("%s: accepted", bad)
		}
	}
}

// Parse reports every problem with its line, not only the first.
func TestParseReportsAll(t *testing.T) {
	in := cnp(`endpointSelector: {matchLabel: {}}
ingress:
- fromEntities: [wurld]
  toPorts:
  - ports: [{port: "99999"}]
- fromCIDR: ["10.0.0.1"]
`) + "---\nkind: CiliumNetworkPolcy\napiVersion: cilium.io/v2\n"
	_, _, err := Parse("f.yaml", []byte(in), Options{})
	var got []string
	for _, e := range FieldErrors(err) {
		got = append(got, fmt.Sprintf("%d/%d %s", e.Document, e.Line, e.Path))
	}
	want := []string{
		"1/5 spec.endpointSelector.matchLabel",
		"1/7 spec.ingress[0].fromEntities[0]",
		"1/9 spec.ingress[0].toPorts[0].ports[0].port",
		"1/10 spec.ingress[1].fromCIDR[0]",
		"2/12 kind",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	first := "f.yaml:5: spec.endpointSelector.matchLabel: unknown field \"matchLabel\", not supported; did you mean matchLabels?"
	if got := FieldErrors(err)[0].Error(); got != first {
		t.Errorf("got  %s\nwant %s", got, first)
	}
}

// A problem in one place does not hide problems in others. One call of Parse reports all.
func TestParseHidesNothing(t *testing.T) {
	const manifest = `
apiVersion: cilium.io/v1
kind: CiliumNetworkPolicy
metadata: {name: p}
spec:
  endpointSelector: {matchExpressions: [{key: "a b", operator: in, values: ["c d"]}]}
  ingress:
  - null
  - fromCIDRSet: [{cidr: 10.0.0.0, except: [10.0.0.300/32]}]
  - toPorts: [{ports: [{port: "70000", endPort: 70001, protocol: TPC}]}]
  - icmps: [{fields: [{family: IPv5, type: 300}]}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: p}
spec:
  podSelector: {}
  ingress:
  - from: [{podSelector: {matchLabels: {"a b": c}}, namespaceSelector: {matchLabels: {"d e": f}}}]
    ports: [{protocol: TPC, port: 70000}]
`
	want := []string{
		"apiVersion",
		"spec.endpointSelector.matchExpressions[0]", "spec.endpointSelector.matchExpressions[0].operator", "spec.endpointSelector.matchExpressions[0].values[0]",
		"spec.ingress[0]", "spec.ingress[1].fromCIDRSet[0].cidr", "spec.ingress[1].fromCIDRSet[0].except[0]",
		"spec.ingress[2].toPorts[0].ports[0].protocol", "spec.ingress[2].toPorts[0].ports[0].endPort", "spec.ingress[2].toPorts[0].ports[0].port",
		"spec.ingress[3].icmps[0].fields[0].family", "spec.ingress[3].icmps[0].fields[0].type",
		"spec.ingress[0].from[0].podSelector.matchLabels.a b", "spec.ingress[0].from[0].namespaceSelector.matchLabels.d e",
		"spec.ingress[0].ports[0].protocol", "spec.ingress[0].ports[0].port",
	}
	_, _, err := Parse("", []byte(manifest), Options{})
	var got []string
	for _, e := range FieldErrors(err) {
		got = append(got, e.Path)
	}
	slices.Sort(got)
	slices.Sort(want)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s\n%v", diff, err)
	}
}

func TestParseStopsCounting(t *testing.T) {
	in := cnp("endpointSelector: {}\ningress: [{fromEntities: [" + strings.Repeat("x, ", 500) + "]}]")
	_, _, err := Parse("", []byte(in), Options{})
	if n := len(FieldErrors(err)); n != maxErrors+1 {
		t.Errorf("%d errors", n)
	}
}

func TestParseAliases(t *testing.T) {
	in := strings.Replace(cnp("endpointSelector: {matchLabels: {app: *n}}\ningress: [&r {fromEntities: [all]}, *r]"), "name: p", "name: &n p", 1)
	policies, _, err := Parse("", []byte(in), Options{})
	if err != nil {
		t.Fatal(err)
	}
	want := "subject any:app in (p),ns in (alpha)\nisolates ingress\ningress[0] entity:all at all\ningress[1] entity:all at all\n"
	if diff := cmp.Diff(want, dump(policies[0])); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestParseBounds(t *testing.T) {
	bomb := "a0: &a0 [x]\n"
	for i := 1; i < 40; i++ {
		bomb += fmt.Sprintf("a%d: &a%d [*a%d,*a%d]\n", i, i, i-1, i-1)
	}
	for name, in := range map[string]string{
		"alias bomb":      bomb,
		"alias in itself": "a: &a [*a, *a]\n",
		"deep":            strings.Repeat("[", 200) + strings.Repeat("]", 200),
		"long":            strings.Repeat(" ", input.MaxBytes+1),
		"long key":        strings.Repeat("k", maxKey+1) + ": 1",
		"long manifest":   strings.Replace(cnp(allowAll), "name: p", "name: p, annotations: {a: \""+strings.Repeat("x", maxManifest)+"\"}", 1),
	} {
		if _, _, err := Parse("", []byte(in), Options{}); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestWarnings(t *testing.T) {
	for in, want := range map[string]string{
		np("podSelector: {}\npolicyTypes: [Ingress]\negress: [{}]"):                                                                                          "f:7: spec.egress: ignored: policyTypes does not name Egress; add Egress to policyTypes, or remove egress",
		np("policyTypes: [Ingress]"):                                                                                                                         "f:5: spec.podSelector: missing: the policy selects every pod of its namespace, like podSelector: {}; write podSelector: {} if that is meant",
		cnp("endpointSelector: {matchLabels: {\"k8s:io.kubernetes.pod.namespace\": beta}}\ningress: [{}]"):                                                   "f:5: spec.endpointSelector.matchLabels.k8s:io.kubernetes.pod.namespace: the policy selects only in its own namespace, alpha; remove the namespace, or write a CiliumClusterwideNetworkPolicy",
		cnp("endpointSelector: {}\nenableDefaultDeny: {egress: true}\ningress: [{}]"):                                                                        "f:6: spec.enableDefaultDeny.egress: without a rule of that direction this isolates nothing; write egress: [{}] to deny all",
		cnp("endpointSelector: {}\negress: [{toCIDR: [10.0.0.1/8]}]"):                                                                                        "f:6: spec.egress[0].toCIDR[0]: 10.0.0.1/8 has bits after the prefix, which are ignored; it means 10.0.0.0/8; write it so",
		cnp("endpointSelector: {}\ningress: [{toPorts: [{ports: [{port: \"90\", endPort: 80}]}]}]"):                                                          "f:6: spec.ingress[0].toPorts[0].ports[0].endPort: lower than port: the rule is only for port 90; write a last port that is not below the first, or remove it",
		cnp("endpointSelector: {}\ningress: [{fromEndpoints: [{matchLabels: {\"container:a\": b}}]}]"):                                                       "f:6: spec.ingress[0].fromEndpoints[0].matchLabels.container:a: no endpoint has labels of source \"container\"; use k8s: or any:, or no source",
		cnp("endpointSelector: {}\ningress: [{toPorts: [{ports: [{port: 80}]}]}]"):                                                                           "f:6: spec.ingress[0].toPorts[0].ports[0].port: a number; Kubernetes wants a string; write \"80\"",
		cnp("endpointSelector: {}\negress: [{toCIDR: [], toEntities: [all]}]"):                                                                               "f:6: spec.egress[0].toCIDR: an empty list makes the whole rule select nobody, whatever its other lists have; remove it, or write out whom it selects",
		cnp("endpointSelector: {matchLabels: {io.kubernetes.pod.namespace: beta}}\ningress: [{}]"):                                                           "f:5: spec.endpointSelector.matchLabels.io.kubernetes.pod.namespace: selects nothing: the policy selects only in its own namespace, alpha; remove the namespace, or write a CiliumClusterwideNetworkPolicy",
		cnp("endpointSelector: {}\negress: [{toFQDNs: [{matchName: a.io}]}]"):                                                                                "f:1: toFQDNs without rules.dns on port 53: unless another policy has it, no address is learned and nothing is allowed; add an egress rule to the DNS server with rules.dns",
		cnp("endpointSelector: {}\negress: [{toFQDNs: [{matchName: a.io}]}, {toPorts: [{ports: [{port: \"53\"}], rules: {dns: [{matchPattern: \"*\"}]}}]}]"): "",
		cnp("endpointSelector: {}\ndescription: nothing to warn of\nlabels: [{key: a, value: b}]\ningressDeny: [{}]\n"):                                      "",
	} {
		_, warnings, err := Parse("f", []byte(in), Options{})
		if err != nil {
			t.Errorf("%s: %v", in, err)
		}
		got := ""
		for _, w := range warnings {
			got += w.String()
		}
		if got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

// The manifest in the log gives the same policy again.
func TestManifest(t *testing.T) {
	in := strings.Replace(cnp(allowAll+"\ndescription: \"<a&b> \\\"q\\\" \\\\ \\t\\n \\u2028 \\x7f \\xa0 \\ufeff \\U0001F600 é\""),
		"name: p", "name: p, generation: 0x10, annotations: {z: \"1\", a: '2'}", 1)
	policies, _, err := Parse("", []byte(in), Options{Cluster: "c"})
	if err != nil {
		t.Fatal(err)
	}
	want := `{"apiVersion":"cilium.io/v2","kind":"CiliumNetworkPolicy","metadata":{"annotations":{"a":"2","z":"1"},"generation":16,"name":"p","namespace":"alpha"},` +
		`"spec":{"description":"<a&b> \"q\" \\ \t\n \u2028 \u007f ` + "\u00a0" + ` \ufeff 😀 é","endpointSelector":{},"ingress":[{"fromEntities":["all"]}]}}`
	if diff := cmp.Diff(want, policies[0].Set.Manifest); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	again, _, err := Parse("", []byte(policies[0].Set.Manifest), Options{Cluster: "c"})
	if err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(policies[0].Set, again[0].Set) {
		t.Errorf("%v\n%v", policies[0].Set, again[0].Set)
	}
}
