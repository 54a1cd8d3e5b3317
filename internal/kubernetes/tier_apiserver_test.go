//go:build apiserver

package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

var adminPolicies = schema.GroupVersionResource{Group: tierGroup, Version: "v1alpha1", Resource: "adminnetworkpolicies"}

// define installs a definition that takes any spec, and conditions as Kubernetes requires them. It serves one of the versions.
func (s *apiServer) define(c *Client, kind, served string, versions ...string) {
	s.Helper()
	var texts []string
	for i, name := range versions {
		texts = append(texts, fmt.Sprintf(`{"name": %q, "served": %t, "storage": %t, "subresources": {"status": {}},
			"schema": {"openAPIV3Schema": {"type": "object", "properties": {
				"spec": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
				"status": {"type": "object", "properties": {"conditions": {"type": "array", "items": {
					"type": "object", "x-kubernetes-preserve-unknown-fields": true, "required": ["reason", "lastTransitionTime"],
					"properties": {"reason": {"type": "string", "minLength": 1}}}}}}}}}}`, name, name == served, i == 0))
	}
	s.apply(c, definitionsResource, fmt.Sprintf(`{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
		"metadata": {"name": "%[1]s.%[2]s", "annotations": {"api-approved.kubernetes.io": "unapproved, only for a test"}},
		"spec": {"group": %[2]q, "scope": "Cluster", "names": {"kind": %[3]q, "plural": %[1]q}, "versions": [%[4]s]}}`,
		resourceOf(kind), tierGroup, kind, strings.Join(texts, ",")))
	s.await("the definition of "+kind, func() bool {
		resource := schema.GroupVersionResource{Group: tierGroup, Version: served, Resource: resourceOf(kind)}
		_, err := c.objects.Resource(resource).List(s.Context(), metav1.ListOptions{})
		return err == nil
	})
}

// awaitReason waits until the condition of an object's newest spec has a reason, and returns all conditions.
func (s *apiServer) awaitReason(c *Client, resource schema.GroupVersionResource, name, reason string) (conditions []metav1.Condition) {
	s.Helper()
	s.await(name+" with the reason "+reason, func() bool {
		o, err := c.objects.Resource(resource).Get(s.Context(), name, metav1.GetOptions{})
		if err != nil {
			return false
		}
		conditions = conditionsOf(o)
		valid := meta.FindStatusCondition(conditions, conditionValid)
		isCurrent := valid != nil && valid.ObservedGeneration == o.GetGeneration()
		return isCurrent && valid.Reason == reason && (valid.Status == metav1.ConditionTrue) == (reason == reasonInForce)
	})
	return conditions
}

// upgradingLog refuses the policy "late" while older is set, as a leader on another node does if some node cannot read it.
type upgradingLog struct {
	Log
	older atomic.Bool
}

func (l *upgradingLog) Append(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	if l.older.Load() && slices.ContainsFunc(events, func(e *eventpb.Event) bool { return e.GetPolicySet().GetRef().GetName() == "late" }) {
		return nil, connect.NewWireError(connect.CodeInvalidArgument, errors.New("node n2 cannot read it"))
	}
	return l.Log.Append(ctx, events...)
}

// withoutRights answers for the API server that varve may not read BaselineAdminNetworkPolicies.
type withoutRights struct{ http.RoundTripper }

func (w withoutRights) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "/baselineadminnetworkpolicies") {
		return &http.Response{StatusCode: http.StatusForbidden, Body: io.NopCloser(strings.NewReader("no rights")), Request: r}, nil
	}
	return w.RoundTripper.RoundTrip(r)
}

