package kubernetes

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
)

// recording is a recorder whose objects a test gives.
type recording struct {
	*testing.T
	*Follower
	log         *memlog.Log
	nodes, pods *source
}

func newRecording(t *testing.T) *recording {
	t.Helper()
	l := memlog.New(t, "default")
	client, err := NewClient(&rest.Config{Host: "https://127.0.0.1:1"}, "")
	if err != nil {
		t.Fatal(err)
	}
	f := &Follower{Client: client, Log: l, Cluster: "default", Node: "recorder", Logger: slog.New(slog.DiscardHandler), sight: new(sight)}
	kinds := []kind{f.recordedNodes(), f.recordedPods()}
	f.sight.follow(kinds, time.Time{})
	r := &recording{T: t, Follower: f, log: l}
	r.nodes, r.pods = newSource(t.Context(), kinds[0], l.View, func() {}), newSource(t.Context(), kinds[1], l.View, func() {})
	if err := errors.Join(r.nodes.Replace([]any{recordedNode("one", "192.0.2.1")}, ""), r.pods.Replace(nil, "")); err != nil {
		t.Fatal(err)
	}
	return r
}

func recordedNode(name, address string) *corev1.Node {
	status := corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}}
	return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"name": name}}, Status: status}
}

func runningPod(name string, created int64, address string) *corev1.Pod {
	p := pod(name, name, map[string]string{"app": name})
	p.Namespace, p.Spec.NodeName, p.CreationTimestamp = "shop", "one", metav1.Unix(created, 0)
	p.Status.PodIPs = []corev1.PodIP{{IP: address}}
	return p
}

// after copies some changes, and compares who has each address; "": nobody.
func (r *recording) after(owners map[string]string, changes ...error) {
	r.Helper()
	if err := errors.Join(append(changes, r.catchUp(r.Context(), []*source{r.nodes, r.pods}, 1, false))...); err != nil {
		r.Fatal(err)
	}
	for address, want := range owners {
		e, ok := r.log.View().EndpointAt(netip.MustParseAddr(address))
		if ok != (want != "") || (ok && e.Ref != (fsm.EndpointRef{Namespace: "shop", Name: want})) {
			r.Fatalf("%s belongs to %+v, want %q", address, e, want)
		}
	}
}

func TestARecorderGivesAnAddressToTheYoungerPod(t *testing.T) {
	const first, second = "10.1.0.1", "10.1.0.2"
	for range 20 { // the order of changes is random
		r := newRecording(t)
		r.after(map[string]string{first: "b"}, r.pods.Add(runningPod("a", 1, first)), r.pods.Add(runningPod("b", 2, first)))
		r.after(map[string]string{first: "b", second: "a"}, r.pods.Update(runningPod("a", 1, second)))
		r.after(map[string]string{first: "a", second: "b"}, r.pods.Update(runningPod("a", 1, first)), r.pods.Update(runningPod("b", 2, second)))

		finished := runningPod("b", 2, second)
		finished.Status.Phase = corev1.PodSucceeded
		r.after(map[string]string{second: ""}, r.pods.Update(finished))

		r.after(map[string]string{first: ""}, r.nodes.Delete(recordedNode("one", "192.0.2.1")))
		r.after(map[string]string{first: "a"}, r.nodes.Add(recordedNode("one", "192.0.2.9")))
		before := r.log.View().Revision()
		r.after(nil, r.pods.Replace([]any{runningPod("a", 1, first)}, ""), r.nodes.Update(recordedNode("one", "192.0.2.9")))
		if now := r.log.View().Revision(); now != before {
			t.Fatalf("a list without a change has appended %d events", now-before)
		}
	}
}

func TestChangesAfterALostWatchHaveATimeSpan(t *testing.T) {
	r := newRecording(t)
	settle := func() {
		r.sight.note(&r.nodes.kind, wallClock(), nil)
		r.sight.note(&r.pods.kind, wallClock(), nil)
		r.after(nil)
		r.sight.settle([]*source{r.nodes, r.pods}, r.caughtUp, time.Now().Add(backlogWithin))
	}
	earliest := func(name string) int64 {
		r.after(nil, r.pods.Add(runningPod(name, 1, "10.1.0."+name)))
		e, err := log.Unmarshal(r.log.Records[len(r.log.Records)-1].Event)
		if err != nil {
			t.Fatal(err)
		}
		return e.GetEarliestUnixNs()
	}
	if _, err := r.sight.seen(); err == nil {
		t.Error("a new recorder is current")
	}
	settle()
	if _, err := r.sight.seen(); err != nil || earliest("1") != 0 {
		t.Errorf("a current recorder says %v, or gives a span", err)
	}
	lost := wallClock().Add(time.Hour)
	r.sight.note(&r.pods.kind, lost, errors.New("connection refused"))
	if _, err := r.sight.seen(); err == nil || earliest("2") != lost.Add(-deadWatch).UnixNano() {
		t.Errorf("a recorder without a watch says %v, or gives no span", err)
	}
	settle()
	if earliest("3") != 0 {
		t.Error("the span does not end")
	}
	r.sight.noteEnd(&r.pods.kind)
	r.sight.kinds[podsName].ended = wallClock().Add(-renewWithin)
	if earliest("4") == 0 {
		t.Error("a watch that has ended without an error gives no span")
	}
}

func TestARecorderOnlyReads(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the server got %s", r.Method) }))
	defer server.Close()
	r, err := newRecorder(&rest.Config{Host: server.URL}, false, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.follower.Client.core.Delete().Resource("nodes").Name("one").Do(t.Context()).Error(); err == nil {
		t.Error("the client deletes")
	}
}

func TestARecorderReadsARenewedToken(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer new" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	config, inFile := &rest.Config{Host: server.URL, BearerToken: "old"}, &rest.Config{Host: "https://other.invalid", BearerToken: "new"}
	renewTokens(config, func() (*rest.Config, error) { return inFile, nil })
	client, err := NewClient(config, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, works := range []bool{false, true} {
		if err := client.core.Get().AbsPath("/version").Do(t.Context()).Error(); (err == nil) != works {
			t.Errorf("with the token of %s: %v", inFile.Host, err)
		}
		inFile.Host = server.URL
	}
}

func TestARecorderFollowsTheChangesOfANode(t *testing.T) {
	t.Parallel()
	r := newRecording(t)
	r.after(nil)
	changed := recordedNode("one", "192.0.2.9")
	changed.Labels = map[string]string{corev1.LabelTopologyZone: "west", controlPlaneLabel: ""}
	for _, object := range []*corev1.Node{changed, recordedNode("one", "192.0.2.1")} {
		r.after(nil, r.nodes.Update(object))
		n, _ := r.log.View().Node("one")
		got := fmt.Sprint(n.Zone, n.KubeAPIServer, n.Addresses, n.OrchestratorLabels)
		want := fmt.Sprint(object.Labels[corev1.LabelTopologyZone], object == changed, internalAddresses(object), object.Labels)
		if got != want {
			t.Errorf("the log has %s, want %s", got, want)
		}
	}
	if r.log.View().StreamRevision("note/kubernetes/node/one") != 0 {
		t.Error("the log has a note for an agent, though the node has none")
	}
}
