//go:build linux

package l2

import (
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/internal/x/version"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

var (
	eth0    = dataplane.L2Link{Name: "eth0", Index: 2, MAC: [6]byte{2, 0, 0, 0, 0, 1}, Up: true}
	peerMAC = [6]byte{2, 0, 0, 0, 0, 2}
	quiet   = slog.New(slog.DiscardHandler)
)

// host is a kernel and a network in memory.
type host struct {
	silenced *dataplane.MemoryMap[abi.Addr, uint64]
	previous *dataplane.MemoryMap[abi.Addr, abi.L2Previous]
	frames   chan frame

	mu    sync.Mutex
	calls atomic.Int32
	spec  dataplane.L2Spec
	sent  []frame
}

func (h *host) Links() ([]dataplane.L2Link, bool, error)          { return []dataplane.L2Link{eth0}, true, nil }
func (h *host) Config() (abi.L2Config, error)                     { return h.current().Config, nil }
func (h *host) Silenced() dataplane.Map[abi.Addr, uint64]         { return h.silenced }
func (h *host) Previous() dataplane.Map[abi.Addr, abi.L2Previous] { return h.previous }
func (h *host) Frames() <-chan frame                              { return h.frames }
func (h *host) Close()                                            {}

func (h *host) Listen(context.Context, map[dataplane.L2Link][]netip.Addr) ([]datapath.Drift, error) {
	return nil, nil
}

func (h *host) Set(s dataplane.L2Spec) ([]datapath.Drift, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.spec = s
	h.spec.Secrets = maps.Clone(s.Secrets)
	h.calls.Add(1)
	return nil, nil
}

func (h *host) Update(s dataplane.L2Spec, secrets []uint64) ([]datapath.Drift, error) {
	kept := map[uint64]abi.L2Secret{}
	maps.Copy(kept, h.current().Secrets)
	for _, number := range secrets {
		delete(kept, number)
		if secret, ok := s.Secrets[number]; ok {
			kept[number] = secret
		}
	}
	s.Secrets = kept
	return h.Set(s)
}

func (h *host) current() dataplane.L2Spec { h.mu.Lock(); defer h.mu.Unlock(); return h.spec }

func (h *host) Send(f frame) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sent = append(h.sent, f)
	return nil
}

// testNode is the node "a" of a cluster with "b" and "c". Its service has the addresses vip(0) to vip(39).
type testNode struct {
	*testing.T
	*host
	part     *Announcer
	state    *fsm.State
	log      testevent.Writer
	keys     map[string]*witnesses.SigningKeys
	isolated atomic.Bool
	quiet    bool // expect does not count hellos
}

func vip(i int) netip.Addr { return netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}) }

func simulate(t *testing.T, test func(*testNode)) {
	t.Parallel()
	simulateAlone(t, test)
}

func simulateAlone(t *testing.T, test func(*testNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &testNode{T: t, state: fsm.New("test"), keys: map[string]*witnesses.SigningKeys{}, host: &host{
			silenced: dataplane.NewMemoryMap[abi.Addr, uint64]("silenced", 99),
			previous: dataplane.NewMemoryMap[abi.Addr, abi.L2Previous]("previous", 99),
			frames:   make(chan frame),
		}}
		n.log = testevent.Writer{T: t, Cluster: "test", State: n.state}
		for _, name := range []string{"a", "b", "c"} {
			keys := witnesses.OpenKeys(t.TempDir(), cluster.Identity{Cluster: "test", Node: name}, quiet)
			n.log.Node(name, testevent.Node(name, func(j *eventpb.NodeJoined) { keys.AddPublicKey(n.state.View(), j, false) }))
			n.keys[name] = keys
			if keys.PromoteNextKey(n.state.View()) != nil {
				t.Fatal("no key for ", name)
			}
		}
		web := &eventpb.ServiceSet{
			Ref: &eventpb.ServiceRef{Namespace: "default", Name: "web"}, Type: eventpb.ServiceType_CLUSTER_IP,
			ClusterIps: [][]byte{{10, 96, 0, 1}}, Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
		}
		for i := range 40 {
			web.ExternalIps = append(web.ExternalIps, vip(i).AsSlice())
		}
		n.log.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: web}})
		n.part = New(Config{
			Cluster: "test", Node: "a", Services: true, IPv4: true, Kernel: n.host,
			Keys: n.keys["a"], Metrics: NewSeries(metrics.New(version.Info{}, quiet)), Logger: quiet,
		})
		n.part.open = func() (wire, error) { return n.host, nil }
		n.part.LeaderErr = func() error { return map[bool]error{true: errors.New("no leader")}[n.isolated.Load()] }
		n.follow()
		go n.part.Run(t.Context())
		test(n)
	})
}

