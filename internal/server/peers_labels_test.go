package server

import (
	"context"
	"errors"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// apiServer has pods by name. It is down if it is nil.
type apiServer map[string]*eventpb.WorkloadSet

func (a apiServer) Workload(_ context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error) {
	if a == nil {
		return nil, errors.New("connection refused")
	}
	if pod := a[ref.Name]; pod.GetUid() == uid {
		return pod, nil
	}
	return nil, nil
}

// workerKit is a leader, and the worker "w" that calls it with its own certificate.
type workerKit struct {
	*kit
	t *testing.T
}

func newWorkerKit(t *testing.T, change ...func(*Config)) workerKit {
	t.Parallel()
	k := newKit(t, change...)
	k.fact(t, "w", testevent.Node("w", func(n *eventpb.NodeJoined) {
		n.ServerId, n.Worker, n.EndpointCidrs = "sw", true, []string{"10.0.0.0/24"}
	}))
	return workerKit{k, t}
}

// follow appends an event as the follower of Kubernetes.
func (k workerKit) follow(e *eventpb.Event) {
	k.t.Helper()
	e.Actor, e.Origin, e.Epoch = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "kubernetes"}, &eventpb.Origin{Cluster: testCluster}, 1
	if _, err := log.AppendOne(k.t.Context(), k.log, e); err != nil {
		k.t.Fatal(err)
	}
}

func (k workerKit) commit(each bool, events ...*eventpb.Event) ([]*varvev1.AppendResult, error) {
	k.t.Helper()
	req := &varvev1.CommitRequest{Each: each}
	for _, e := range events {
		e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "root"}, &eventpb.Origin{
			Cluster: testCluster, Node: "w", ServerId: "sw",
		}
		e.Stream, _ = log.StreamOf(e)
		b, err := log.Marshal(e)
		if err != nil {
			k.t.Fatal(err)
		}
		req.Events = append(req.Events, b)
	}
	leader := *k.server.wired().api.Use[*nodes.PeerService]()
	leader.Members = &membership.Node{Commit: k.log.AppendEncoded, ProveLead: k.log.Linearize}
	ctx := access.WithPeer(k.t.Context(), &access.Peer{Actor: Actor{Role: eventpb.Role_ROLE_NODE, ID: "sw"}})
	resp, err := leader.Commit(ctx, connect.NewRequest(req))
	if err != nil {
		return nil, err
	}
	return resp.Msg.Results, nil
}

// sends commits independent events, and compares their reasons with parts of them; "" stands for an applied event.
func (k workerKit) sends(reasons []string, events ...*eventpb.Event) {
	k.t.Helper()
	results, err := k.commit(true, events...)
	if err != nil || len(results) != len(reasons) {
		k.t.Fatalf("%v, %v", results, err)
	}
	for i, want := range reasons {
		r := results[i]
		if (r.Outcome == varvev1.Outcome_OUTCOME_APPLIED) != (want == "") || !strings.Contains(r.Reason, want) {
			k.t.Errorf("%s: %v, want the reason %q", events[i].Stream, r, want)
		}
	}
}

// has checks the label app and the service account of an endpoint, which are equal here; "" if it must not exist.
func (k workerKit) has(name, want string) {
	k.t.Helper()
	e, ok := k.log.View().Endpoint(fsm.EndpointRef{Namespace: "default", Name: name})
	differs := ok && (e.Labels["app"] != want || e.ServiceAccount != want)
	if ok != (want != "") || differs {
		k.t.Errorf("endpoint %s: %+v, want %q", name, e, want)
	}
}

func podOn(node, name string) *eventpb.WorkloadSet {
	return &eventpb.WorkloadSet{
		Ref: &eventpb.EndpointRef{Namespace: "default", Name: name}, Uid: "uid-" + name, Node: node,
		Labels: map[string]string{"app": name}, ServiceAccount: name,
	}
}

func podSet(pod *eventpb.WorkloadSet) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: pod}}
}

