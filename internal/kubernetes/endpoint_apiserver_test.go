//go:build apiserver

package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testkube"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/eventpb"
)

// endpointCluster is an API server with a follower that has only the chart's rights.
type endpointCluster struct {
	*edgeCluster
	log      Log
	facts    *cluster.Facts
	follower *Follower
	stop     func()
	requests atomic.Int64 // that write CiliumEndpoints
}

// chart installs the RBAC rules and the admission policy, and waits until they are in force.
func (s *endpointCluster) chart(on bool) {
	s.Helper()
	text, err := exec.CommandContext(s.Context(), "helm", "template", "varve",
		"../../deploy/helm/varve", "--namespace=kube-system", "--kube-version=1.34.0",
		fmt.Sprint("--set=disableEndpointCRD=", !on), "-s=templates/rights.yaml",
		"-s=templates/admission.yaml", "-s=templates/uninstall.yaml").CombinedOutput()
	s.check(err)
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		if !strings.Contains(document, "kind: DaemonSet") && !strings.Contains(document, "kind: Job") {
			s.put("%s", document)
		}
	}
	c := s.as("varve")
	testwait.Until(s.T, "the rights of the chart", func(ctx context.Context) error {
		_, err := c.objects.Resource(endpointsResource).List(ctx, metav1.ListOptions{})
		_, denied := c.objects.Resource(definitionsResource).
			Create(ctx, endpointDefinition(), metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if apierrors.IsForbidden(err) == on || apierrors.IsInvalid(denied) == on {
			return fmt.Errorf("list: %w; CRD: %w", err, denied)
		}
		return nil
	})
}

func (s *endpointCluster) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *endpointCluster) as(account string) *Client {
	config := s.config()
	config.Impersonate.UserName = "system:serviceaccount:kube-system:" + account
	config.Impersonate.Extra = map[string][]string{"authentication.kubernetes.io/node-name": {testlog.Node}}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(r *http.Request) (*http.Response, error) {
			if r.Method != http.MethodGet && strings.Contains(r.URL.Path, "/default/ciliumendpoints") {
				s.requests.Add(1)
			}
			return next.RoundTrip(r)
		})
	})
	c, err := NewClient(config, "kube-system")
	s.check(err)
	return c
}

// restart replaces the follower.
func (s *endpointCluster) restart(on bool) {
	s.stop()
	ctx, cancel := context.WithCancel(s.Context())
	f := &Follower{
		Client: s.as("varve"), Log: s.log, Cluster: testlog.Cluster,
		Node: testlog.Node, Logger: slog.New(slog.DiscardHandler), WriteEndpoints: on,
	}
	var running sync.WaitGroup
	running.Go(func() { f.follow(ctx) })
	s.follower, s.stop = f, func() { cancel(); running.Wait() }
}

// pod makes a pod, and returns its uid.
func (s *endpointCluster) pod(name string) string {
	s.Helper()
	s.put(`{apiVersion: v1, kind: Pod, metadata: {namespace: default, name: %[1]s, labels: {app: %[1]s}}, `+
		`spec: {nodeName: n1, containers: [{name: a, image: a}]}}`, name)
	o, err := s.admin.objects.Resource(pods).Namespace(defaultNS).Get(s.Context(), name, metav1.GetOptions{})
	s.check(err)
	return string(o.GetUID())
}

// connect gives a pod an endpoint with the addresses 10.9.0.last and fd00:9::last, in place of an earlier one.
func (s *endpointCluster) connect(name, uid string, last byte, adopted bool) {
	s.Helper()
	ref := fsm.EndpointRef{Namespace: defaultNS, Name: name}
	testwait.True(s.T, "pod "+name+" in the log", func() bool { w, ok := s.log.View().Workload(ref); return ok && w.UID == uid })
	if old, ok := s.log.View().Endpoint(ref); ok {
		_, err := s.facts.Append(s.Context(), testlog.Actor, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{
			EndpointDeleted: &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: defaultNS, Name: name}, Incarnation: old.Incarnation},
		}})
		s.check(err)
	}
	_, err := s.facts.Append(s.Context(), testlog.Actor, testevent.Endpoint(testlog.Node, name, last, func(e *eventpb.EndpointCreated) {
		e.WorkloadUid, e.Incarnation, e.Adopted = uid, uint64(last), adopted
		e.Addresses = [][]byte{{10, 9, 0, last}, {0xfd, 0, 0, 9, 15: last}}
		if adopted {
			e.Addresses = [][]byte{{10, 8, 0, last}}
		}
	}))
	s.check(err)
}

