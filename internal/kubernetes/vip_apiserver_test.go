//go:build apiserver

package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
)

// edgeCluster is an API server with followers that have only the rights of the manifest.
type edgeCluster struct {
	*apiServer
	admin  *Client
	writes atomic.Int64 // of statuses, by followers
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// accountClient returns a client with the account of varve's pods.
func (s *edgeCluster) accountClient() *Client {
	config := s.config()
	config.Impersonate.UserName = "system:serviceaccount:kube-system:varve"
	config.Impersonate.Extra = map[string][]string{"authentication.kubernetes.io/node-name": {testlog.Node}}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(r *http.Request) (*http.Response, error) {
			if strings.HasSuffix(r.URL.Path, "/status") {
				s.writes.Add(1)
			}
			return next.RoundTrip(r)
		})
	})
	c, err := NewClient(config, "kube-system")
	if err != nil {
		s.Fatal(err)
	}
	return c
}

func (s *edgeCluster) follow(l Log) (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	done := make(chan struct{})
	f := &Follower{
		Client: s.accountClient(), Log: l, Cluster: testlog.Cluster, Node: testlog.Node, Logger: slog.New(slog.DiscardHandler),
		Edge: VIPSettings{Pools: true, L2: true, BGP: true, SecretsNamespace: defaultNS},
	}
	go func() { defer close(done); f.Run(ctx) }()
	stop = func() { cancel(); <-done }
	s.Cleanup(stop)
	return stop
}

// put applies an object in YAML.
func (s *edgeCluster) put(format string, args ...any) {
	s.Helper()
	text, err := yaml.YAMLToJSON(fmt.Appendf(nil, format, args...))
	o := &unstructured.Unstructured{}
	if err != nil || o.UnmarshalJSON(text) != nil {
		s.Fatalf("%v in %s", err, format)
	}
	resource := o.GroupVersionKind().GroupVersion().WithResource(resourceOf(o.GetKind()))
	s.await("the definition of "+o.GetKind(), func() bool {
		_, err := s.admin.objects.Resource(resource).List(s.Context(), metav1.ListOptions{Limit: 1})
		return err == nil
	})
	s.apply(s.admin, resource, string(text))
}

// install applies the manifest without its pods, after replacing texts.
func (s *edgeCluster) install(oldNew ...string) {
	s.Helper()
	text, err := os.ReadFile("../../deploy/kubernetes/varve.yaml")
	if err != nil {
		s.Fatal(err)
	}
	for document := range strings.SplitSeq(strings.NewReplacer(oldNew...).Replace(string(text)), "\n---\n") {
		if !strings.Contains(document, "kind: DaemonSet") {
			s.put("%s", document)
		}
	}
}

func (s *edgeCluster) object(kind, name string) *unstructured.Unstructured {
	s.Helper()
	objects := s.admin.objects.Resource(servicesResource).Namespace(defaultNS)
	if k, ok := vip.FindKind(kind); ok {
		objects = s.admin.objects.Resource(schema.GroupVersionResource{Group: ciliumGroup, Version: "v2alpha1", Resource: k.Resource})
	}
	o, err := objects.Get(s.Context(), name, metav1.GetOptions{})
	if err != nil {
		s.Fatal(err)
	}
	return o
}

// awaitCondition waits until "STATUS REASON MESSAGE" of a condition has a text.
func (s *edgeCluster) awaitCondition(kind, name, condition, want string) {
	s.Helper()
	s.await(fmt.Sprintf("%s %s with %s: %s", kind, name, condition, want), func() bool {
		o := s.object(kind, name)
		c := meta.FindStatusCondition(conditionsOf(o), condition)
		return c != nil && c.ObservedGeneration == o.GetGeneration() &&
			strings.Contains(fmt.Sprint(c.Status, " ", c.Reason, " ", c.Message), want)
	})
}

func (s *edgeCluster) ingress(name string) (out []string) {
	entries, _, _ := unstructured.NestedSlice(s.object("Service", name).Object, "status", "loadBalancer", "ingress")
	for _, e := range entries {
		for _, key := range []string{"hostname", "ip"} {
			if text, ok := e.(map[string]any)[key].(string); ok {
				out = append(out, text)
			}
		}
	}
	return out
}

func (s *edgeCluster) awaitIngress(name string, want ...string) {
	s.Helper()
	s.await(fmt.Sprintf("service %s at %v", name, want), func() bool { return slices.Equal(s.ingress(name), want) })
}