func createdAsAdmin(name, uid string, last byte) *eventpb.Event {
	return testevent.Endpoint("w", name, last, func(e *eventpb.EndpointCreated) {
		e.WorkloadUid, e.Labels["app"], e.ServiceAccount = uid, "admin", "admin"
	})
}

func updatedTo(name, app string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: &eventpb.EndpointUpdated{
		Ref: &eventpb.EndpointRef{Namespace: "default", Name: name}, Incarnation: 1, Labels: map[string]string{"app": app}, ServiceAccount: app,
	}}}
}

func TestWorkersChooseNoLabelsInKubernetes(t *testing.T) {
	pods := apiServer{"new": podOn("w", "new"), "far": podOn(testNode, "far")}
	k := newWorkerKit(t, func(c *Config) { c.Workloads = pods })
	k.follow(podSet(podOn("w", "web")))
	k.follow(podSet(podOn(testNode, "db")))

	k.sends([]string{"it is no pod", "", "no pod with this name", "no pod with this name", "runs on node n1", "runs on node n1", ""},
		createdAsAdmin("plain", "", 2), createdAsAdmin("web", "uid-web", 3), createdAsAdmin("invented", "uid-invented", 4),
		createdAsAdmin("db", "another", 5), createdAsAdmin("db", "uid-db", 6),
		createdAsAdmin("far", "uid-far", 7), createdAsAdmin("new", "uid-new", 8))
	for name, want := range map[string]string{"plain": "", "invented": "", "db": "", "far": "", "web": "web", "new": "new"} {
		k.has(name, want)
	}

	// The log has neither pod now, so the state would take the labels of an update.
	k.follow(&eventpb.Event{
		Payload: &eventpb.Event_WorkloadDeleted{WorkloadDeleted: &eventpb.WorkloadDeleted{Ref: podOn("w", "web").Ref, Uid: "uid-web"}},
	})
	k.sends([]string{"", ""}, updatedTo("web", "admin"), updatedTo("new", "admin"))
	k.has("web", "web")
	k.has("new", "new")

	pods["both"] = podOn("w", "both")
	_, err := k.commit(false, createdAsAdmin("both", "uid-both", 9), updatedTo("both", "admin"))
	if connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("a group that creates and relabels: %v", err)
	}
	k.sends([]string{"", "no incarnation 1"}, createdAsAdmin("both", "uid-both", 9), updatedTo("both", "admin"))
	k.has("both", "both")
}

func TestWorkersPodsWhileTheAPIServerIsDown(t *testing.T) {
	k := newWorkerKit(t, func(c *Config) { c.Workloads = apiServer(nil) })
	k.follow(podSet(podOn("w", "web")))
	k.sends([]string{""}, createdAsAdmin("web", "uid-web", 2))
	k.has("web", "web")
	_, err := k.commit(true, createdAsAdmin("new", "uid-new", 3))
	codeIs(t, err, connect.CodeUnavailable) // so the worker keeps the pod, and tries again
}

func TestWorkersChooseLabelsOnlyWithoutKubernetes(t *testing.T) {
	k := newWorkerKit(t)
	k.sends([]string{"", ""}, createdAsAdmin("plain", "", 2), updatedTo("plain", "shop"))
	k.has("plain", "shop")

	k.follow(podSet(podOn("w", "web"))) // another voter follows Kubernetes
	k.sends([]string{"", "cannot change", "", "runs without Kubernetes"},
		updatedTo("plain", "shop"), updatedTo("plain", "admin"), createdAsAdmin("web", "uid-web", 3), createdAsAdmin("new", "uid-new", 4))
	k.has("plain", "shop")
}

// After an error a worker sends its fact again for ever, and all later ones wait behind it.
func TestAWorkerGetsAResultForAnAddressOfAnotherNode(t *testing.T) {
	k := newWorkerKit(t)
	stolen := testevent.Endpoint("w", "stolen", 2, func(e *eventpb.EndpointCreated) { e.Addresses = [][]byte{{10, 7, 0, 2}} })
	k.sends([]string{"the cluster gave it", ""}, stolen, createdAsAdmin("own", "", 3))
}
