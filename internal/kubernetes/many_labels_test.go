package kubernetes

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// lastFeature is the label of manyLabels that is left out first.
const lastFeature = "example.org/f99"

// manyLabels returns 301 labels.
func manyLabels() map[string]string {
	labels := map[string]string{"role": "locked"}
	for i := range 300 {
		labels[fmt.Sprint("example.org/f", i)] = "x"
	}
	return labels
}

func withNamedPorts(p *corev1.Pod, n int32) *corev1.Pod {
	p.Spec.Containers = []corev1.Container{{}}
	for i := range n {
		p.Spec.Containers[0].Ports = append(p.Spec.Containers[0].Ports, corev1.ContainerPort{Name: fmt.Sprint("p", i), ContainerPort: i + 1})
	}
	return p
}

// wantCheck compares the check of `varve status` at another node. failure is the beginning of its error; "": it passes.
func (s *surveyed) wantCheck(failure string) {
	s.Helper()
	line, err := s.newClient().CheckObjects(s.Context())
	if (err == nil) != (failure == "") || (err != nil && !strings.HasPrefix(err.Error(), failure)) {
		s.Errorf("the check says %q, %v; want the failure %q", line, err, failure)
	}
}

func TestObjectsWithManyLabelsAreServed(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	web, ok := balancerObject(t, "web", 1, "", "").(*unstructured.Unstructured)
	if !ok {
		t.Fatal("no Service")
	}
	web.SetLabels(manyLabels())
	web.SetCreationTimestamp(metav1.NewTime(s.now))
	s.list("namespaces", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", Labels: manyLabels()}})
	s.list(nodesName, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: testlog.Node, Labels: manyLabels()}})
	s.list(podsName, pod("db", "u1", manyLabels()))
	s.list("services", web)
	wantLabel := func(view fsm.View, key string, want bool) {
		t.Helper()
		node, _ := view.Node(testlog.Node)
		namespace, ok1 := view.Namespace("shop")
		db, ok2 := view.Workload(fsm.EndpointRef{Namespace: "shop", Name: "db"})
		x, ok3 := view.Service(fsm.ServiceRef{Namespace: "shop", Name: "web"})
		if !ok1 || !ok2 || !ok3 {
			t.Fatalf("the log has the namespace: %t, the pod: %t, the service: %t", ok1, ok2, ok3)
		}
		for i, labels := range []map[string]string{node.OrchestratorLabels, namespace.Labels, db.Labels, x.Set.Labels} {
			if _, has := labels[key]; has != want {
				t.Errorf("object %d has the label %s: %t", i, key, has)
			}
		}
	}

	// The previous release must read the log.
	wantLabel(s.log.View(), "role", true)
	wantLabel(s.log.View(), lastFeature, false)
	s.round(0, "Warning Waiting Namespace/shop: it has over 256 labels", "Warning Waiting Node/", "Warning Waiting Pod/db",
		"Warning Waiting Service/web")
	s.wantCheck("objects that wait for an upgrade: Namespace shop, Node " + testlog.Node + ", Pod shop/db, 1 more")

	selector := map[string]any{"matchLabels": map[string]any{lastFeature: "x"}}
	s.list("networkpolicies", networkPolicy("p", map[string]any{"podSelector": selector}))
	wantLabel(s.log.View(), lastFeature, true)
	wantLabel(s.log.View(), "example.org/f98", false)
	p, ok := s.log.View().Policy(policy.Ref{Kind: policy.KindNetworkPolicy, Namespace: "shop", Name: "p"})
	if !ok || p.Revision != s.log.View().Revision() {
		t.Error("the policy has not entered the log after the labels")
	}

	enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{ManyLabels: true}}
	e := &eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}}
	if err := s.Follower.append(t.Context(), []change{{Event: e, source: s.sources[nodesName]}}, 1); err != nil {
		t.Fatal(err)
	}
	s.append(1)
	wantLabel(s.log.View(), "example.org/f98", true)
	s.round(0)
	s.wantCheck("")
}

func TestARefusedObjectFailsTheCheck(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	slice := &unstructured.Unstructured{Object: map[string]any{
		"addressType": "IPv4",
		"endpoints":   []any{map[string]any{"addresses": []any{"239.1.1.1"}}},
	}}
	slice.SetNamespace("shop")
	slice.SetName("web-1")
	slice.SetLabels(map[string]string{"kubernetes.io/service-name": "web"})
	s.list(slicesResource.Resource, slice)
	s.list(podsName, withNamedPorts(pod("db", "u1", nil), 300))
	s.round(0, "Warning Invalid EndpointSlice/web-1: varve cannot serve this version: changed[0].address: 239.1.1.1",
		"Warning Invalid Pod/db: varve cannot serve this version: workload shop/db: named_ports: got 300")
	s.wantCheck("other invalid objects: EndpointSlice shop/web-1, Pod shop/db")

	head := s.log.View().Revision()
	if err := s.sources[podsName].Update(withNamedPorts(pod("db", "u1", nil), 300)); err != nil {
		t.Fatal(err)
	}
	if found := s.survey.watched(s.now); len(found) != 2 {
		t.Errorf("after a change of the pod's status the findings are %v", found)
	}
	s.append(1)
	if now := s.log.View().Revision(); now != head {
		t.Errorf("the same pod has left %d more records", now-head)
	}

	s.list(slicesResource.Resource)
	s.list(podsName, pod("db", "u1", nil))
	s.round(0)
	s.wantCheck("")
}

