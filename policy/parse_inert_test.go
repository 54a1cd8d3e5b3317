package policy

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
)

func inertObject(apiVersion, kind, metadata, rest string) string {
	return fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: default%s}, %s}", apiVersion, kind, metadata, rest)
}

func parseWithWarnings(t *testing.T, text string) (*Policy, string) {
	t.Helper()
	policies, warnings, err := Parse("", []byte(text), Options{})
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return policies[0], fmt.Sprint(warnings)
}

// The event must be the same as without the part between < and >, so that every release reads it.
func TestInertFieldsAreLeftOut(t *testing.T) {
	const (
		cilium, tiers = "cilium.io/v2", "policy.networking.k8s.io/v1alpha1"
		namespace     = "<, namespace: shop>"
		deny          = "spec: {endpointSelector: {}, ingress: [{}]}"
	)
	egress := func(rule string) string { return cnp("endpointSelector: {}\negress: [" + rule + "]") }
	for text, warning := range map[string]string{
		inertObject(cilium, "CiliumClusterwideNetworkPolicy", namespace,
			deny): "metadata.namespace: ignored",
		inertObject(cilium, "CiliumCIDRGroup", namespace,
			"spec: {externalCIDRs: []}"): "metadata.namespace: ignored",
		inertObject(tiers, "AdminNetworkPolicy", namespace,
			"spec: {priority: 1, subject: {namespaces: {}}}"): "metadata.namespace: ignored",
		inertObject(tiers, "BaselineAdminNetworkPolicy", namespace,
			"spec: {subject: {namespaces: {}}}"): "metadata.namespace: ignored",
		inertObject(tiers, "BaselineAdminNetworkPolicy", "",
			"spec: {subject: {<description: d, >namespaces: {}}}"): "spec.subject.description: no such",
		inertObject(cilium, "CiliumNetworkPolicy", "<, description: d>", deny):                    "metadata.description: no such",
		inertObject(cilium, "CiliumNetworkPolicy", "", "<description: d, >"+deny):                 " description: no such",
		inertObject(cilium, "CiliumCIDRGroup", "", "spec: {<description: d, >externalCIDRs: []}"): "spec.description: no such",
		np("podSelector: {}<\ndescription: d>"):                                                   "spec.description: no such",
		egress("{<description: d, >toEntities: [world]}"):                                         "spec.egress[0].description: no such",

		egress(`{toPorts: [{ports: [{port: "53"}], rules: {<description: d, >dns: [{matchName: a.io}]}}]}`): "rules.description: no such",
		egress("{toEntities: [world]<, toRequires: []>}"):                                                   "[]",
	} {
		before, rest, _ := strings.Cut(text, "<")
		part, after, _ := strings.Cut(rest, ">")
		got, warnings := parseWithWarnings(t, before+part+after)
		if want, _ := parseWithWarnings(t, before+after); !proto.Equal(got.Set, want.Set) {
			t.Errorf("%s: stored as %v", text, got.Set)
		}
		if !strings.Contains(warnings, warning) {
			t.Errorf("%s: warnings %s, want %q", text, warnings, warning)
		}
	}
}

func TestDescriptionHidesNothing(t *testing.T) {
	for _, text := range []string{
		np("podSelector: {}\ningress: [{description: d}]"),
		cnp("endpointSelector: {description: d}\ningress: [{}]"),
		cnp("endpointSelector: {}\ningress: [{fromEndpoints: [{description: d}]}]"),
		cnp("endpointSelector: {}\ningress: [{fromEntities: [all], description: {toPorts: []}}]"),
		cnp("endpointSelector: {}\ningress: [{fromEntities: [all], descriptions: d}]"),
	} {
		if _, _, err := Parse("", []byte(text), Options{}); err == nil {
			t.Errorf("%s: accepted", text)
		}
	}
}

func TestImpossibleNamesMatchNothing(t *testing.T) {
	const port = "{port: longer-than-fifteen}"
	long := strings.Repeat("a", maxFQDN)
	cilium := func(section, rule string) string { return cnp("endpointSelector: {}\n" + section + ": [" + rule + "]") }
	domain := func(name string) string {
		return inertObject("policy.networking.k8s.io/v1alpha1", "AdminNetworkPolicy", "",
			"spec: {priority: 1, subject: {namespaces: {}}, egress: [{action: Allow, to: [{domainNames: ['"+name+"']}]}]}")
	}
	for _, text := range []string{
		cilium("ingress", "{toPorts: [{ports: ["+port+"]}]}"),
		cilium("ingressDeny", "{toPorts: [{ports: ["+port+"]}]}"),
		cilium("egress", "{toPorts: [{ports: ["+port+"], rules: {dns: [{matchName: a.io}]}}]}"),
		cilium("egress", `{toPorts: [{ports: [{port: "443", protocol: TCP}], serverNames: [`+long+"]}]}"),
		cilium("egress", `{toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchName: `+long+"}]}}]}"),
		cilium("egress", "{toFQDNs: [{matchName: "+long+`}], toPorts: [{ports: [{port: "443"}]}]}`),
		cilium("egress", `{toServices: [{k8sService: {serviceName: Web}}], toPorts: [{ports: [{port: "443"}]}]}`),
		cilium("egress", "{toServices: [{k8sServiceSelector: {selector: {}, namespace: '*'}}]}"),
		domain("^a.example.com"),
		domain(long + ".com"),
	} {
		p, warnings := parseWithWarnings(t, text)
		r := p.Specs[0].Rules[0]
		firstPortMatches := len(r.Ports) > 0 && (r.Ports[0].DNS == nil || len(r.Ports[0].DNS.Names) > 0)
		hasPeer, hasPort := r.AnyPeer || len(r.Peers) > 0, r.AllPorts || firstPortMatches
		if (hasPeer && hasPort) || !strings.Contains(warnings, "matches nothing") {
			t.Errorf("%s: %+v, with warnings %s", text, r, warnings)
		}
	}
	p, _ := parseWithWarnings(t, domain("_acme-challenge.example.com"))
	if !p.Specs[0].Rules[0].Peers[0].FQDN.Matches("_acme-challenge.example.com") {
		t.Error("a name that begins with '_' does not match")
	}
}