// ciliums makes an object as Cilium does.
func (s *endpointCluster) ciliums(name, uid string) {
	s.Helper()
	s.put(
		`{apiVersion: cilium.io/v2, kind: CiliumEndpoint,
		metadata: {namespace: default, name: %[1]s, ownerReferences: [{apiVersion: v1, kind: Pod, name: %[1]s, uid: %[2]s}]},
		status: {identity: {id: 7}, networking: {node: 192.0.2.9, addressing: [{ipv4: 10.7.0.1}]}}}`, name, uid)
}

// shows waits until an object in JSON matches a pattern. A missing one is "null".
func (s *endpointCluster) shows(name, pattern string) {
	s.Helper()
	testwait.Until(s.T, name+" with "+pattern, func(ctx context.Context) error {
		text := []byte("null")
		o, err := s.admin.objects.Resource(endpointsResource).Namespace(defaultNS).Get(ctx, name, metav1.GetOptions{})
		if err == nil {
			o.SetManagedFields(nil)
			text, err = o.MarshalJSON()
		}
		if (err != nil && !apierrors.IsNotFound(err)) || !regexp.MustCompile(pattern).Match(text) {
			return fmt.Errorf("%s: %w; findings: %v", text, err, s.follower.endpointFindings.Load())
		}
		return nil
	})
}

func (s *endpointCluster) reports(text string) {
	s.Helper()
	testwait.Until(s.T, "a finding with "+text, func(context.Context) error {
		if found := s.follower.endpointFindings.Load(); !strings.Contains(fmt.Sprint(found), text) {
			return fmt.Errorf("findings: %v", found)
		}
		return nil
	})
}

func (s *endpointCluster) kubectl(args string) string {
	s.Helper()
	program, err := testkube.Program("kubectl")
	s.check(err)
	out, err := exec.CommandContext(s.Context(), program, append([]string{
		"--kubeconfig=/dev/null", "--server=" + s.URL(), "--token=" + testkube.Token, "--insecure-skip-tls-verify", "--cache-dir=" + s.Dir,
	}, strings.Fields(args)...)...).CombinedOutput()
	if err != nil {
		s.Fatalf("kubectl %s: %v: %s", args, err, out)
	}
	return strings.Join(strings.Fields(string(out)), " ")
}