func TestPoliciesWithTiersFollowAnAPIServer(t *testing.T) {
	t.Parallel()
	s := newAPIServer(t)
	c := s.client()
	s.await("the namespace of varve", func() bool {
		return c.core.Post().Namespace(c.namespace).Resource("configmaps").
			Body(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: findingsMap}}).Do(t.Context()).Error() == nil
	})
	s.define(c, "AdminNetworkPolicy", "v1alpha1", "v1alpha1")
	s.apply(c, adminPolicies, `{"apiVersion": "policy.networking.k8s.io/v1alpha1", "kind": "AdminNetworkPolicy", "metadata": {"name": "first"},
		"spec": {"priority": 1, "subject": {"namespaces": {}}}}`)

	stored, _ := testlog.Open(t)
	l := &upgradingLog{Log: stored}
	config := s.config()
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return withoutRights{next} })
	restricted, err := NewClient(config, c.namespace)
	if err != nil {
		t.Fatal(err)
	}
	f := &Follower{Client: restricted, Log: l, Cluster: testlog.Cluster, Node: "n1", Logger: slog.New(slog.DiscardHandler)}
	f.Fits = func(_ fsm.View, policies []*policy.Policy) error {
		if slices.ContainsFunc(policies, func(p *policy.Policy) bool { return p.Ref.Name == "huge" }) {
			return errors.New("no room")
		}
		return nil
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); f.Run(ctx) }()
	defer func() { cancel(); <-done }()

	// Pods wait for the policies that exist, but neither for a missing definition nor for missing rights.
	s.await("the note that all policies are listed", func() bool { return epoch.PoliciesListed(l.View()) })
	first, ok := l.View().Policy(policy.Ref{Kind: policy.KindAdminNetworkPolicy, Name: "first"})
	if !ok || first.Revision > l.View().StreamRevision("note/"+epoch.NoteListed) {
		t.Fatalf("pods could start before the policy:\n%s", events(t, stored, 0))
	}

	resource := olderClusterPolicies
	apply := func(name, egress string) {
		t.Helper()
		s.apply(c, resource, fmt.Sprintf(`{"apiVersion": %q, "kind": "ClusterNetworkPolicy", "metadata": {"name": %q},
			"spec": {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "egress": [%s]}}`, resource.GroupVersion(), name, egress))
	}
	inLog := func(name string) *fsm.Policy {
		if p, ok := l.View().Policy(policy.Ref{Kind: policy.KindClusterNetworkPolicy, Name: name}); ok {
			return p
		}
		return nil
	}
	patchStatus := func(of schema.GroupVersionResource, name, status string) {
		t.Helper()
		_, err := c.objects.Resource(of).Patch(ctx, name, types.MergePatchType, []byte(`{"status": `+status+`}`), metav1.PatchOptions{}, "status")
		if err != nil {
			t.Fatal(err)
		}
	}
	const denyEdge = `{"action": "Deny", "to": [{"nodes": {"matchLabels": {"role": "edge"}}}]}`
	s.define(c, "ClusterNetworkPolicy", "v1alpha2", "v1alpha2", "v1beta1")
	apply("floor", `{"action": "Deny", "to": [{}]}`)
	s.awaitReason(c, resource, "floor", reasonReduced)
	patchStatus(resource, "floor",
		`{"conditions": [{"type": "Other", "status": "True", "reason": "Test", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}`)
	apply("floor", denyEdge)
	if conditions := s.awaitReason(c, resource, "floor", reasonInForce); len(conditions) != 2 {
		t.Errorf("the condition of another controller is lost: %v", conditions)
	}

	nodes := schema.GroupVersionResource{Version: "v1", Resource: "nodes"}
	for name, address := range map[string]string{"edge": "192.0.2.1", "inner": "192.0.2.2"} {
		s.apply(c, nodes, fmt.Sprintf(`{"apiVersion": "v1", "kind": "Node", "metadata": {"name": %[1]q, "labels": {"role": %[1]q}}}`, name))
		patchStatus(nodes, name,
			fmt.Sprintf(`{"addresses": [{"type": "Hostname", "address": %q}, {"type": "ExternalIP", "address": %q}]}`, name, address))
	}
	s.await("the address of a Node in the rule", func() bool {
		peers := inLog("floor").Set.Specs[0].Egress[0].Peers
		return len(peers) == 2 && peers[1].GetCidr().GetPrefix() == "192.0.2.1/32"
	})
	floor := inLog("floor").Revision

	resource = clusterPolicies
	s.define(c, "ClusterNetworkPolicy", "v1beta1", "v1alpha2", "v1beta1")
	patchStatus(resource, "floor", `{"conditions": []}`) // so that the follower reads it in the new version
	s.awaitReason(c, resource, "floor", reasonInForce)
	l.older.Store(true)
	for _, name := range []string{"late", "huge", "small"} {
		apply(name, denyEdge)
	}
	s.awaitReason(c, resource, "late", reasonWaiting)
	s.awaitReason(c, resource, "huge", reasonTooLarge)
	s.awaitReason(c, resource, "small", reasonInForce)
	if inLog("late") != nil || inLog("huge") != nil || inLog("floor").Revision != floor {
		t.Errorf("the log should have got only the policy small:\n%s", events(t, stored, floor))
	}
	const want = "policies that do not fit: ClusterNetworkPolicy huge; objects that wait for an upgrade: ClusterNetworkPolicy late; " +
		"kinds that cannot be listed: baselineadminnetworkpolicies"
	s.await("the findings", func() bool { data, err := c.published(ctx); return err == nil && data[keySummary] == want })
	l.older.Store(false)
	s.awaitReason(c, resource, "late", reasonInForce)

	if err := c.objects.Resource(definitionsResource).Delete(ctx, resource.GroupResource().String(), metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.await("the policies to go with their definition", func() bool {
		return inLog("floor") == nil && inLog("late") == nil && inLog("small") == nil
	})
}