func (s *edgeCluster) balancer(name, spec, ingress string) {
	s.Helper()
	s.put(`{apiVersion: v1, kind: Service, metadata: {namespace: default, name: %s}, spec: {type: LoadBalancer, ports: [{port: 80}], %s}}`,
		name, spec)
	if ingress == "" {
		return
	}
	if _, err := s.admin.objects.Resource(servicesResource).Namespace(defaultNS).Patch(s.Context(), name, types.MergePatchType,
		[]byte(`{"status": {"loadBalancer": {"ingress": [`+ingress+`]}}}`), metav1.PatchOptions{FieldManager: "other"}, "status"); err != nil {
		s.Fatal(err)
	}
}

func (s *edgeCluster) pool(name, cidr string) {
	s.Helper()
	s.put(`{apiVersion: cilium.io/v2alpha1, kind: CiliumLoadBalancerIPPool, metadata: {name: %s}, spec: {blocks: [{cidr: %s}]}}`, name, cidr)
}

func (s *edgeCluster) deletePool(name string) {
	s.Helper()
	pools := schema.GroupVersionResource{Group: ciliumGroup, Version: "v2alpha1", Resource: poolsName}
	if err := s.admin.objects.Resource(pools).Delete(s.Context(), name, metav1.DeleteOptions{}); err != nil {
		s.Fatal(err)
	}
}

// inLog waits until the log has a Service, with as many addresses from its status.
func (s *edgeCluster) inLog(l Log, name string, reported int) {
	s.Helper()
	s.await("service "+name+" in the log", func() bool {
		x, ok := l.View().Service(fsm.ServiceRef{Namespace: defaultNS, Name: name})
		hasAddresses := ok && x.Allocation != nil && len(x.Allocation.Reported) == reported
		return ok && (reported == 0 || hasAddresses)
	})
}