func (n *testNode) follow() uint64 {
	tables, err := projections.Build(n.state.View(), "a")
	if err != nil {
		n.Fatal(err)
	}
	n.part.Follow(n.Context(), component.Enforced{View: n.state.View(), Tables: tables})
	synctest.Wait()
	return uint64(tables.Revision)
}

func (n *testNode) policy(p *eventpb.L2Policy) {
	p.ExternalIps = true
	n.log.Admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{
		EdgeSet: &eventpb.EdgeSet{Ref: &eventpb.EdgeRef{Kind: eventpb.EdgeKind_L2_POLICY, Name: "lan"}, L2Policy: p},
	}})
	n.follow()
}

// move gives the addresses from vip(first) up to before vip(end) to a node, and returns the revision.
func (n *testNode) move(to string, first, end int) uint64 {
	m := &eventpb.AddressMove{Node: to}
	for i := first; i < end; i++ {
		m.Addresses = append(m.Addresses, vip(i).AsSlice())
	}
	n.log.Admin(&eventpb.Event{
		Payload: &eventpb.Event_AddressesMoved{AddressesMoved: &eventpb.AddressesMoved{Moves: []*eventpb.AddressMove{m}}},
	})
	return n.follow()
}

// secret returns the key that another node derives for "a".
func (n *testNode) secret(of string) *abi.L2Secret {
	secret, err := derive(n.keys[of], n.keys["a"].Public())
	if err != nil {
		n.Fatal(err)
	}
	return secret
}

func (n *testNode) hear(from string, m abi.L2Message, secret *abi.L2Secret) {
	other := &Announcer{
		plan: plan{spec: dataplane.L2Spec{Config: abi.L2Config{Cluster: n.current().Config.Cluster, Node: le.Uint64(n.keys[from].Public())}}},
	}
	n.frames <- other.message(frame{ifindex: eth0.Index, peer: peerMAC}, m, secret)
	synctest.Wait()
}

// expect lets some time pass, and compares what was sent since the last call. It returns those frames.
func (n *testNode) expect(what string, wait time.Duration, want string) []frame {
	n.Helper()
	time.Sleep(wait)
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	counts, sent := map[string]int{}, n.sent
	for _, f := range sent {
		if f.etherType == unix.ETH_P_ARP {
			counts["arp"]++
		} else {
			counts[[]string{"", "hello", "claim", "taken", "released"}[le.Uint16(f.payload[12:])]]++
		}
	}
	if n.quiet {
		delete(counts, "hello")
		sent = slices.DeleteFunc(sent, func(f frame) bool { return le.Uint16(f.payload[12:]) == uint16(abi.L2Hello) })
	}
	var got []string
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		got = append(got, fmt.Sprint(counts[kind], " ", kind))
	}
	n.sent = nil
	if want != "*" && strings.Join(got, ", ") != want {
		n.Errorf("%s: sent %q, want %q", what, strings.Join(got, ", "), want)
	}
	return sent
}

func (n *testNode) says(text string) {
	n.Helper()
	if message, err := n.part.Checks()[0].Run(n.Context()); !strings.Contains(fmt.Sprint(message, " ", err), text) {
		n.Errorf("the check says %q and %v, want %q", message, err, text)
	}
}

func rowsOf[V comparable](n *testNode, m *dataplane.MemoryMap[abi.Addr, V]) map[abi.Addr]V {
	n.part.mu.Lock()
	defer n.part.mu.Unlock()
	rows, _ := m.Rows(n.Context())
	return rows
}

const moment = 10 * time.Millisecond

func TestWhatAnOwnerSends(t *testing.T) {
	simulate(t, func(n *testNode) {
		if n.expect("without a policy", time.Minute, ""); n.calls.Load() > 0 {
			n.Error("the kernel was changed without a policy")
		}
		n.policy(&eventpb.L2Policy{})
		n.expect("without an address", time.Minute+moment, "")
		revision := n.move("a", 0, 2)
		n.expect("at once", 0, "2 arp, 1 hello")
		if got := n.part.Announced(n.Context()); uint64(got) != revision {
			n.Errorf("announced up to revision %d, want %d", got, revision)
		}
		n.expect("in the first seconds", 5*time.Second+moment, "12 arp, 5 hello")
		n.expect("when idle", time.Minute, "60 hello")

		for range 100 {
			n.hear("b", abi.L2Message{Kind: abi.L2Released, Revision: revision - 1}, nil)
		}
		n.expect("when another node has had the addresses", moment, "2 arp")
		n.expect("the rest", time.Minute, "*")
		n.hear("b", abi.L2Message{Kind: abi.L2Released, Revision: revision}, nil)
		n.expect("when it has had others", moment, "")

		n.move("b", 0, 2)
		n.expect("after a loss, as one of the oldest nodes", time.Minute, "60 hello, 1 released")
		for range 5 {
			n.hear("b", abi.L2Message{Kind: abi.L2Hello, Revision: revision + 1, About: revision + 1}, nil)
		}
		n.expect("when it hears the new owner", moment, "2 released")

		n.move("a", 0, 1)
		if rows := rowsOf(n, n.previous); len(rows) != 1 || rows[abi.AddrFrom(vip(0))].MAC != peerMAC {
			n.Errorf("connections are handed to %v, want b", rows)
		}
		n.expect("as the owner again", time.Minute, "*")
		if rows := rowsOf(n, n.previous); len(rows) > 0 {
			n.Errorf("connections are still handed to %v", rows)
		}
		n.policy(&eventpb.L2Policy{
			NodeSelector: &eventpb.Selector{Requirements: []*eventpb.Requirement{{Key: "edge", Operator: eventpb.Requirement_EXISTS}}},
		})
		if n.expect("when no policy selects it any more", time.Minute, "1 released"); n.current().Config != (abi.L2Config{}) {
			n.Errorf("the programs still have %+v", n.current().Config)
		}
	})
}

