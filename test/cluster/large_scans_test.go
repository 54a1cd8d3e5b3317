package cluster

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// The same events, timers and scrapes visit as many rows in a cluster of three times the size.
func TestCostFollowsTheChange(t *testing.T) {
	sizes := []large{250, 750}
	visited := make([]map[string]int, len(sizes))
	var both sync.WaitGroup
	for i, size := range sizes {
		both.Go(func() { t.Run(fmt.Sprint(size), func(t *testing.T) { visited[i] = size.visitedRows(t) }) })
	}
	both.Wait()
	for caller, rows := range visited[1] {
		if few := visited[0][caller]; rows > max(few*3/2, allowance(caller)) {
			t.Errorf("%s visited %d rows among %d nodes, and %d among %d", caller, few, sizes[0], rows, sizes[1])
		}
	}
}

// allowance returns how many rows a caller may visit although their number grows with the cluster (ADR 152).
func allowance(caller string) int {
	seconds := int(largeIdle.Seconds()) + 30
	for name, rows := range map[string]int{
		// These read a fixed number of rows in a second, and need longer for a larger table.
		"status.(*Prober).findEndpoints":      200 * seconds,
		"service.(*Balancer).setAllAddresses": 100 * seconds,
		// This one reads at most 513 nodes for an event.
		"service.entryNodes": 513 * 20,
		// These pause for 10 ms a row; at this size they come once or twice. One more for each event about a node would be too many.
		"doctor.RunningNeeds":            3 * 760,
		"fsm.View.CheckPools":            3 * 760,
		"overlay.(*Tunnel).followNodes":  2 * 760,
		"overlay.(*Tunnel).routeOverlay": 2 * 2 * 760,
		// A node's first dropped packet builds this index.
		"flows.(*Explainer).follow": 751 * podsOfApp,
		// Each of the two scrapes asks all nodes for their outages.
		"audit.(*OutageService).List": 2 * 760,
		// Each scrape may replay the first node that leaves.
		"fsm.(*State).recountEndpoints": 3 * 751 * podsOfApp,
	} {
		if strings.Contains(caller, name) {
			return rows
		}
	}
	return 0
}

// largeEdge gives out addresses, and announces them from the two real nodes. BGP selects all nodes, and has no peer.
const largeEdge = `
{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: lan}, spec: {blocks: [{cidr: 203.0.113.0/24}]}}
---
{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: lan}, spec: {loadBalancerIPs: true,
 nodeSelector: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1, w1]}]}}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPClusterConfig, metadata: {name: all}, spec: {bgpInstances: [{name: i, localASN: 64512}]}}
`

// visitedRows returns the rows that a voter and a worker visit after their start, by node and caller.
func (size large) visitedRows(t *testing.T) map[string]int {
	w := newTestCluster(t)
	voter := w.machine("n1")
	manifests, err := servicespec.Parse("default", []byte(largeEdge))
	w.Must(err)
	w.Must(size.write(t.Context(), voter.State(), manifests.Edge...))
	w.Start(voter, "--bpf-lb-sock=false", "--prometheus-serve-addr", metricsAt)
	worker := w.join("w1", "--voter=false", "--prometheus-serve-addr", metricsAt)
	peer := w.asVoter(voter)
	round := func(n int) {
		for _, e := range size.changes(n) {
			w.commitAs(peer, e.node, e.event)
			w.equal()
		}
		for _, m := range w.nodes {
			w.connect(m, fmt.Sprint(m.Name, "-", n), "app")
			_, err := scrape(m)
			w.Must(err)
		}
	}
	round(0) // builds the indexes
	awaitCheckpoints(t, worker)
	time.Sleep(15 * time.Second) // timers that have not fired yet build indexes, too
	before := w.scans()
	if len(before) == 0 {
		t.Fatal("no scan was counted during the start")
	}
	round(1)
	time.Sleep(*largeIdle) // the timers are the subject
	round(2)
	after := w.scans()
	for caller, rows := range before {
		after[caller] -= rows
	}
	return after
}

func (w *testCluster) scans() map[string]int {
	all := map[string]int{}
	for _, m := range w.nodes {
		for line := range strings.Lines(string(getFrom(w, m, "/debug/pprof/scans"))) {
			count, caller, _ := strings.Cut(strings.TrimSpace(line), " ")
			rows, err := strconv.Atoi(count)
			w.Must(err)
			all[m.Name+" "+caller] = rows
		}
	}
	return all
}

// reported is an event with the node that reports it; "" for an admin.
type reported struct {
	node  string
	event *eventpb.Event
}

// changes returns the everyday events of a cluster: a node, an app and its pod come; the pod and the node go.
func (size large) changes(round int) []reported {
	app := int(size) + round
	pod := size.pod(podsOfApp*int(size)+3*round, app)
	backends := size.backends(round)
	backends.Changed = backends.Changed[1:]
	node, balancer := largeNode(int(size)+round), largeService(app)
	balancer.Type, balancer.Ports[0].NodePort = eventpb.ServiceType_LOAD_BALANCER, uint32(30_000+round)
	labels := &eventpb.NodeLabelled{Name: node.Name, Labels: map[string]string{"pool": "spot"}}
	return []reported{
		{node.Name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: node}}},
		{"", &eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: labels}}},
		{"", &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: fmt.Sprint("new-", round)}}}},
		{"", &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: largePolicy(app)}}},
		{"", &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: balancer}}},
		{pod.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: pod}}},
		{pod.Node, &eventpb.Event{Payload: &eventpb.Event_DnsObserved{DnsObserved: largeAnswers(0, pod)[0]}}},
		{"", &eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: backends}}},
		{pod.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{
			EndpointDeleted: &eventpb.EndpointDeleted{Ref: pod.Ref, Incarnation: pod.Incarnation},
		}}},
		{"", &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: node.Name}}}},
	}
}

func (w *testCluster) commitAs(peer varvev1connect.PeerServiceClient, node string, e *eventpb.Event) {
	w.Helper()
	role := eventpb.Role_ROLE_NODE
	if node == "" {
		role, node = eventpb.Role_ROLE_ADMIN, "n1"
	}
	w.Must(setSender(e, role, node))
	event, err := log.Marshal(e)
	w.Must(err)
	r, err := peer.Commit(w.Context(), connect.NewRequest(&varvev1.CommitRequest{Events: [][]byte{event}}))
	w.Must(err)
	if result := r.Msg.Results[0]; log.Outcome(result.Outcome) != log.OutcomeApplied {
		w.Fatalf("%s: %s", e.Stream, result.Reason)
	}
}
