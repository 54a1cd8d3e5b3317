//go:build apiserver

package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/policy"
)

// lateWatches delays the watches of one resource.
type lateWatches struct {
	http.RoundTripper
	resource atomic.Pointer[string]
	lists    atomic.Int32 // of that resource
}

func (l *lateWatches) delays(r *http.Request) bool {
	resource := l.resource.Load()
	return resource != nil && strings.HasSuffix(r.URL.Path, "/"+*resource)
}

func (l *lateWatches) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := l.RoundTripper.RoundTrip(r)
	switch {
	case err == nil && r.URL.Query().Has("watch"):
		answer.Body = lateBody{answer.Body, l, r}
	case l.delays(r):
		l.lists.Add(1)
	}
	return answer, err
}

type lateBody struct {
	io.ReadCloser
	watches *lateWatches
	request *http.Request
}

func (b lateBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	_ = testwait.Poll(b.request.Context(), func(context.Context) error {
		if b.watches.delays(b.request) {
			return errors.New("delayed")
		}
		return nil
	})
	return n, err
}

// followed is an API server with a follower.
type followed struct {
	*apiServer
	c       *Client
	log     *raftlog.Log
	watches lateWatches
	behind  atomic.Bool // no node confirms a revision
	stop    func()
}

func newFollowed(t *testing.T) *followed {
	t.Helper()
	s := &followed{apiServer: newAPIServer(t)}
	s.c = s.client()
	s.log, _ = testlog.Open(t)
	config := s.config()
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { s.watches.RoundTripper = next; return &s.watches })
	client, err := NewClient(config, s.c.namespace)
	if err != nil {
		t.Fatal(err)
	}
	f := &Follower{Client: client, Log: s.log, Cluster: testlog.Cluster, Node: testlog.Node, Logger: slog.New(slog.DiscardHandler)}
	f.InForce = func(context.Context, *fsm.Node, log.Revision) error {
		if s.behind.Load() {
			return errors.New("no answer")
		}
		return nil
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { f.Run(ctx) })
	s.stop = func() { cancel(); running.Wait() }
	t.Cleanup(s.stop)
	s.await("all policies in the log", func() bool { return epoch.PoliciesListed(s.log.View()) })
	return s
}

func (s *followed) namespace(name, labels string) {
	s.Helper()
	s.apply(s.c, namespacesResource,
		fmt.Sprintf(`{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": %q, "labels": %s}}`, name, labels))
}

func (s *followed) policy(namespace, name, spec string) {
	s.Helper()
	s.apply(s.c, cilium, fmt.Sprintf(`{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", `+
		`"metadata": {"namespace": %q, "name": %q}, "spec": %s}`, namespace, name, spec))
}

func (s *followed) remove(resource schema.GroupVersionResource, namespace, name string) {
	s.Helper()
	if err := s.c.objects.Resource(resource).Namespace(namespace).Delete(s.Context(), name, metav1.DeleteOptions{}); err != nil {
		s.Fatal(err)
	}
}

const (
	denyAll   = `{"endpointSelector": {}, "egressDeny": [{"toEntities": ["all"]}]}`
	denyWorld = `{"endpointSelector": {}, "egressDeny": [{"toEntities": ["world"]}]}`
)

func TestPodsAndOlderPolicies(t *testing.T) {
	t.Parallel()
	s := newFollowed(t)
	s.namespace("shop", "{}")
	s.podsWaitForLateWatches()
	s.statusSaysWhoEnforces()
	s.nodesCompareTheirLog()
}

