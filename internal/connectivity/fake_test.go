package connectivity

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/internal/kubernetes"
)

// fakeCluster is an API server with agents and a dual-stack network. It sends no packets.
type fakeCluster struct {
	nodes     []corev1.Node
	agents    []corev1.Pod
	template  *corev1.PodSpec // nil: there is no DaemonSet
	services  []corev1.Service
	podStatus *corev1.PodStatus // replaces that of the test's pods
	adopted   bool
	status    string // the output of `varve status`
	seenAs    string // replaces the IPv4 address of this machine
	// loses and leaks are faults. The first drops a packet that should pass, and the second passes one that policy denies.
	loses, leaks func(packet) bool
	// before is called with "METHOD PATH" for each request, and with "exec POD". Its error is the response.
	before func(request string) error

	mu        sync.Mutex
	namespace *corev1.Namespace
	pods      []corev1.Pod
	made      map[string][]string // JSON, by resource
}

// packet is a probe in the network. The names are those of pods, and empty for others.
type packet struct {
	from, to string
	guarded  bool // the policies exist
	Probe
}

func (p packet) crosses() bool {
	return p.from != "" && p.to != "" && p.from[len(p.from)-1] != p.to[len(p.to)-1]
}

func newFakeCluster(nodes int) *fakeCluster {
	agent := corev1.Container{Name: agentContainer, Image: "registry.test/varve:1", ImagePullPolicy: corev1.PullAlways}
	never := func(packet) bool { return false }
	f := &fakeCluster{
		template: &corev1.PodSpec{Containers: []corev1.Container{{Name: "bgp"}, agent}},
		services: []corev1.Service{{
			ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "kube-dns"},
			Spec:       corev1.ServiceSpec{ClusterIP: "10.96.0.10", Selector: map[string]string{"k8s-app": "kube-dns"}},
		}},
		status: `{"checks": [{"name": "log", "ok": true}], "field_of_a_later_release": 1}`,
		loses:  never,
		leaks:  never,
		before: func(string) error { return nil },
		made:   map[string][]string{},
	}
	for i := 1; i <= nodes; i++ {
		n := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("n", i)}}
		n.Status.NodeInfo.OperatingSystem = "linux"
		n.Status.DaemonEndpoints.KubeletEndpoint.Port = 10250
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		n.Status.Addresses = []corev1.NodeAddress{
			{Type: corev1.NodeInternalIP, Address: fmt.Sprint("203.0.113.", i)},
			{Type: corev1.NodeInternalIP, Address: fmt.Sprint("2001:db8:113::", i)},
		}
		f.nodes = append(f.nodes, n)
		f.agents = append(f.agents, corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "varve-" + n.Name},
			Spec:       corev1.PodSpec{NodeName: n.Name, Containers: []corev1.Container{agent}},
			Status:     corev1.PodStatus{Phase: corev1.PodRunning},
		})
	}
	return f
}

var errNotFound = apierrors.NewNotFound(schema.GroupResource{}, "it")

func convert(from, to any) error {
	text, err := json.Marshal(from)
	if err != nil || to == nil {
		return err
	}
	return json.Unmarshal(text, to)
}

func (f *fakeCluster) Call(ctx context.Context, method, path string, body, answer any) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := errors.Join(ctx.Err(), f.before(method+" "+path)); err != nil {
		return err
	}
	var found any
	var err error
	switch method {
	case http.MethodPost:
		found, err = f.create(path[strings.LastIndex(path, "/")+1:], body)
	case http.MethodGet:
		found, err = f.read(path)
	case http.MethodDelete:
		f.namespace = nil
	}
	if err != nil {
		return err
	}
	return convert(found, answer)
}

func (f *fakeCluster) create(resource string, body any) (any, error) {
	text, err := json.Marshal(body)
	f.made[resource] = append(f.made[resource], string(text))
	n := len(f.made[resource])
	switch made := body.(type) {
	case corev1.Namespace:
		f.namespace = &made
	case corev1.Service:
		made.Spec.ClusterIPs = []string{fmt.Sprint("10.96.1.", n), fmt.Sprint("fd00:96::", n)}
		made.Spec.ClusterIP, made.Spec.Ports[0].NodePort = made.Spec.ClusterIPs[0], int32(30000+n)
		return made, err
	case corev1.Pod:
		made.Status.PodIPs = []corev1.PodIP{{IP: fmt.Sprint("10.244.0.", n)}, {IP: fmt.Sprint("fd00:244::", n)}}
		made.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		if f.podStatus != nil {
			made.Status = *f.podStatus
		}
		f.pods = append(f.pods, made)
	}
	return body, err
}

