package owners

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const settle = 30 * time.Second

// sim is a cluster in the time of synctest. It has the real part on each node, and one state instead of Raft. The nodes
// a, b and c vote, and a leads at first; d is a worker.
type sim struct {
	*testing.T
	nodes map[string]*Owners

	mu                     sync.Mutex
	state                  *fsm.State
	changed, leaderChanged chan struct{}
	leader                 string
	faults                 map[string]bool // "dead X", "stopped X", "frozen X", "stuck X", "starting X", "no link X", "restarts X", "cut X Y"
	// More faults: "only voter", "no session X", "no backend answers", "programs mute X", "programs gone X", and "hidden X" for a closed port.
	views     map[log.Revision]fsm.View
	tables    map[string]log.Revision // of the nodes that no longer follow the log
	questions int
}

func simulate(t *testing.T, test func(*sim)) {
	t.Parallel()
	simulateAlone(t, test)
}

func simulateAlone(t *testing.T, test func(*sim)) {
	synctest.Test(t, func(t *testing.T) {
		s := &sim{
			T: t, nodes: map[string]*Owners{}, state: fsm.New("test"), changed: make(chan struct{}), leaderChanged: make(chan struct{}),
			leader: "a", faults: map[string]bool{}, views: map[log.Revision]fsm.View{}, tables: map[string]log.Revision{},
		}
		for i, name := range []string{"a", "b", "c", "d"} {
			s.event(eventpb.Role_ROLE_NODE, name, testevent.Node(name, func(n *eventpb.NodeJoined) {
				n.ServerId, n.PeerAddress, n.Worker = name, name+":4747", name == "d"
				n.Addresses, n.EndpointCidrs = [][]byte{{198, 51, 100, byte(i + 1)}}, []string{fmt.Sprintf("10.0.%d.0/24", i)}
				n.Key = []byte(keyOf(name).Public().(ed25519.PublicKey))
			}))
			s.nodes[name] = s.newNode(name)
		}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		for _, o := range s.nodes {
			running.Go(func() { o.Run(t.Context()) })
		}
		s.pass(2 * settle)
		test(s)
	})
}

func (s *sim) newNode(name string) *Owners {
	o := New(Config{
		Node: name, Log: simLog{s, name}, Peers: simPeers{s, name}, SettleAfter: settle,
		Moved: func(string) {}, Logger: slog.New(slog.DiscardHandler),
		Leads: func() bool { return s.leads() == name }, KnowsLeader: func() bool { return s.leads() != "" },
		Restarts: func(context.Context) (bool, error) { return s.has("restarts " + name), nil },
		OfAdmin: func(e *eventpb.Event) *eventpb.Event {
			e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN}, &eventpb.Origin{Cluster: "test", Node: name}
			return e
		},
		Enforced:  func(context.Context, log.Revision) log.Revision { return s.reached(name) },
		Unplugged: func() bool { return s.has("dead " + name) },
		NoSession: func() bool { return s.has("no session " + name) },
		Lingers:   func() bool { return s.has("lingers " + name) },
		Kernels: func(_ context.Context, nodes []string) map[string]uint64 {
			all := map[string]uint64{}
			for _, n := range nodes {
				if s.has("programs gone " + n) {
					all[n] = 0
				} else if s.connects(name, n) && !s.has("programs mute "+n) {
					all[n] = uint64(s.reached(n))
				}
			}
			return all
		},
		Missing: func() (all []string) {
			for _, n := range []string{"a", "b", "c", "d"} {
				if s.has("dead "+n) || s.has("stopped "+n) || s.has("frozen "+n) {
					all = append(all, n)
				}
			}
			return all
		},
		ViewAt: func(_ context.Context, r log.Revision) (fsm.View, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.views[r], nil
		},
		Unable: func() map[string]string {
			if s.has("no link " + name) {
				return map[string]string{"lan": "eth1\tis down"}
			}
			return nil
		},
	})
	o.probe = func(ctx context.Context, address string, rounds int) bool {
		//testwait:other this is the product's probe, in simulated time
		for range rounds {
			if s.connects(name, strings.TrimSuffix(address, ":4747")) {
				return true
			}
			timing.Sleep(ctx, probeRound)
		}
		return false
	}
	o.accepts = func(_ context.Context, backend netip.AddrPort) bool {
		return !s.has("no backend answers") && !s.has("dead "+string('a'+backend.Addr().As4()[2]))
	}
	return o
}

