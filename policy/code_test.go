package policy

import "testing"

func TestProblemsHaveCodes(t *testing.T) {
	t.Parallel()
	egress := func(rule string) string { return "{endpointSelector: {}, egress: [" + rule + "]}" }
	port := func(rest string) string {
		return egress(`{toPorts: [{ports: [{port: "80", protocol: TCP}], ` + rest + "}]}")
	}
	for spec, want := range map[string]Code{
		egress(`{toCIDR: ["::ffff:192.0.2.0/120"]}`):                         CodeStricter,
		egress(`{toCIDR: ["192.0.2.0/120"]}`):                                CodeOther,
		egress(`{toEndpoints: [{matchLabels: {a: b, "any:a": b}}]}`):         CodeStricter,
		egress(`{toEndpoints: [{matchLabels: {"K8s:a": b}}]}`):               CodeStricter,
		egress(`{toEndpoints: [{matchLabels: {"k8s:": b}}]}`):                CodeOther,
		egress(`{toEndpoints: [{matchLabels: {"cidr:a": b}}]}`):              CodeCiliumSource,
		egress(`{toEndpoints: [{matchLabels: {"mesos:a": b}}]}`):             CodeUnknownSource,
		egress(`{toServices: [{}]}`):                                         CodeStricter,
		egress(`{toServices: [{k8sService: {namespace: a}}]}`):               CodeStricter,
		egress(`{toPorts: [{ports: [{protocol: TCP}]}]}`):                    CodeStricter,
		egress(`{toPorts: [{ports: [{port: "1"}], serverNames: [a.b]}]}`):    CodeStricter,
		egress(`{toPorts: [{ports: [{port: "1"}], rules: {http: [{}]}}]}`):   CodeOther,
		egress(`{toPort: []}`):                                               CodeMisspelt,
		egress(`{somethingNew: []}`):                                         CodeOther,
		port(`rules: {http: [{headers: ["a(b"]}]}`):                          CodeStricter,
		port(`rules: {http: [{headerMatches: [{name: a, mismatch: ADD}]}]}`): CodeStricter,
		`{nodeSelector: {}, ingress: [{toPorts: [{ports: [{port: ssh}]}]}]}`: CodeNamedNodePort,
	} {
		_, warnings, err := Parse("",
			[]byte("{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: a}, spec: "+spec+"}"), Options{})
		var got []Code
		for _, p := range FieldErrors(err) {
			got = append(got, p.Code)
		}
		for _, w := range warnings {
			if err == nil {
				got = append(got, w.Code)
			}
		}
		if len(got) != 1 || got[0] != want {
			t.Errorf("%s: codes %v, want %d: %v %v", spec, got, want, err, warnings)
		}
	}
}
