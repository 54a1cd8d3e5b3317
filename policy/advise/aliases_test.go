package advise

import (
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/policy"
)

func TestAliasWarnings(t *testing.T) {
	services := []AliasService{
		{Namespace: "shop", Name: "db", ExternalName: "db.example.com", Labels: map[string]string{"tier": "data"}},
		{Namespace: "shop", Name: "old", ExternalName: "new.shop.svc.cluster.local"},
	}
	for rules, want := range map[string][]string{
		"egress: [{toServices: [{k8sService: {serviceName: web}}]}]":                              nil,
		"egress: [{toServices: [{k8sService: {serviceName: db, namespace: other}}]}]":             nil,
		"egress: [{toEntities: [host]}, {toServices: [{k8sService: {serviceName: db}}]}]":         {"spec.egress[1]: toServices does not"},
		"egress: [{toServices: [{k8sServiceSelector: {selector: {matchLabels: {tier: data}}}}]}]": {"for, db.shop.svc.cluster.local,"},
		"egress: [{toServices: [{k8sService: {serviceName: old}}]}]":                              {"name that Service"},
	} {
		text := "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p, namespace: shop}, " +
			"spec: {endpointSelector: {}, " + rules + "}}"
		policies, _, err := policy.Parse("f", []byte(text), policy.Options{Cluster: "default"})
		if err != nil {
			t.Fatal(err)
		}
		resolved := policies[0].Resolve(func(*policy.Peer) ([]policy.Peer, bool) { return nil, true })
		got := AliasWarnings(resolved, services)
		if !slices.EqualFunc(got, want, func(w AliasWarning, part string) bool { return strings.Contains(w.String(), part) }) {
			t.Errorf("%s: got %q, want %q", rules, got, want)
		}
	}
}
