package kubernetes

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/policy"
)

func (s *surveyed) specsOf(namespace, name string) []policy.Spec {
	p, ok := s.log.View().Policy(policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: namespace, Name: name})
	if !ok {
		return nil
	}
	return p.Specs
}

func TestAnInvalidVersionIsolatesItsFurtherPods(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	for _, step := range []struct {
		app, entity string
		specs       int
	}{{"db", "all", 1}, {"db", "hots", 1}, {"web", "hots", 2}, {"api", "hots", 2}, {"api", "all", 1}} {
		s.list("ciliumnetworkpolicies",
			ciliumPolicy(t, "a", "endpointSelector: {matchLabels: {app: "+step.app+"}}, ingress: [{fromEntities: ["+step.entity+"]}]"))
		specs := s.specsOf("shop", "a")
		if len(specs) != step.specs || len(specs[0].Rules[0].Peers) != 1 {
			t.Fatalf("%+v: the specs are %+v", step, specs)
		}
		if last := specs[len(specs)-1]; !last.DefaultDeny[policy.Ingress] || !strings.Contains(last.Subject.String(), step.app) {
			t.Errorf("%+v: these pods are not isolated: %+v", step, last)
		}
	}
}

func TestAnInheritedInvalidPolicyCutsNoTraffic(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	facts := cluster.NewFacts(cluster.FactsConfig{Log: s.log, View: s.log.View, Cluster: testlog.Cluster, Node: testlog.Node})
	if _, err := facts.Append(t.Context(), testlog.Actor, testevent.Endpoint(testlog.Node, "db", 9)); err != nil {
		t.Fatal(err)
	}
	list := func(generation int64, selector, message string) {
		o := ciliumPolicy(t, "a", "endpointSelector: "+selector+", ingres: [{}]")
		o.SetNamespace("default")
		o.SetGeneration(generation)
		condition := map[string]any{"type": conditionValid, "status": "False", "reason": reasonInvalid, "message": message}
		o.Object["status"] = map[string]any{"conditions": []any{condition}}
		s.list("ciliumnetworkpolicies", o)
	}
	const ofLastRelease = "not in force: spec.ingres: unknown field"
	list(1, "{}", ofLastRelease)
	s.round(0, "Warning Invalid CiliumNetworkPolicy/a: "+inheritedMessage)
	written := strings.TrimPrefix(s.conditions["a"], "False Invalid ")
	list(1, "{}", written)
	if specs := s.specsOf("default", "a"); specs != nil {
		t.Errorf("an unchanged policy isolates: %+v", specs)
	}
	list(2, "{}", written)
	if s.specsOf("default", "a") == nil {
		t.Error("a changed policy does not isolate")
	}

	s = newSurveyed(t)
	list(1, "{matchLabels: {app: nobody}}", ofLastRelease)
	if s.specsOf("default", "a") == nil {
		t.Error("a policy that selects no pod yet does not isolate")
	}
}