// However late a watch is, a pod enters the log after each change that is older than the pod.
func (s *followed) podsWaitForLateWatches() {
	deny := policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "shop", Name: "deny"}
	for i, c := range []struct {
		resource, what string
		change         func()
	}{
		{cilium.Resource, "a new policy", func() { s.policy("shop", "deny", denyWorld) }},
		{cilium.Resource, "a changed policy", func() { s.policy("shop", "deny", denyAll) }},
		{cilium.Resource, "a deleted policy", func() { s.remove(cilium, "shop", "deny") }},
		{namespacesResource.Resource, "a label of the namespace", func() { s.namespace("shop", `{"tenant": "yes"}`) }},
	} {
		ref := fsm.EndpointRef{Namespace: "shop", Name: fmt.Sprint("pod", i)}
		inLog := func() bool { _, ok := s.log.View().Workload(ref); return ok }
		changed := func() string {
			view := s.log.View()
			n, _ := view.Namespace("shop")
			if p, ok := view.Policy(deny); ok {
				return fmt.Sprint(n, p.Revision)
			}
			return fmt.Sprint(n)
		}
		s.await("the namespace", func() bool { _, ok := s.log.View().Namespace("shop"); return ok })
		before := changed()
		s.watches.lists.Store(0)
		s.watches.resource.Store(&c.resource)
		c.change()
		s.apply(s.c, pods, fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "shop", "name": %q},
			"spec": {"nodeName": "n1", "containers": [{"name": "main", "image": "main"}]}}`, ref.Name))
		s.await("a follower that has got the pod", func() bool { return inLog() || s.watches.lists.Load() > 0 })
		if inLog() {
			s.Errorf("a pod is in the log before %s", c.what)
		}
		s.watches.resource.Store(nil)
		if s.await("the pod", inLog); changed() == before {
			s.Errorf("a pod has overtaken %s", c.what)
		}
	}
}

func (s *followed) statusSaysWhoEnforces() {
	enforced := func(status metav1.ConditionStatus, text string) {
		s.Helper()
		s.await("Enforced with "+text, func() bool {
			o, err := s.c.objects.Resource(cilium).Namespace("shop").Get(s.Context(), "deny", metav1.GetOptions{})
			if err != nil {
				return false
			}
			all := conditionsOf(o)
			c := meta.FindStatusCondition(all, conditionEnforced)
			isCurrent := c != nil && c.ObservedGeneration == o.GetGeneration()
			matches := isCurrent && c.Status == status && strings.Contains(c.Message, text)
			return matches && all[0].Type == conditionValid
		})
	}
	s.policy("shop", "deny", denyWorld)
	enforced(metav1.ConditionTrue, "generation 1")
	s.behind.Store(true)
	s.policy("shop", "deny", denyAll)
	enforced(metav1.ConditionFalse, "node "+testlog.Node+" has not confirmed")
	s.behind.Store(false)
	enforced(metav1.ConditionTrue, "generation 2")
	s.apply(s.c, cilium, `{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "spec": `+denyWorld+`,
		"metadata": {"namespace": "shop", "name": "deny", "annotations": {"policy.varve.net/audit-mode": "Enabled"}}}`)
	enforced(metav1.ConditionFalse, "it is in audit mode")

	nodes := schema.GroupVersionResource{Version: "v1", Resource: nodesName}
	s.apply(s.c, nodes, `{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "stranger"},
		"status": {"conditions": [{"type": "NetworkUnavailable", "status": "False", "reason": "`+reasonUp+`"}]}}`)
	s.policy("shop", "deny", unreadableSelector)
	enforced(metav1.ConditionFalse, "condition Valid")
	s.policy("shop", "deny", denyWorld)
	enforced(metav1.ConditionFalse, "node stranger runs varve")
	s.remove(nodes, "", "stranger")
	enforced(metav1.ConditionTrue, "generation 5")
}

// Without a follower, a node finds out what its log lacks.
func (s *followed) nodesCompareTheirLog() {
	s.stop()
	lacks := func(namespace, want string) {
		s.Helper()
		compare, err := s.c.Policies(s.Context(), testlog.Cluster)
		if err != nil {
			s.Fatal(err)
		}
		if err := compare(s.log.View(), namespace); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			s.Errorf("the log lacks %v, want %q", err, want)
		}
	}
	s.policy("shop", "typo", unreadableSelector)
	s.namespace("empty", "{}")
	s.policy("empty", "deny", denyAll)
	lacks("shop", "")
	lacks("empty", "namespace empty")
	s.policy("shop", "deny", denyAll)
	lacks("shop", "newest version")
	s.remove(cilium, "shop", "deny")
	lacks("shop", "was deleted")
	s.policy("shop", "deny", denyWorld)
	lacks("shop", "newest version")
	s.namespace("shop", "{}")
	lacks("shop", "namespace shop")
}

// unreadableSelector is a spec that passes the CRD's schema, but is invalid and isolates nothing.
const unreadableSelector = `{"endpointSelector": {"matchLabels": {"no key": "a"}}, "ingress": [{}]}`