// reached returns the revision of a node's tables.
func (s *sim) reached(node string) log.Revision {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.faults["stuck "+node] || s.faults["stopped "+node] || s.faults["frozen "+node] {
		return s.tables[node]
	}
	return s.state.View().Revision()
}

func (s *sim) pass(d time.Duration) { time.Sleep(d); synctest.Wait() }

func (s *sim) set(fault string, on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if kind, node, _ := strings.Cut(fault, " "); kind == "stuck" || kind == "stopped" || kind == "frozen" {
		s.tables[node] = s.state.View().Revision()
	}
	s.faults[fault] = on
}

func (s *sim) has(fault string) bool { s.mu.Lock(); defer s.mu.Unlock(); return s.faults[fault] }

func (s *sim) connects(from, to string) bool {
	bothLive := !s.has("dead "+from) && !s.has("dead "+to)
	return bothLive && !s.has("cut "+from+" "+to) && !s.has("hidden "+to)
}

func (s *sim) leads() string { s.mu.Lock(); defer s.mu.Unlock(); return s.leader }

func (s *sim) elect(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.leaderChanged)
	s.leader, s.leaderChanged = name, make(chan struct{})
}

func (s *sim) View() fsm.View { s.mu.Lock(); defer s.mu.Unlock(); return s.state.View() }

func (s *sim) Apply(event []byte) (log.Record, log.Result, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.changed)
	s.changed = make(chan struct{})
	defer func() { s.views[s.state.View().Revision()] = s.state.View() }()
	return s.state.Apply(event)
}

func (s *sim) event(role eventpb.Role, node string, e *eventpb.Event) {
	s.Helper()
	if _, r := (testevent.Writer{T: s, Cluster: "test", State: s}).Try(role, node, e); r.Outcome != log.OutcomeApplied {
		s.Fatalf("%v: %+v", e, r)
	}
}

func (s *sim) admin(e *eventpb.Event) { s.Helper(); s.event(eventpb.Role_ROLE_ADMIN, "", e) }

// policy sets the L2 policy "lan", with further fields of its spec.
func (s *sim) policy(more string) {
	s.Helper()
	m, err := servicespec.Parse("test",
		[]byte("{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: lan}, spec: {externalIPs: true, "+more+"}}"))
	if err != nil {
		s.Fatal(err)
	}
	s.admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: m.Edge[0]}})
}

func (s *sim) label(node, key string) {
	s.admin(&eventpb.Event{
		Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: node, Labels: map[string]string{key: ""}}},
	})
}

func vip(i int) netip.Addr { return netip.AddrFrom4([4]byte{203, 0, byte(i >> 8), byte(i)}) }

// expose sets the service sNUMBER.
func (s *sim) expose(number int, a netip.Addr, local bool) {
	s.Helper()
	s.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: fmt.Sprint("s", number)}, Type: eventpb.ServiceType_CLUSTER_IP, ExternalLocal: local,
		ClusterIps: [][]byte{{10, 96, byte(number >> 8), byte(number)}}, ExternalIps: [][]byte{a.AsSlice()},
		Ports: []*eventpb.ServicePort{{Protocol: 6, Port: uint32(number)}},
	}}})
}

