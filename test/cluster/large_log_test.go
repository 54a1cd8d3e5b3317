package cluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// 5,000 nodes with 150,000 pods are the limits up to which Kubernetes is tested.
var largeNodes = flag.Int("large.nodes", 5000, "how many nodes, with 30 pods each, BenchmarkLargeCluster has")

const (
	// podsOfApp is the number of pods with equal labels, and so one identity. Each app has a Service and a policy.
	podsOfApp       = 30
	largeNamespaces = 500
)

// large is a simulated cluster with this many nodes.
type large int

// write makes the state directory of its first node.
func (size large) write(ctx context.Context, dir string, edge ...*eventpb.EdgeSet) (err error) {
	id, err := cluster.LoadOrCreateIdentity(dir, "default", "n1")
	if err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(dir, "facts"), 0o750); err != nil { // an agent takes a log without it for a copy
		return err
	}
	l, err := raftlog.Open(ctx, raftlog.Config{Dir: filepath.Join(dir, "log"), Cluster: id.Cluster, Raft: cluster.RaftConfig(id)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close(ctx)) }()
	var events []*eventpb.Event
	for node, e := range size.events(edge) {
		role := eventpb.Role_ROLE_NODE
		if node == "" {
			role, node = eventpb.Role_ROLE_ADMIN, "n1"
		}
		if err := setSender(e, role, node); err != nil {
			return err
		}
		events = append(events, e)
	}
	for group := range slices.Chunk(events, 200) {
		results, err := l.Append(ctx, group...)
		if err != nil {
			return err
		}
		for _, r := range results {
			if r.Outcome != log.OutcomeApplied {
				return fmt.Errorf("revision %d: %s", r.Revision, r.Reason)
			}
		}
	}
	return nil
}

// events returns the events that make the cluster, each after the node that reports it. That is "" for an admin.
func (size large) events(edge []*eventpb.EdgeSet) iter.Seq2[string, *eventpb.Event] {
	return func(yield func(string, *eventpb.Event) bool) {
		more := true
		add := func(node string, e *eventpb.Event) { more = more && yield(node, e) }
		add("", &eventpb.Event{
			Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: &eventpb.ClusterConfigured{Ipv4Pool: &eventpb.Pool{Cidr: "10.0.0.0/8"}}},
		})
		corrections := &eventpb.CorrectionsEnabled{Corrections: fsm.New("default").View().MissingCorrections()} // as in each new cluster
		add("", &eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: corrections}})
		for _, set := range edge {
			add("", &eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
		}
		for i := range largeNamespaces {
			add("", &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: largeNamespace(i)}}})
		}
		for i := range int(size) {
			node := largeNode(i)
			add(node.Name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: node}})
		}
		for i := range podsOfApp * int(size) {
			pod := size.pod(i, i/podsOfApp)
			add(pod.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: pod}})
			for _, answer := range largeAnswers(i, pod) {
				add(pod.Node, &eventpb.Event{Payload: &eventpb.Event_DnsObserved{DnsObserved: answer}})
			}
		}
		for app := range int(size) {
			add("", &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: largeService(app)}})
			add("", &eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: size.backends(app)}})
			add("", &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: largePolicy(app)}})
		}
	}
}

func largeNamespace(app int) string { return fmt.Sprintf("team-%d", app%largeNamespaces) }

func largeApp(app int) string { return fmt.Sprintf("app-%d", app) }

// binaryVersion is the version of the simulated nodes. The leader assumes that they read what it does.
var binaryVersion = sync.OnceValue(func() string {
	out, err := exec.CommandContext(context.Background(), binary, "--version").Output()
	if err != nil {
		panic(err)
	}
	return strings.Fields(string(out))[1]
})

func largeNode(i int) *eventpb.NodeJoined {
	name, addr := fmt.Sprintf("node-%d", i), []byte{100, 64, byte(i >> 8), byte(i)}
	return &eventpb.NodeJoined{
		Name: name, ServerId: "server-" + name, Addresses: [][]byte{addr}, TunnelAddresses: [][]byte{addr}, Worker: true,
		Version:       binaryVersion(),
		EndpointCidrs: []string{fmt.Sprintf("10.%d.%d.0/24", 1+i>>8, i&255), fmt.Sprintf("fd00:10:244:%x::/64", 256+i)},
	}
}