func (f *fakeCluster) read(path string) (any, error) {
	has := func(part string) bool { return strings.Contains(path, part) }
	switch {
	case has("/daemonsets/varve") && f.template != nil:
		return object{"spec": object{"template": object{"spec": f.template}}}, nil
	case has("kube-system/pods"):
		return corev1.PodList{Items: f.agents}, nil
	case has("kube-system/services"):
		return corev1.ServiceList{Items: f.services}, nil
	case has("kube-system/secrets/pull"):
		return corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "pull", ResourceVersion: "7"}, StringData: map[string]string{"a": "b"}}, nil
	case has("/nodes?labelSelector=pool%3Dblue"):
		return corev1.NodeList{Items: f.nodes[1:]}, nil
	case has("/nodes"):
		return corev1.NodeList{Items: f.nodes}, nil
	case has("/endpointslices/kubernetes"):
		return json.RawMessage(`{"endpoints": [{"addresses": ["198.51.100.1"]}], "ports": [{"port": 6443}]}`), nil
	case has("status.podIP%3D10.244."):
		return corev1.PodList{Items: f.agents}, nil
	case has("/v1/pods"):
		return corev1.PodList{}, nil
	case has("/pods"):
		return corev1.PodList{Items: f.pods}, nil
	case has("/events"):
		about := corev1.ObjectReference{Kind: "Pod", Name: "client-a"}
		warning := corev1.Event{InvolvedObject: about, Reason: "FailedCreatePodSandBox", Message: "no address", Count: 3}
		return corev1.EventList{Items: []corev1.Event{warning}}, nil
	case has("/v1/namespaces/varve-test-") && f.namespace != nil:
		return f.namespace, nil
	}
	return nil, errNotFound
}

func (f *fakeCluster) Exec(_ context.Context, in kubernetes.Pod, args []string, _ io.Reader, stdout, _ io.Writer) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.before("exec " + in.Name); err != nil {
		return 0, err
	}
	switch args[0] {
	case "status":
		fmt.Fprint(stdout, f.status)
	case "endpoint":
		fmt.Fprintf(stdout, `{"endpoints": [{"node": "n1", "adopted": %t}]}`, f.adopted)
	case "audit":
		fmt.Fprintf(stdout, "%s knows %d policies\n", in.Name, len(f.made["networkpolicies"]))
		return 1, nil
	default:
		var request ProbeRequest
		if err := json.Unmarshal([]byte(args[2]), &request); err != nil {
			return 0, err
		}
		return 0, json.NewEncoder(stdout).Encode(f.send(in.Name, request))
	}
	return 0, nil
}

func (f *fakeCluster) probeHere(_ context.Context, request ProbeRequest) []ProbeOutcome {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.send("", request)
}

func (f *fakeCluster) send(from string, request ProbeRequest) (outcomes []ProbeOutcome) {
	for _, one := range request.Probes {
		p := packet{from: from, guarded: len(f.made["networkpolicies"]) > 0, Probe: one}
		if one.Kind == TCP || one.Kind == UDP {
			p.to = one.Want
		}
		seen := netip.MustParseAddr("2001:db8:7::7")
		if !strings.HasPrefix(one.To, "[") {
			seen = parseAddresses(f.seenAs, "198.51.100.7")[0]
		}
		passes := !f.loses(p) && (f.allows(p, seen) || f.leaks(p))
		switch {
		case passes == request.Denied:
			outcomes = append(outcomes, ProbeOutcome{Problem: fmt.Sprint("passes=", passes)})
		default:
			outcomes = append(outcomes, ProbeOutcome{Seen: seen})
		}
	}
	return outcomes
}

// allows is the verdict of the test's policies. A node without an agent enforces none.
func (f *fakeCluster) allows(p packet, external netip.Addr) bool {
	isolated := func(name string, r role) bool {
		i := slices.IndexFunc(f.pods, func(p corev1.Pod) bool { return p.Name == name && strings.HasPrefix(name, string(r)) })
		return p.guarded && i >= 0 && slices.ContainsFunc(f.agents, func(a corev1.Pod) bool { return a.Spec.NodeName == f.pods[i].Spec.NodeName })
	}
	inPolicies := func(text string) bool { return strings.Contains(strings.Join(f.made["networkpolicies"], ""), text) }
	mayLeave := strings.HasPrefix(p.to, "server") || (p.Kind == DNS && inPolicies("kube-dns"))
	mayEnter := strings.HasPrefix(p.from, "client") || (p.from == "" && inPolicies(`"cidr":"`+external.String()+"/"))
	leaves, enters := mayLeave || !isolated(p.from, client), mayEnter || !isolated(p.to, server)
	return leaves && enters
}