func TestClaimsAreRepeatedUntilConfirmed(t *testing.T) {
	simulate(t, func(n *testNode) {
		n.policy(&eventpb.L2Policy{})
		n.quiet = true
		stale := n.move("b", 0, 40)
		n.move("c", 0, 39)
		n.move("b", 38, 39)
		hello := abi.L2Message{Kind: abi.L2Hello, Session: 7, Revision: stale}
		for range 100 {
			n.hear("b", hello, nil)
		}
		claims, addrs := n.expect("to a node that is behind", time.Second, "2 claim"), 0
		for _, f := range claims {
			var m abi.L2Message
			binary.Decode(f.payload, le, &m)
			addrs += int(m.Moves)
			if f.peer != peerMAC || m.Session != 7 || m.Tag != tag(*n.secret("b"), f.payload) {
				n.Errorf("b would not accept %+v", m)
			}
		}
		if addrs != 38 {
			n.Fatalf("the claims have %d addresses, want the 38 that are not b's", addrs)
		}
		confirm := func(claim int, secret *abi.L2Secret) {
			n.hear("b", abi.L2Message{Kind: abi.L2Taken, About: le.Uint64(claims[claim].payload)}, secret)
		}
		confirm(0, n.secret("b"))
		confirm(1, nil)
		confirm(1, n.secret("c"))
		for range 8 {
			n.hear("b", hello, nil)
			n.expect("after forged confirmations", time.Second, "1 claim")
		}
		n.says("may answer for lost addresses: b")
		confirm(1, n.secret("b"))
		n.hear("b", hello, nil)
		n.expect("after all confirmations", time.Second, "")
		n.says("interfaces: eth0 <nil>")
		hello.Session++
		n.hear("b", hello, nil)
		n.expect("when it has started again", time.Second, "2 claim")
	})
}

func TestTheLogHasTheLastWord(t *testing.T) {
	simulate(t, func(n *testNode) {
		silence := func(revision uint64) {
			n.part.mu.Lock()
			defer n.part.mu.Unlock()
			n.silenced.Put([]abi.Addr{abi.AddrFrom(vip(0))}, []uint64{revision})
		}
		n.policy(&eventpb.L2Policy{})
		n.isolated.Store(true)
		revision, session := n.move("a", 0, 1), n.current().Config.Session
		n.expect("before the claim", 0, "1 arp, 1 hello")
		silence(revision + 100)
		n.expect("without a leader", time.Hour+moment, "3600 hello")
		n.says("1 address moved after revision")

		n.isolated.Store(false)
		n.expect("with a leader", 30*time.Second, "7 arp, 30 hello")
		if n.says("answers for 1 address; interfaces: eth0 <nil>"); n.current().Config.Session == session {
			n.Error("the claim can be replayed")
		}

		silence(revision + 1)
		n.move("b", 0, 1)
		if rows := rowsOf(n, n.silenced); len(rows) > 0 {
			n.Errorf("the claims %v stay, although the log has them", rows)
		}
	})
}

func TestUnable(t *testing.T) {
	simulate(t, func(n *testNode) {
		n.policy(&eventpb.L2Policy{Interfaces: []string{"^en", "1$"}})
		if why := n.part.Unable()["lan"]; !strings.Contains(why, "matches no interface") {
			n.Errorf("without a matching interface: %q", why)
		}
		n.move("a", 0, 1)
		n.expect("without a matching interface", time.Minute, "")
		n.policy(&eventpb.L2Policy{Interfaces: []string{"^en", "0$"}})
		if n.expect("with one", objectionTime, "1 arp, 1 hello"); n.part.Unable() != nil {
			n.Errorf("with a matching interface: %v", n.part.Unable())
		}
	})
}

func TestUnusableKey(t *testing.T) {
	simulate(t, func(n *testNode) {
		if _, err := derive(n.keys["a"], make(ed25519.PublicKey, ed25519.PublicKeySize)); err == nil {
			n.Error("a point of small order gives a secret, which anybody could compute")
		}
	})
}
