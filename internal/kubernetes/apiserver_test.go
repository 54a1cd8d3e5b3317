//go:build apiserver

package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/retry"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// patience is how long a single step may take on a busy machine.
const patience = 3 * time.Minute

// apiServer is a real API server with its etcd.
type apiServer struct {
	*testing.T
	testkube.ControlPlane
	flags []string // more flags of the API server
	stop  func()
}

func newAPIServer(t *testing.T, flags ...string) *apiServer {
	t.Helper()
	s := &apiServer{T: t, flags: flags, ControlPlane: testkube.ControlPlane{
		Dir: t.TempDir(), Address: netip.MustParseAddrPort(fmt.Sprint("127.0.0.1:", freePort(t))), EtcdPort: freePort(t), EtcdPeerPort: freePort(t),
	}}
	s.run("etcd", s.EtcdArgs()...)
	if err := s.WriteFiles(); err != nil {
		t.Fatal(err)
	}
	s.start()
	return s
}

var portsTried atomic.Int32

// freePort returns a port below those that the kernel gives to clients, which could take it before the server does.
func freePort(t *testing.T) int {
	t.Helper()
	const first, count = 20_000, 10_000
	for range count {
		port := first + (100*os.Getpid()+int(portsTried.Add(1)))%count
		if l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", fmt.Sprint("127.0.0.1:", port)); err == nil && l.Close() == nil {
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

// run starts a program. It ends at the end of the test, or when the returned function is called.
func (s *apiServer) run(name string, args ...string) (stop func()) {
	s.Helper()
	program, err := testkube.Program(name)
	if err != nil {
		s.Fatal(err)
	}
	output, err := os.OpenFile(filepath.Join(s.Dir, name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Start(); err != nil {
		s.Fatal(err)
	}
	stop = func() {
		cancel()
		_ = cmd.Wait() // the error only says that it was killed
		output.Close()
	}
	s.Cleanup(stop)
	return stop
}

func (s *apiServer) start() {
	s.Helper()
	s.stop = s.run("kube-apiserver", append(s.APIServerArgs(), s.flags...)...)
	c := s.client()
	s.await("an API server that is ready", func() bool {
		return c.core.Get().AbsPath("/readyz").Do(s.Context()).Error() == nil
	})
}

func (s *apiServer) client() *Client {
	s.Helper()
	c, err := NewClient(s.config(), "kube-system")
	if err != nil {
		s.Fatal(err)
	}
	return c
}

func (s *apiServer) config() *rest.Config {
	return &rest.Config{Host: s.URL(), BearerToken: testkube.Token, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}
}

func (s *apiServer) await(what string, is func() bool) {
	s.Helper()
	for end := time.Now().Add(patience); !is(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			text, _ := os.ReadFile(filepath.Join(s.Dir, "kube-apiserver.log"))
			s.Fatalf("waited in vain for %s; the API server says:\n%s", what, text[max(0, len(text)-2000):])
		}
	}
}

// apply creates or replaces an object.
func (s *apiServer) apply(c *Client, resource schema.GroupVersionResource, text string) {
	s.Helper()
	o := &unstructured.Unstructured{}
	if err := o.UnmarshalJSON([]byte(text)); err != nil {
		s.Fatal(err)
	}
	objects := c.objects.Resource(resource).Namespace(o.GetNamespace())
	_, err := objects.Create(s.Context(), o, metav1.CreateOptions{FieldManager: "kubectl"})
	if apierrors.IsAlreadyExists(err) {
		err = retry.RetryOnConflict(retry.DefaultBackoff, func() error { // the follower may write the status meanwhile
			there, err := objects.Get(s.Context(), o.GetName(), metav1.GetOptions{})
			if err != nil {
				return err
			}
			o.SetResourceVersion(there.GetResourceVersion())
			_, err = objects.Update(s.Context(), o, metav1.UpdateOptions{FieldManager: "kubectl"})
			return err
		})
	}
	if err != nil {
		s.Fatal(err)
	}
}

// events returns the events in the log after a revision.
func events(t *testing.T, l log.Reader, after log.Revision) string {
	t.Helper()
	var out strings.Builder
	head, _ := l.Head()
	if err := l.Read(t.Context(), after+1, head, func(r log.Record) error {
		e, err := log.Unmarshal(r.Event)
		fmt.Fprintln(&out, r.Revision, r.Outcome, e)
		return err
	}); err != nil {
		t.Error(err)
	}
	return out.String()
}

var (
	pods      = schema.GroupVersionResource{Version: "v1", Resource: "pods"}
	ranges    = schema.GroupVersionResource{Group: "cilium.io", Version: "v2", Resource: "ciliumcidrgroups"}
	cilium    = schema.GroupVersionResource{Group: "cilium.io", Version: "v2", Resource: "ciliumnetworkpolicies"}
	defaultNS = metav1.NamespaceDefault
)

// Changes at a real API server must appear in the log, and their results in the status of the objects. After
// a restart of the API server, or when another node follows it, nothing may be appended again.
func TestTheLogFollowsAnAPIServer(t *testing.T) {
	s := newAPIServer(t)
	l, _ := testlog.Open(t)
	follow := func(node string) (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		f := &Follower{
			Client: s.client(), Log: l, Cluster: testlog.Cluster, Node: node, Authority: "authority", Addresses: func() []string { return []string{"192.0.2.1:4747"} },
			Logger: slog.New(slog.DiscardHandler),
		}
		go func() { defer close(done); f.Run(ctx) }()
		return func() { cancel(); <-done }
	}
	stop := follow("n1")
	defer func() { stop() }()
	c := s.client()

	s.await("the definitions of policies", func() bool {
		_, err := c.objects.Resource(cilium).List(t.Context(), metav1.ListOptions{})
		return err == nil
	})
	s.apply(c, pods, `{"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "default", "name": "web", "labels": {"app": "web"}},
		"spec": {"nodeName": "n1", "containers": [{"name": "web", "image": "web"}]}}`)
	s.apply(c, servicesResource, `{"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "default", "name": "web"},
		"spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}}`)
	s.apply(c, slicesResource, `{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
		"metadata": {"namespace": "default", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
		"endpoints": [{"addresses": ["10.9.0.7"]}], "ports": [{"port": 8080, "protocol": "TCP"}]}`)
	s.apply(c, cilium, `{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"namespace": "default", "name": "web"},
		"spec": {"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"fromCIDRSet": [{"cidrGroupRef": "offices"}]}]}}`)
	s.apply(c, ranges, `{"apiVersion": "cilium.io/v2", "kind": "CiliumCIDRGroup", "metadata": {"name": "offices"}, "spec": {"externalCIDRs": ["192.0.2.0/24"]}}`)
	s.apply(c, cilium, `{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"namespace": "default", "name": "typo"}, 
		"spec": {"endpointSelector": {"matchLabels": {"no key": "a"}}, "ingress": [{}]}}`)
	ref := policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: defaultNS, Name: "web"}
	inLog := func() bool {
		view := l.View()
		_, pod := view.Workload(fsm.EndpointRef{Namespace: defaultNS, Name: "web"})
		p, set := view.Policy(ref)
		set = set && len(p.Policy.Specs[0].Rules[0].Peers) == 1 // whether the rule has the range
		x, served := view.Service(fsm.ServiceRef{Namespace: defaultNS, Name: "web"})
		backends := 0
		for range view.BackendsIn(fsm.BackendsRef{Namespace: defaultNS, Name: "web-1"}) {
			backends++
		}
		return pod && set && served && len(x.ClusterIPs) == 1 && backends == 1
	}
	s.await("pod, policy, service and backend in the log", inLog)
	for name, want := range map[string]string{"web": "True", "typo": "False"} {
		s.await(fmt.Sprintf("policy %s with Valid=%s", name, want), func() bool {
			o, err := c.objects.Resource(cilium).Namespace(defaultNS).Get(t.Context(), name, metav1.GetOptions{})
			return err == nil && strings.Contains(fmt.Sprint(o.Object["status"]), "status:"+want)
		})
	}
	s.await("a group of ranges that is valid", func() bool {
		o, err := c.objects.Resource(ranges).Get(t.Context(), "offices", metav1.GetOptions{})
		return err == nil && strings.Contains(fmt.Sprint(o.Object["status"]), "status:True")
	})
	s.await("an event that says why", func() bool {
		var events corev1.EventList
		err := c.core.Get().Namespace(defaultNS).Resource("events").Do(t.Context()).Into(&events)
		return err == nil && slices.ContainsFunc(events.Items, func(e corev1.Event) bool { return strings.Contains(e.Message, "no key") })
	})

	// Pods are appended last. So when the pod is in the log, everything before it was handled.
	sign := func(name string) {
		t.Helper()
		s.apply(c, pods, fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "default", "name": %q},
			"spec": {"nodeName": "n1", "containers": [{"name": "main", "image": "main"}]}}`, name))
		s.await("pod "+name, func() bool { _, ok := l.View().Workload(fsm.EndpointRef{Namespace: defaultNS, Name: name}); return ok })
	}
	sign("before")
	before := l.View().Revision()
	s.stop()
	s.start()
	sign("restarted")
	stop()
	stop = follow("n2")
	sign("succeeded")
	if !inLog() {
		t.Errorf("the log lost what it had; its last events:\n%s", events(t, l, before))
	}
	if now := l.View().Revision(); now != before+2 {
		t.Errorf("a restart and another follower appended %d events, want the two pods:\n%s", now-before, events(t, l, before))
	}
	if err := c.core.Patch(types.MergePatchType).Namespace(defaultNS).Resource("pods").Name("web").SubResource("status").
		Body([]byte(`{"status": {"podIPs": [{"ip": "10.9.0.7"}]}}`)).Do(t.Context()).Error(); err != nil {
		t.Fatal(err)
	}
	s.await("the running pod of n1 by its address", func() bool {
		here, err := c.Running(t.Context(), "n1")
		there, other := c.Running(t.Context(), "n2")
		w := here[netip.MustParseAddr("10.9.0.7")]
		return err == nil && other == nil && len(here) == 1 && len(there) == 0 && w.GetRef().GetName() == "web" && w.GetUid() != ""
	})
	if err := c.objects.Resource(cilium).Namespace(defaultNS).Delete(t.Context(), "web", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.await("a policy that is gone", func() bool { _, ok := l.View().Policy(ref); return !ok })
}
