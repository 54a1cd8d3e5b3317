package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const podName = "statefulset.kubernetes.io/pod-name"

// manifestOf returns an object of the namespace shop.
func manifestOf(t *testing.T, apiVersion, kind, name, rest string) *unstructured.Unstructured {
	t.Helper()
	o := &unstructured.Unstructured{}
	text, err := yaml.YAMLToJSON(fmt.Appendf(nil, "{apiVersion: %s, kind: %s, "+
		"metadata: {namespace: shop, name: %s, creationTimestamp: '2026-01-01T00:00:00Z'}, %s}", apiVersion, kind, name, rest))
	if err = errors.Join(err, o.UnmarshalJSON(text)); err != nil {
		t.Fatal(err)
	}
	o.SetUID(types.UID("uid-" + name))
	return o
}

func ciliumPolicy(t *testing.T, name, spec string) *unstructured.Unstructured {
	t.Helper()
	return manifestOf(t, "cilium.io/v2", "CiliumNetworkPolicy", name, "spec: {"+spec+"}")
}

func statefulPod(i int) *corev1.Pod {
	name := fmt.Sprint("db-", i)
	return pod(name, "u-"+name, map[string]string{
		"app": "db", podName: name, "apps.kubernetes.io/pod-index": fmt.Sprint(i), "controller-revision-hash": "h",
	})
}

// checkedLog appends one event at a time, and calls check after each.
type checkedLog struct {
	Log
	check func()
}

func (l checkedLog) Append(ctx context.Context, events ...*eventpb.Event) (results []log.Result, err error) {
	for _, e := range events {
		r, err := l.Log.Append(ctx, e)
		if err != nil {
			return nil, err
		}
		results = append(results, r...)
		l.check()
	}
	return results, nil
}

// At every revision, each selector in the log must select the same pods as with all their labels. Only the pods
// that need a label may have it.
func TestSelectingOneMember(t *testing.T) {
	t.Parallel()
	s := newStation(t)
	members := []*corev1.Pod{statefulPod(0), statefulPod(1), statefulPod(2), statefulPod(3)}
	s.Log = checkedLog{s.log, func() {
		for p := range s.log.View().Policies() {
			for pb := range podSelectors(p.Set) {
				selector, err := policy.CompileSelector(pb)
				if err != nil {
					t.Fatal(err)
				}
				matches := func(labels map[string]string) bool {
					return selector.Matches(policy.EndpointLabels(testlog.Cluster, "shop", nil, labels, ""))
				}
				for _, m := range members {
					if w := s.workload(m.Name); w != nil && matches(w.Labels) != matches(m.Labels) {
						t.Errorf("at revision %d, %s is wrong about %s with %v", s.log.View().Revision(), selector, m.Name, w.Labels)
					}
				}
			}
		}
	}}
	identities := func(after string, want int) {
		t.Helper()
		s.append(1) // the sources of this test have no fixed order
		sets := map[string]bool{}
		for w := range s.log.View().Workloads() {
			sets[fmt.Sprint(w.Labels)] = true
		}
		if len(sets) != want {
			t.Errorf("after %s the pods have the labels %v, want %d identities", after, sets, want)
		}
	}
	s.list(podsName, members[0], members[1], members[2])
	identities("the start", 1)
	policies := s.sources["ciliumnetworkpolicies"]
	s.list(policies.name)
	for _, c := range []struct {
		spec       string
		identities int
	}{
		{`endpointSelector: {matchLabels: {NAME: db-0}}, ingress: [{}]`, 2},
		{`endpointSelector: {}, ingressDeny: [{fromEndpoints: [{matchLabels: {"k8s:NAME": db-1}}]}]`, 2},
		{
			`endpointSelector: {}, ` +
				`egress: [{toEndpoints: [{matchExpressions: [{key: apps.kubernetes.io/pod-index, operator: NotIn, values: ["0", "1"]}]}]}]`, 3,
		},
		{`endpointSelector: {matchExpressions: [{key: controller-revision-hash, operator: DoesNotExist}]}, egress: [{}]`, 1},
		{`endpointSelector: {}, egress: [{toEndpoints: [{matchLabels: {NAME: db-0, io.kubernetes.pod.namespace: other}}]}]`, 1},
		{`endpointSelector: {matchLabels: {NAME: db-3}}, ingress: [{}]`, 1},
	} {
		if err := policies.Update(ciliumPolicy(t, "p", strings.ReplaceAll(c.spec, "NAME", podName))); err != nil {
			t.Fatal(err)
		}
		s.append(1)
		p, ok := s.log.View().Policy(policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "shop", Name: "p"})
		if !ok || p.Revision+4 < s.log.View().Revision() {
			t.Fatalf("%s is not in the log", c.spec)
		}
		identities(c.spec, c.identities)
	}
	if err := s.sources[podsName].Add(members[3]); err != nil {
		t.Fatal(err)
	}
	identities("a selected pod has come", 2)
	if err := policies.Delete(ciliumPolicy(t, "p", "")); err != nil {
		t.Fatal(err)
	}
	s.append(1)
	identities("the policy has gone", 1)

	// A node that asks for a pod itself does not know which policies will come before the pod.
	if asked := workloadOf(members[0]).Labels; !maps.Equal(asked, members[0].Labels) {
		t.Errorf("a node gets the labels %v", asked)
	}
}