// pod returns the pod with a number, as the CNI plugin reports it. Pods are given to the nodes in turn.
func (size large) pod(i, app int) *eventpb.EndpointCreated {
	node, number := i%int(size), i/int(size)+2
	ipv6 := []byte{0xfd, 0, 0, 0x10, 2, 0x44, byte(1 + node>>8), byte(node), 15: byte(number)}
	return &eventpb.EndpointCreated{
		Ref:         &eventpb.EndpointRef{Namespace: largeNamespace(app), Name: fmt.Sprintf("app-%d-7d9c6b5f4-%d", app, i)},
		Incarnation: 1, Node: fmt.Sprintf("node-%d", node),
		Addresses: [][]byte{{10, byte(1 + node>>8), byte(node), byte(number)}, ipv6}, Mac: []byte{2, 0, 0, byte(i >> 16), byte(i >> 8), byte(i)},
		Labels: map[string]string{
			"app": largeApp(app), "tier": []string{"web", "api", "db"}[app%3], "version": "v1",
			"app.kubernetes.io/managed-by": "Helm", "app.kubernetes.io/part-of": "shop",
		},
		HostInterface: fmt.Sprintf("vv%012x", i), ContainerInterface: "eth0", ContainerId: fmt.Sprintf("%064x", i), CniNetwork: "varve",
		Netns: fmt.Sprintf("/var/run/netns/cni-%036x", i),
	}
}

// largeAnswers returns three answers of DNS for every third pod.
func largeAnswers(i int, pod *eventpb.EndpointCreated) (answers []*eventpb.DnsObserved) {
	if i%3 != 0 {
		return nil
	}
	for n := range 3 {
		name := (i/podsOfApp + n) % 2000
		answers = append(answers, &eventpb.DnsObserved{
			Node: pod.Node, Ref: pod.Ref, Incarnation: pod.Incarnation, Name: fmt.Sprintf("api-%d.example.com.", name),
			Addresses: []*eventpb.DnsAddress{{Address: []byte{198, 18, byte(name >> 8), byte(name)}, ExpiresUnixNs: math.MaxInt64}},
		})
	}
	return answers
}

func largeService(app int) *eventpb.ServiceSet {
	return &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: largeNamespace(app), Name: largeApp(app)}, Type: eventpb.ServiceType_CLUSTER_IP,
		ClusterIps: [][]byte{{172, 20, byte(1 + app>>8), byte(app)}}, Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
	}
}

// backends returns the EndpointSlice of an app.
func (size large) backends(app int) *eventpb.BackendsChanged {
	list := &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: largeNamespace(app), Name: largeApp(app) + "-x7k2p"}, Service: largeApp(app), Replace: true,
		Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 8080}}},
	}
	for i := range podsOfApp {
		pod := size.pod(app*podsOfApp+i, app)
		list.Changed = append(list.Changed, &eventpb.Backend{
			Address: pod.Addresses[0], Ready: true, Serving: true, Node: pod.Node, Zone: "zone-a", Name: pod.Ref.Name,
		})
	}
	slices.SortFunc(list.Changed, func(a, b *eventpb.Backend) int { return slices.Compare(a.Address, b.Address) })
	return list
}

// largePolicy lets an app be called by one other.
func largePolicy(app int) *eventpb.PolicySet {
	pods := func(app int) *eventpb.Selector {
		return &eventpb.Selector{Requirements: []*eventpb.Requirement{
			{Key: "any:app", Operator: eventpb.Requirement_IN, Values: []string{largeApp(app)}},
			{Key: "k8s:io.kubernetes.pod.namespace", Operator: eventpb.Requirement_IN, Values: []string{largeNamespace(app)}},
		}}
	}
	return &eventpb.PolicySet{
		Ref: &eventpb.PolicyRef{Kind: eventpb.PolicyKind_CILIUM_NETWORK_POLICY, Namespace: largeNamespace(app), Name: largeApp(app)},
		Specs: []*eventpb.PolicySpec{{
			Subject: pods(app), DefaultDenyIngress: true,
			Ingress: []*eventpb.Rule{{
				Peers: []*eventpb.Peer{{Peer: &eventpb.Peer_Endpoints{Endpoints: pods(app + 1)}}},
				Ports: []*eventpb.Port{{Protocol: 6, First: 8080, Last: 8080}},
			}},
		}},
	}
}

// setSender fills in actor, origin and stream of an event.
func setSender(e *eventpb.Event, role eventpb.Role, node string) (err error) {
	e.Actor, e.Origin = &eventpb.Actor{Role: role, Name: "large"}, &eventpb.Origin{Cluster: "default", Node: node}
	if role == eventpb.Role_ROLE_NODE {
		e.Origin.ServerId = "server-" + node
	}
	e.Stream, err = log.StreamOf(e)
	return err
}