func TestCiliumEndpoints(t *testing.T) {
	t.Parallel()
	s := &endpointCluster{edgeCluster: &edgeCluster{apiServer: newAPIServer(t)}, stop: func() {}}
	s.admin = s.client()
	s.log, s.facts = testlog.Open(t)
	defer func() { s.stop() }()
	objects := s.admin.objects.Resource(endpointsResource).Namespace(defaultNS)
	testwait.True(t, "the namespaces", func() bool {
		return s.admin.core.Get().Resource("namespaces").Name(defaultNS).Do(t.Context()).Error() == nil &&
			s.admin.core.Get().Resource("namespaces").Name("kube-system").Do(t.Context()).Error() == nil
	})

	t.Log("the flag comes before the rights")
	s.chart(false)
	s.restart(true)
	s.reports("disableEndpointCRD=false")
	s.chart(true)
	s.restart(true)
	web := s.pod("web")
	s.connect("web", web, 5, false)
	s.shows("web", `"labels":{"app":"web","varve.net/written":"true"}.*"kind":"Pod","name":"web","uid":"`+web)
	s.put(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {namespace: default, name: shut}, spec: {podSelector: {}}}`)
	s.shows("web", `"ingress":{"enforcing":true`)
	e, _ := s.log.View().Endpoint(fsm.EndpointRef{Namespace: defaultNS, Name: "web"})
	if got, want := s.kubectl("get cep -l app=web"),
		fmt.Sprintf("NAME SECURITY IDENTITY INGRESS ENFORCEMENT EGRESS ENFORCEMENT ENDPOINT STATE IPV4 IPV6 "+
			"web %d enforcing non-enforcing ready 10.9.0.5 fd00:9::5", e.Identity); got != want {
		t.Errorf("kubectl prints\n%s\nwant\n%s", got, want)
	}

	t.Log("another writer writes only what is new")
	before := s.requests.Load()
	s.restart(true)
	s.connect("db", s.pod("db"), 6, false)
	s.shows("db", "10.9.0.6")
	if n := s.requests.Load() - before; n != 1 {
		t.Errorf("%d writes, want 1", n)
	}

	t.Log("objects come back")
	_, err := objects.Patch(t.Context(), "web", types.MergePatchType,
		[]byte(`{"metadata": {"labels": null, "ownerReferences": null, "annotations": {"a": "stays"}}, "status": {"state": "invalid"}}`),
		metav1.PatchOptions{})
	s.check(err)
	s.check(objects.Delete(t.Context(), "db", metav1.DeleteOptions{}))
	s.shows("web", `"stays".*varve.net/written.*`+web+`.*"state":"ready"`)
	s.shows("db", "10.9.0.6")

	t.Log("a pod is made again, and another network connects a pod")
	s.check(s.admin.objects.Resource(pods).Namespace(defaultNS).Delete(t.Context(), "web", *metav1.NewDeleteOptions(0)))
	web = s.pod("web")
	_, err = s.admin.objects.Resource(pods).Namespace(defaultNS).Patch(t.Context(), "db", types.MergePatchType,
		[]byte(`{"status": {"podIPs": [{"ip": "10.7.0.6"}]}}`), metav1.PatchOptions{}, "status")
	s.check(err)
	s.shows("web", "^null")
	s.shows("db", "^null")
	s.connect("web", web, 7, false)
	s.shows("web", web+".*10.9.0.7")

	t.Log("of Cilium's objects, varve takes only that of a pod which it has connected")
	chained, moved := s.pod("chained"), s.pod("moved")
	s.ciliums("other", s.pod("other"))
	s.ciliums("chained", chained)
	s.ciliums("moved", moved)
	s.connect("chained", chained, 8, true)
	s.connect("moved", moved, 9, false)
	s.shows("moved", `"networking":{"addressing":\[{"ipv4":"10.9.0.9","ipv6":"fd00:9::9"}\]}`)
	s.reports("what Cilium does")
	s.refusesOtherWrites()

	t.Log("switched off")
	s.stop()
	s.chart(false)
	s.restart(false)
	s.reports("kubectl delete crd")
	s.stop()

	t.Log("uninstalled")
	s.chart(true)
	s.check(s.as("varve-uninstall").deleteEndpoints(t.Context()))
	if got := s.kubectl("get ciliumendpoints --no-headers"); got != "chained 7 10.7.0.1 other 7 10.7.0.1" {
		t.Errorf("after the uninstall there are: %s", got)
	}

	t.Log("a CRD that exists stays as it is, and a deleted one comes back")
	_, err = s.admin.objects.Resource(definitionsResource).Patch(t.Context(), "ciliumendpoints.cilium.io", types.JSONPatchType,
		[]byte(`[{"op": "add", "path": "/spec/versions/0/subresources", "value": {"status": {}}}]`), metav1.PatchOptions{})
	s.check(err)
	testwait.Until(t, "the subresource", func(ctx context.Context) error {
		_, err := objects.Get(ctx, "other", metav1.GetOptions{}, "status")
		return err
	})
	s.restart(true)
	s.reports("does not store its status")
	s.check(s.admin.objects.Resource(definitionsResource).Delete(t.Context(), "ciliumendpoints.cilium.io", metav1.DeleteOptions{}))
	s.shows("chained", "10.8.0.8")
	s.shows("web", "10.9.0.7")
}

// refusesOtherWrites tries the admission policy.
func (s *endpointCluster) refusesOtherWrites() {
	objects := s.as("varve").objects.Resource(endpointsResource).Namespace(defaultNS)
	const label, owner = "labels: {varve.net/written: 'true'}", "ownerReferences: [{apiVersion: v1, kind: Pod, name: x, uid: u}]"
	for text, allowed := range map[string]bool{
		"metadata: {name: x, " + label + ", " + owner + "}":                                        true,
		"metadata: {name: x, " + label + "}":                                                       false,
		"metadata: {name: x, " + owner + "}":                                                       false,
		"metadata: {name: z, " + label + ", " + owner + "}":                                        false,
		"metadata: {name: x, " + label + ", " + owner + ", finalizers: [a.example/b]}":             false,
		"metadata: {name: x, " + label + ", " + owner + "}, status: {networking: {node: 1.2.3.4}}": false,
	} {
		o := &unstructured.Unstructured{}
		s.check(yaml.Unmarshal([]byte("{apiVersion: cilium.io/v2, kind: CiliumEndpoint, "+text+"}"), o))
		if _, err := objects.Create(s.Context(), o, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); (err == nil) != allowed {
			s.Errorf("%s: %v", text, err)
		}
	}
	if err := objects.Delete(s.Context(), "other", metav1.DeleteOptions{}); !apierrors.IsInvalid(err) {
		s.Errorf("delete an object of Cilium: %v", err)
	}
}