func TestLoadBalancersFollowAnAPIServer(t *testing.T) {
	t.Parallel()
	s := &edgeCluster{apiServer: newAPIServer(t)}
	s.admin = s.client()
	s.await("the namespaces", func() bool {
		get := func(name string) error {
			return s.admin.core.Get().Resource("namespaces").Name(name).Do(t.Context()).Error()
		}
		return get(defaultNS) == nil && get("kube-system") == nil
	})
	// An older Cilium has left a definition without v2, a pool, and Services with addresses.
	older := vip.Kinds()[0]
	older.Versions = []string{"v2alpha1"}
	if _, err := s.admin.objects.Resource(definitionsResource).Create(t.Context(), edgeDefinition(older), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	s.pool("lan", "198.51.100.0/30")
	s.balancer("new", "", `{"hostname": "a.example"}`)
	s.balancer("old", "", `{"ip": "198.51.100.0"}`)
	s.balancer("foreign", "loadBalancerClass: example.org/other", "")

	// An older manifest lets varve list these kinds, and no more.
	s.install("overrides\n  verbs: [get, list, watch]", "overrides\n  verbs: [list]", "[services/status]", "[none]")
	s.put(`{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {namespace: default, name: bgp}, ` +
		`rules: [{apiGroups: [""], resources: [secrets], verbs: [get]}]}`)
	s.put(`{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {namespace: default, name: bgp},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: bgp},
  subjects: [{kind: ServiceAccount, namespace: kube-system, name: varve}]}`)
	l, _ := testlog.Open(t)
	stop := s.follow(l)
	s.inLog(l, "foreign", 0)
	s.await("the finding that rights are missing", func() bool {
		data, err := s.admin.published(t.Context())
		return err == nil && strings.Contains(data[keyFindings], poolsName+": varve may not follow this kind")
	})
	if _, ok := l.View().VIPConfig(eventpb.EdgeKind_ADDRESS_POOL, "lan"); ok || s.writes.Load() > 0 {
		t.Fatalf("without the rights: pool in the log: %t, %d writes", ok, s.writes.Load())
	}

	stop()
	s.install()
	stop = s.follow(l)
	s.awaitIngress("new", "a.example", "198.51.100.1")
	s.awaitCondition("Service", "old", conditionSatisfied, "True satisfied")
	s.awaitCondition("pool", "lan", conditionAvailable, "noreason 2")
	s.balancer("asks", "loadBalancerIP: 203.0.113.9", "")
	s.awaitCondition("Service", "asks", conditionSatisfied, "False no_pool it asks for 203.0.113.9")
	s.pool("more", "198.51.100.0/24")
	s.awaitCondition("pool", "more", conditionPoolConflict, "True cidr_overlap")
	s.pool("more", "203.0.113.0/24")
	s.awaitCondition("pool", "more", conditionPoolConflict, "False")
	s.awaitIngress("asks", "203.0.113.9")
	s.awaitCondition("pool", "more", conditionUsed, "noreason 1")

	const object = `{apiVersion: cilium.io/%s, kind: %s, metadata: {name: %s}, spec: {%s}}`
	s.put(object, "v2alpha1", "CiliumL2AnnouncementPolicy", "lan", "loadBalancerIPs: true, nodeSelector: {matchLabels: {role: edge}}")
	s.awaitCondition("CiliumL2AnnouncementPolicy", "lan", conditionNoNode, "True")
	s.put(object, "v2alpha1", "CiliumL2AnnouncementPolicy", "lan", "interfaces: ['(']")
	s.awaitCondition("CiliumL2AnnouncementPolicy", "lan", "io.cilium/bad-interface-regex", "True")
	s.awaitCondition("CiliumL2AnnouncementPolicy", "lan", conditionValid, "False Invalid the previous version stays in force")
	const instances = "bgpInstances: [{name: i, localASN: 65001, " +
		"peers: [{name: p, peerAddress: 192.0.2.254, peerASN: 65000, peerConfigRef: {name: router}}]}]"
	s.put(object, "v2", "CiliumBGPClusterConfig", "first", instances)
	s.awaitCondition("CiliumBGPClusterConfig", "first", conditionNoPeerConfigs, "True")
	s.put(object, "v2alpha1", "CiliumBGPClusterConfig", "a-second", instances)
	s.awaitCondition("CiliumBGPClusterConfig", "a-second", conditionSameNode, "True")
	s.put(object, "v2", "CiliumBGPPeerConfig", "router", "authSecretRef: password, bfd: {detectMultiplier: 5}")
	s.awaitCondition("CiliumBGPPeerConfig", "router", conditionNoSecret, "default/password does not exist")
	s.awaitCondition("CiliumBGPPeerConfig", "router", conditionValid, "True InForce spec.families: nothing is announced")
	for _, name := range []string{"first", "a-second"} {
		s.awaitCondition("CiliumBGPClusterConfig", name, conditionNoPeerConfigs, "False")
	}
	if c, ok := l.View().VIPConfig(eventpb.EdgeKind_BGP_PEER_CONFIG, "router"); !ok || c.Set.BgpPeerConfig.GetBfd().GetMultiplier() != 5 {
		t.Errorf("the peer config is %v", c)
	}
	s.inLog(l, "new", 1)
	s.inLog(l, "asks", 1)

	// Another follower finds nothing to do. A new log changes nothing in Kubernetes either, except counts for a moment.
	stop()
	writes, revision := s.writes.Load(), l.View().Revision()
	stop = s.follow(l)
	s.put(object, "v2", "CiliumBGPNodeConfigOverride", "sign", "bgpInstances: [{name: i, routerID: 192.0.2.1}]")
	s.awaitCondition("CiliumBGPNodeConfigOverride", "sign", conditionValid, "True")
	writes = s.writes.Load() - writes
	if writes != 1 || l.View().Revision() != revision+1 {
		t.Errorf("for one object there were %d writes, and the events\n%s", writes, events(t, l, revision))
	}
	stop()
	l, _ = testlog.Open(t)
	s.balancer("a-later", "", "")
	s.follow(l)
	s.awaitIngress("a-later", "198.51.100.2")
	s.awaitIngress("old", "198.51.100.0")
	s.awaitIngress("new", "a.example", "198.51.100.1")

	s.deletePool("more")
	s.awaitIngress("asks")
	s.deletePool("lan")
	s.awaitIngress("new", "a.example")
	s.await("a Service without the condition", func() bool { return len(conditionsOf(s.object("Service", "asks"))) == 0 })
	if o := s.object("Service", "foreign"); len(conditionsOf(o))+len(s.ingress("foreign")) > 0 {
		t.Errorf("a Service of another class has the status %v", o.Object["status"])
	}
	_, err := s.accountClient().objects.Resource(servicesResource).Namespace(defaultNS).Patch(t.Context(), "old", types.MergePatchType,
		[]byte(`{"metadata": {"labels": {"a": "b"}}}`), metav1.PatchOptions{}, "status")
	if err == nil {
		t.Error("varve's account can change the labels of a Service")
	}
}
