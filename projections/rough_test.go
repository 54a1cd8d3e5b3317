package projections

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/policy"
)

func isAtLeast(bound, need Need) bool {
	for name, rows := range need {
		if bound[name] < rows {
			return false
		}
	}
	return true
}

func TestTheRoughNeedIsAnUpperBound(t *testing.T) {
	bounded := 0
	rapid.Check(t, func(t *rapid.T) {
		w := drawCluster(t)
		current, err := build(w.input, "one")
		if err != nil {
			t.Fatal(err)
		}
		var set []*policy.Policy
		for _, p := range drawPolicies(t) {
			p.Ref.Name += "-new"
			for i := range p.Specs {
				p.Specs[i].Rules = slices.DeleteFunc(p.Specs[i].Rules, func(r policy.Rule) bool {
					alone := &policy.Policy{Ref: p.Ref, Specs: []policy.Spec{{Rules: []policy.Rule{r}}}}
					_, ok := current.roughNeed([]*policy.Policy{alone}, 1, 1)
					return !ok
				})
			}
			set = append(set, p.Policy)
		}
		bound, ok := current.roughNeed(set, len(w.input.endpoints), len(w.input.endpoints))
		if !ok {
			return
		}
		bounded++
		if need, _, err := needAfter(current, w.input, set, func(Need) bool { return false }); err != nil || !isAtLeast(bound, need) {
			t.Fatalf("bound %v, need %v: %v", bound, need, err)
		}
	})
	if bounded == 0 {
		t.Error("no case had a bound")
	}
}

// A small policy can multiply the rows of large ones, since its selectors divide their classes.
func TestSurelyFit(t *testing.T) {
	g, err := gencluster.New(gencluster.Config{Namespaces: 1, Pods: 40, LocalPods: 1, Nodes: 2})
	if err != nil {
		t.Fatal(err)
	}
	manifest := func(name, rules string) string {
		return fmt.Sprintf("{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, "+
			"metadata: {name: %s, namespace: ns000}, spec: {endpointSelector: {}, %s}}", name, rules)
	}
	var ports, pods []string
	for i := range 2000 {
		ports = append(ports, fmt.Sprintf(`{ports: [{port: "%d", protocol: TCP}]}`, 1000+2*i))
	}
	for e := range g.State.View().Endpoints() {
		pods = append(pods, fmt.Sprintf("{matchLabels: {pod: %s}}", e.Labels["pod"]))
	}
	pods = slices.Compact(slices.Sorted(slices.Values(pods)))
	if err := g.SetPolicies(manifest("large", "ingress: [{fromEndpoints: [{}], toPorts: ["+strings.Join(ports, ", ")+"]}]")); err != nil {
		t.Fatal(err)
	}
	view := g.State.View()
	tables, _, err := New(gencluster.Node).Update(view)
	if err != nil {
		t.Fatal(err)
	}
	for rules, want := range map[string]bool{
		"ingress: [{fromEntities: [world]}]":                                        true,
		"ingress: [{fromEndpoints: [" + strings.Join(pods[:6], ", ") + "]}]":        true,
		"ingress: [{fromEndpoints: [" + strings.Join(pods[:9], ", ") + "]}]":        false,
		"egress: [{toCIDR: [192.0.2.0/24]}]":                                        false,
		"egress: [{toEndpoints: [{}], toPorts: [{ports: [{port: http}]}]}]":         false,
		"ingress: [{fromNodes: [{matchLabels: {kubernetes.io/hostname: node01}}]}]": false,
	} {
		set, _, err := policy.Parse("", []byte(manifest("small", rules)), policy.Options{})
		if err != nil {
			t.Fatal(err)
		}
		need, _, err := tables.NeedAfter(Change{View: view, Set: set}, 0, func(Need) bool { return false })
		if err != nil {
			t.Fatal(err)
		}
		sure := tables.SurelyFit(view, set, func(bound Need) bool {
			if !isAtLeast(bound, need) {
				t.Errorf("%s: bound %v, need %v", rules, bound, need)
			}
			return true
		})
		if sure != want || tables.SurelyFit(view, set, func(Need) bool { return false }) {
			t.Errorf("%s: %t, want %t", rules, sure, want)
		}
	}
}