// A new follower must not append a policy before it can label the pods that are in the log.
func TestAPolicyForOneMemberWaitsForThePods(t *testing.T) {
	t.Parallel()
	s := newStation(t)
	s.list(podsName, statefulPod(0))
	s.sources[podsName] = newSource(t.Context(), s.pods(), s.log.View, func() {})
	head := s.log.View().Revision()
	s.list("networkpolicies",
		networkPolicy("one", map[string]any{"podSelector": map[string]any{"matchLabels": map[string]any{podName: "db-0"}}}))
	if now := s.log.View().Revision(); now != head {
		t.Errorf("%d events before the list of pods", now-head)
	}
	s.list(podsName, statefulPod(0))
	p, ok := s.log.View().Policy(policy.Ref{Kind: policy.KindNetworkPolicy, Namespace: "shop", Name: "one"})
	if w := s.workload("db-0"); !ok || w.Labels[podName] != "db-0" || w.Revision > p.Revision {
		t.Errorf("the pod is %+v, the policy %+v", w, p)
	}
}

func TestAServiceOfOneMemberAsPeer(t *testing.T) {
	t.Parallel()
	s := newStation(t)
	s.list("services", manifestOf(t, "v1", "Service", "first",
		`spec: {clusterIP: 10.96.0.9, clusterIPs: [10.96.0.9], ports: [{port: 80}], selector: {`+podName+`: db-0}}`))
	s.list("ciliumnetworkpolicies", ciliumPolicy(t, "p", `endpointSelector: {}, egress: [{toServices: [{k8sService: {serviceName: first}}]}]`))
	s.list(podsName, statefulPod(0), statefulPod(1))
	if first, second := s.workload("db-0").Labels, s.workload("db-1").Labels; first[podName] != "db-0" || len(second) != 1 {
		t.Errorf("the pods have the labels %v and %v", first, second)
	}
}

// During a fallback a pod starts with the identity of its workload. A later policy must find its own labels.
func TestAPodThatStartedWithoutTheLog(t *testing.T) {
	t.Parallel()
	s := newStation(t)
	s.list(podsName, statefulPod(0))
	started := statefulPod(1)
	started.Status.PodIPs = []corev1.PodIP{{IP: "10.9.0.5"}}
	if got := s.Client.FilterLabels(s.log.View(), workloadOf(started)).Labels; !maps.Equal(got, s.workload("db-0").Labels) {
		t.Errorf("it needs a new identity for %v", got)
	}
	policies := s.sources["ciliumnetworkpolicies"]
	selects := ciliumPolicy(t, "p", `endpointSelector: {matchLabels: {`+podName+`: db-1}}, ingress: [{}]`)
	err := errors.Join(s.sources[podsName].Add(started), policies.Replace([]any{selects}, ""))
	if err = errors.Join(err, s.labelPods(t.Context(), policies.take(batch), []*source{s.sources[podsName]}, 1)); err != nil {
		t.Fatal(err)
	}
	if w := s.workload("db-1"); w == nil || w.Labels[podName] != "db-1" {
		t.Errorf("before its policy, the pod is %+v", w)
	}
}