func TestPodsWaitForARefusedNamespace(t *testing.T) {
	t.Parallel()
	s := newStation(t)
	huge := map[string]string{"a": strings.Repeat("x", log.MaxEventBytes)}
	s.list("namespaces", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", Labels: huge}})
	s.list(podsName, pod("db", "u1", nil))
	if s.workload("db") != nil {
		t.Error("the pod starts without the labels of its namespace")
	}
	s.list("namespaces", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}})
	if s.workload("db") == nil {
		t.Error("the pod still waits")
	}
}

func TestDoubtsTouchOnlyUnservedObjects(t *testing.T) {
	t.Parallel()
	r := newRecording(t)
	labelled, refused := recordedNode("labelled", "192.0.2.2"), recordedNode("refused", "239.0.0.3")
	labelled.Labels = manyLabels()
	labelled.Status.Addresses = append(labelled.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: "fe80::1"})
	homeless, many := runningPod("homeless", 1, "10.1.0.3"), runningPod("many", 1, "10.1.0.4")
	homeless.Spec.NodeName, many.Labels = "refused", manyLabels()
	r.after(map[string]string{"10.1.0.1": "plain", "10.1.0.2": "", "10.1.0.4": "many"},
		r.nodes.Add(labelled), r.nodes.Add(refused), r.pods.Add(homeless), r.pods.Add(many),
		r.pods.Add(runningPod("plain", 1, "10.1.0.001")), r.pods.Add(withNamedPorts(runningPod("ports", 1, "10.1.0.2"), 300)))

	view, sources, u := r.log.View(), []*source{r.nodes, r.pods}, unjudged{}
	u.addLabelled(view, sources, (&survey{Follower: r.Follower, sources: sources}).watched(time.Now()))
	want := map[string]string{
		"192.0.2.1":   "",
		"192.0.2.2":   "all of Node labelled",
		"10.1.0.1":    "",
		"10.1.0.2":    "all of Pod shop/ports",
		"10.1.0.3":    "all of Node refused",
		"10.1.0.4":    "all of Pod shop/many",
		"203.0.113.9": "",
	}
	got := map[string]string{}
	for address := range want {
		got[address] = recorded.Touching(view, u, recorded.End{Addr: netip.MustParseAddr(address)})
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the doubts (-want +got):\n%s", diff)
	}
}

func TestAnUnservedServiceLeavesADoubt(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	s.list("services", balancerObject(t, "odd", 1, "externalIPs: [192.0.2.001],", ""), balancerObject(t, "plain", 2, "", ""))
	u := unjudged{}
	u.addServices(s.log.View(), s.survey.sources, s.survey.watched(s.now))
	for end, want := range map[recorded.End]string{
		{Service: fsm.ServiceRef{Namespace: "shop", Name: "odd"}}:   "all of Service shop/odd",
		{Addr: netip.MustParseAddr("192.0.2.1")}:                    "all of Service shop/odd",
		{Service: fsm.ServiceRef{Namespace: "shop", Name: "plain"}}: "",
		{Pod: fsm.EndpointRef{Namespace: "shop", Name: "db"}}:       "",
	} {
		if got := recorded.Touching(s.log.View(), u, end); got != want {
			t.Errorf("%+v: %q, want %q", end, got, want)
		}
	}
}

func TestTheNoteAboutDoubtsAlwaysFits(t *testing.T) {
	t.Parallel()
	u := unjudged{}
	for i := range 5000 {
		u.add(recorded.NodeKey(fmt.Sprint("n", i)), fmt.Sprint("all of Node n", i))
	}
	if got, want := u.text(), `{"node/*":"all of Node n0"}`; got != want {
		t.Errorf("got %.80s, want %s", got, want)
	}
	for i := range 250 {
		u.add(fmt.Sprint("namespace", i), strings.Repeat("x", 300))
	}
	if got, want := u.text(), `{"":"all of Node n0"}`; got != want {
		t.Errorf("got %.80s, want %s", got, want)
	}
}

func TestAgentsNoteMissingLabels(t *testing.T) {
	t.Parallel()
	s := newSurveyed(t)
	c := &copying{listing: listing{Follower: s.Follower, epoch: 1}, sources: slices.Collect(maps.Values(s.sources))}
	for _, labels := range []map[string]string{manyLabels(), nil} {
		s.list(podsName, pod("db", "u1", labels))
		found := s.survey.watched(s.now)
		head := s.log.View().Revision()
		if err := errors.Join(c.noteMissingLabels(t.Context(), found), c.noteMissingLabels(t.Context(), found)); err != nil {
			t.Fatal(err)
		}
		if view := s.log.View(); recorded.HasUnjudged(view) != (labels != nil) || view.Revision() != head+1 {
			t.Errorf("with %d labels: a doubt: %t, %d notes", len(labels), recorded.HasUnjudged(view), view.Revision()-head)
		}
	}
}

func TestAnEventIsSentAgain(t *testing.T) {
	t.Parallel()
	var requests atomic.Int32
	again := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 2 {
			close(again)
		}
		w.WriteHeader(http.StatusInternalServerError)
	}))
	defer server.Close()
	s := &surveyed{station: newStation(t), url: server.URL}
	reports := newReporter(s.newClient(), s.Logger)
	reports.retryAfter = time.Millisecond
	go reports.run(t.Context())
	(&reportTarget{reporter: reports, ref: corev1.ObjectReference{Name: "n1"}}).event(reasonInvalid, "text")
	select {
	case <-again:
	case <-time.After(time.Minute):
		t.Error("the Event is lost")
	}
}