func (s *sim) backends(number int, all ...*eventpb.Backend) {
	s.Helper()
	name := fmt.Sprint("s", number)
	s.admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: "default", Name: name}, Service: name,
		Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 80}}}, Replace: true, Changed: all,
	}}})
	s.pass(time.Second)
}

// announce makes addresses, and waits until they have owners.
func (s *sim) announce(n int) {
	for i := 1; i <= n; i++ {
		s.expose(i, vip(i), false)
	}
	s.policy("")
	s.pass(time.Second)
}

// owns checks how many addresses a, b, c and d have.
func (s *sim) owns(want ...int) {
	s.Helper()
	got := make([]int, 4)
	for row := range s.View().Announcers() {
		if row.Node != "" {
			got[row.Node[0]-'a']++
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		s.Fatalf("the nodes own %v addresses, want %v", got, want)
	}
}

// row checks the owner of an address, and the reason.
func (s *sim) row(a netip.Addr, node, reason string) {
	s.Helper()
	if row, ok := s.View().Announcer(a); !ok || row.Node != node || row.Reason != reason {
		s.Fatalf("%+v, want node %q, since %s", row, node, reason)
	}
}

// idle checks that nothing is appended for a minute.
func (s *sim) idle() {
	s.Helper()
	before := s.View().Revision()
	if s.pass(time.Minute); s.View().Revision() != before {
		s.Fatalf("%d events were appended", s.View().Revision()-before)
	}
}

type simLog struct {
	*sim
	node string
}

func (l simLog) Changed() <-chan struct{} { l.mu.Lock(); defer l.mu.Unlock(); return l.changed }

func (l simLog) LeaderChanged() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leaderChanged
}

func (l simLog) Linearize(context.Context) error {
	if l.leads() != l.node {
		return log.ErrNotLeader
	}
	return nil
}

func (l simLog) AppendEncoded(ctx context.Context, _ bool, events [][]byte) ([]log.Result, error) {
	if err := l.Linearize(ctx); err != nil {
		return nil, err
	}
	_, r, err := l.Apply(events[0])
	return []log.Result{r}, err
}

type simPeers struct {
	*sim
	from string
}

func (p simPeers) Voters() []member.Peer {
	if p.has("only voter") {
		return []member.Peer{{ID: "a", Name: "a"}}
	}
	return []member.Peer{{ID: "a", Name: "a"}, {ID: "b", Name: "b"}, {ID: "c", Name: "c"}}
}

func (p simPeers) Node(id string) varvev1connect.PeerServiceClient {
	return simClient{simPeers: p, to: id}
}

type simClient struct {
	varvev1connect.PeerServiceClient
	simPeers
	to string
}

func (c simClient) call(ctx context.Context) error {
	c.mu.Lock()
	c.questions++
	c.mu.Unlock()
	switch {
	case !c.connects(c.from, c.to) || c.has("frozen "+c.to):
		<-ctx.Done()
	case c.has("stopped " + c.to):
		return errors.New("connection refused")
	}
	return ctx.Err()
}

func (c simClient) Announcing(
	ctx context.Context, r *connect.Request[varvev1.AnnouncingRequest],
) (*connect.Response[varvev1.AnnouncingResponse], error) {
	if err := c.call(ctx); err != nil {
		return nil, err
	}
	if c.has("starting " + c.to) {
		return connect.NewResponse(&varvev1.AnnouncingResponse{InForce: 1, UptimeNs: 1}), nil
	}
	return connect.NewResponse(c.nodes[c.to].Announcing(ctx, r.Msg)), nil
}

func (c simClient) ProbeMachine(
	ctx context.Context, r *connect.Request[varvev1.ProbeMachineRequest],
) (*connect.Response[varvev1.ProbeMachineResponse], error) {
	if err := c.call(ctx); err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.ProbeMachineResponse{Answers: c.nodes[c.to].Reaches(ctx, r.Msg.Node+":4747")}), nil
}

func keyOf(node string) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte(node), ed25519.SeedSize))
}
