package reduce

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/policy"
)

func clnp(spec string) string {
	return "{apiVersion: policy.networking.k8s.io/v1beta1, kind: ClusterNetworkPolicy, " +
		"metadata: {name: p}, spec: {tier: Admin, priority: 1, " + spec + "}}"
}

func TestRulesWithATierFailClosed(t *testing.T) {
	t.Parallel()
	const spec = `subject: {namespaces: {}}, egress: [{name: r, action: %s, %s}, {action: Accept, to: [{networks: [192.0.2.0/24]}]}]`
	for _, rule := range []string{
		`to: [{}]`,
		`to: [{namespaces: {}}, {moons: {}}]`,
		`to: [{namespaces: {}}], when: monday`,
		`to: [{namespaces: {}}], protocols: [{}]`,
		`to: [{namespaces: {}}], protocols: [{tcp: {}}, {icmp: {}}]`,
		`to: [{networks: [192.0.2.0/24]}], protocols: [{destinationNamedPort: web}]`,
	} {
		for action, becomes := range map[string]string{"Accept": "Accept", "Deny": "Deny", "Pass": "Deny", "Log": "Deny"} {
			got := reduced(t, clnp(fmt.Sprintf(spec, action, rule)))
			want := whole(t, clnp(fmt.Sprintf(spec, becomes, `to: [{}]`)))
			if !proto.Equal(got.Policy.Set.Specs[0], want.Set.Specs[0]) || len(got.Warnings) > 0 {
				t.Errorf("%s, %s is reduced to %s, with the warnings %v", action, rule, got.Policy.Set.Manifest, got.Warnings)
			}
		}
	}
}

func TestAnUnknownFieldBesideTheTierAcceptsNothing(t *testing.T) {
	t.Parallel()
	const (
		head = "{apiVersion: policy.networking.k8s.io/v1alpha1, kind: AdminNetworkPolicy, " +
			"metadata: {name: p}, spec: {priority: 1, subject: {namespaces: {}}, "
		rules = "ingress: [{action: Allow, from: [%s]}, {action: Pass, from: [{namespaces: {}}]}]}}"
	)
	got := reduced(t, head+"schedule: nights, "+fmt.Sprintf(rules, "{namespaces: {}}"))
	if want := whole(t, head+fmt.Sprintf(rules, "{}")); !proto.Equal(got.Policy.Set.Specs[0], want.Set.Specs[0]) {
		t.Errorf("reduced to %s", got.Policy.Set.Manifest)
	}
}

func TestATierWithoutItsSubjectIsInvalid(t *testing.T) {
	t.Parallel()
	for _, spec := range []string{`subject: {}`, `subject: {moons: {}}`, `subject: {namespaces: {}}, egres: []`} {
		if r, err := Parse(toJSON(t, clnp(spec)), policy.Options{}); err == nil {
			t.Errorf("%s is reduced to %s", spec, r.Policy.Set.Manifest)
		}
	}
}
