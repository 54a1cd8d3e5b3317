package ipsec

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// kernel is a node's kernel in memory.
type kernel struct {
	states map[State]*state
	to     map[string]Peer
	// sent contains every key that this or another kernel ever used for sending.
	sent map[string]bool
	// left is how many changes the agent makes before it is killed; 0: no limit.
	left int
	dead bool
}

var errKilled = errors.New("the agent was killed")

// alive counts a change, and fails if the agent is killed.
func (k *kernel) alive() error {
	if k.left > 0 {
		k.left--
		k.dead = k.left == 0
	}
	if k.dead {
		return errKilled
	}
	return nil
}

type state struct {
	key     string
	packets uint64
	sends   bool
}

func (k *kernel) States(context.Context) (map[State]uint64, error) {
	out := map[State]uint64{}
	for s, x := range k.states {
		out[s] = x.packets
	}
	return out, nil
}

func (k *kernel) Add(_ context.Context, a Association) error {
	if err := k.alive(); err != nil {
		return err
	}
	if k.states[a.State] != nil {
		return fmt.Errorf("state %v exists", a.State)
	}
	k.states[a.State] = &state{key: string(a.Key)}
	return nil
}

func (k *kernel) Direct(_ context.Context, peers []Peer) ([]string, error) {
	if err := k.alive(); err != nil {
		return nil, err
	}
	k.to = map[string]Peer{}
	for _, p := range peers {
		k.to[p.Name] = p
	}
	return nil, nil
}

func (k *kernel) Remove(_ context.Context, s State) error {
	if err := k.alive(); err != nil {
		return err
	}
	delete(k.states, s)
	return nil
}

// machine is a node with its agent.
type machine struct {
	name string
	*kernel
	*Keeper
	file []Key
	seen int // number of views that it has read

	pairs         *pairs
	byCertificate bool
}

// packet is a packet that has not arrived yet.
type packet struct {
	to *machine
	State
	key string
}

// network is a group of nodes that share a log.
type network struct {
	t interface {
		Fatalf(string, ...any)
		Helper()
	}
	log   *fsm.State
	views []fsm.View // all Views so far
	nodes []*machine
	late  []packet // sent, but not received yet
	now   int64
	today int
	drawn uint64
	sent  map[string]bool
}

func newNetwork(t interface {
	Fatalf(string, ...any)
	Helper()
}, size int,
) *network {
	n := &network{t: t, now: 1, log: fsm.New("default"), sent: map[string]bool{}}
	for i := range size {
		m := &machine{name: fmt.Sprint("n", i+1), file: keyFile(t, 3)}
		n.nodes = append(n.nodes, m)
		a := []byte{192, 0, 2, byte(i + 1)}
		n.append(eventpb.Role_ROLE_NODE, m.name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{
			Name: m.name, Addresses: [][]byte{a}, TunnelAddresses: [][]byte{a},
		}}})
		n.boot(m)
	}
	return n
}

// keyFile returns the keys of a key file with these ids.
func keyFile(t interface{ Fatalf(string, ...any) }, ids ...int) []Key {
	text := ""
	for _, id := range ids {
		text += fmt.Sprintf("%d+ %s %040x 128\n", id, Algorithm, id)
	}
	keys, err := ParseKeys([]byte(text))
	if err != nil {
		t.Fatalf("%v", err)
	}
	return keys
}

func (n *network) boot(m *machine) {
	m.kernel = &kernel{states: map[State]*state{}, sent: n.sent}
	m.pairs = &pairs{today: &n.today, made: map[string]int{}}
	n.restart(m)
}

func (n *network) restart(m *machine) {
	var known []Key
	if m.Keeper != nil {
		known = m.Known
	}
	m.left, m.dead = 0, false
	m.Keeper = &Keeper{Name: m.name, Kernel: m.kernel, Known: known, Certificates: m.pairs, ByCertificate: m.byCertificate, NewNonce: func() (out [16]byte) {
		n.drawn++
		copy(out[:], fmt.Sprintf("%016d", n.drawn))
		return out
	}}
}

func (n *network) append(role eventpb.Role, node string, e *eventpb.Event) {
	n.t.Helper()
	e.TimeUnixNs, e.Actor, e.Origin = n.now, &eventpb.Actor{Role: role, Name: "test"}, &eventpb.Origin{Cluster: "default", Node: node}
	var err error
	if e.Stream, err = log.StreamOf(e); err != nil {
		n.t.Fatalf("%v", err)
	}
	b, err := log.Marshal(e)
	if err != nil {
		n.t.Fatalf("%v", err)
	}
	r, _, err := n.log.Apply(b)
	if err != nil || r.Outcome != log.OutcomeApplied {
		n.t.Fatalf("append: %+v, %v", r, err)
	}
	n.views = append(n.views, n.log.View())
}

func (n *network) rotate(now bool) {
	n.append(eventpb.Role_ROLE_ADMIN, "n1", &eventpb.Event{Payload: &eventpb.Event_KeysRotated{KeysRotated: &eventpb.KeysRotated{Now: now}}})
}

// step lets a node follow the log and append its event, if it has one.
func (n *network) step(m *machine) (appended bool) {
	n.t.Helper()
	out, err := m.Step(context.Background(), n.views[m.seen-1], m.file, n.now)
	if m.dead {
		n.restart(m)
		return true
	}
	if err != nil {
		n.t.Fatalf("%s: %v", m.name, err)
	}
	if out.Announce != nil {
		n.append(eventpb.Role_ROLE_NODE, m.name, &eventpb.Event{Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: out.Announce}})
	}
	return out.Announce != nil
}

// settle lets all nodes follow until none has anything to append.
func (n *network) settle() {
	n.t.Helper()
	for round := range 50 {
		appended := false
		for _, m := range n.nodes {
			m.seen = len(n.views)
			appended = n.step(m) || appended
		}
		if !appended {
			return
		}
		if round == 49 {
			n.t.Fatalf("the nodes never stop appending")
		}
	}
}

// pass lets so much time pass that no later packet uses an old state. Packets that are still
// on their way arrive before.
func (n *network) pass() {
	n.t.Helper()
	for _, p := range n.late {
		if !p.arrive() {
			n.t.Fatalf("%s can no longer receive an earlier packet: %+v", p.to.name, p.State)
		}
	}
	n.late = nil
	n.now += graceNS
}

// send sends a packet and reports whether it arrives. A late packet arrives only in pass. send
// also checks that no key is used again after its counter was reset.
func (n *network) send(from, to *machine, late bool) bool {
	n.t.Helper()
	p, ok := from.to[to.name]
	if !ok || p.State == Plain {
		return true
	}
	out := from.states[p.Send.State]
	if p.State == Waiting || out == nil {
		return false
	}
	if out.packets == 0 {
		if n.sent[out.key] {
			n.t.Fatalf("%s sends to %s with a key whose counter was reset", from.name, to.name)
		}
		n.sent[out.key] = true
	}
	out.packets++
	sent := packet{to, p.Send.State, out.key}
	if late {
		n.late = append(n.late, sent)
		return true
	}
	return sent.arrive()
}

func (p packet) arrive() bool {
	in := p.to.states[p.State]
	if in == nil || in.key != p.key {
		return false
	}
	in.packets++
	return true
}

func (n *network) eachPair(do func(from, to *machine)) {
	for _, a := range n.nodes {
		for _, b := range n.nodes {
			if a != b {
				do(a, b)
			}
		}
	}
}

// checkAll checks that all packets arrive encrypted, and that no unneeded state is left.
func (n *network) checkAll() {
	n.t.Helper()
	for range 3 {
		n.settle()
		n.eachPair(func(a, b *machine) {
			last := certified
			if !a.byCertificate {
				last = a.file[len(a.file)-1]
			}
			if p := a.to[b.name]; p.State != Encrypted || p.Send.ID != last.ID || !n.send(a, b, false) {
				n.t.Fatalf("%s does not reach %s with the last key of the file: %+v", a.name, b.name, a.to[b.name])
			}
		})
		n.pass()
	}
	for _, m := range n.nodes {
		if want := 2 * (len(n.nodes) - 1); len(m.states) != want {
			n.t.Fatalf("%s has %d states, want %d", m.name, len(m.states), want)
		}
	}
}

// No packet is lost while keys rotate and key files change, even if nodes read the log late,
// packets arrive late, and agents are killed between any two changes to the kernel.
func TestNoPacketIsLostToARotation(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := newNetwork(t, 3)
		n.checkAll()
		id := 3
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			m := n.nodes[rapid.IntRange(0, 2).Draw(t, "node")]
			switch rapid.IntRange(0, 6).Draw(t, "what") {
			case 0:
				n.rotate(false)
			case 1:
				n.restart(m)
			case 2: // a new key reaches the nodes one after the other
				before := id
				if id = id%maxID + 1; rapid.Bool().Draw(t, "keep the old one") {
					m.file = keyFile(t, before, id)
				} else {
					m.file = keyFile(t, id)
				}
			case 3:
				m.file = n.nodes[rapid.IntRange(0, 2).Draw(t, "like")].file
			case 4:
				n.pass()
			default:
				m.seen = rapid.IntRange(m.seen, len(n.views)).Draw(t, "sees")
				m.left = rapid.IntRange(0, 4).Draw(t, "killed after")
				n.step(m)
				m.left = 0
			}
			n.eachPair(func(a, b *machine) {
				if !n.send(a, b, rapid.Bool().Draw(t, "late")) {
					t.Fatalf("a packet from %s to %s is lost: %+v", a.name, b.name, a.to[b.name])
				}
			})
		}
		for _, m := range n.nodes {
			m.file = n.nodes[0].file
		}
		n.checkAll()
	})
}

// Machines boot, somebody removes states, and all keys are revoked at once. No counter
// restarts with the same key, and in the end all nodes reach each other.
func TestNoKeyCountsTwice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := newNetwork(t, 3)
		n.settle()
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			m := n.nodes[rapid.IntRange(0, 2).Draw(t, "node")]
			switch rapid.IntRange(0, 6).Draw(t, "what") {
			case 0:
				n.rotate(rapid.Bool().Draw(t, "now"))
			case 1:
				n.boot(m)
			case 2:
				n.restart(m)
			case 3:
				clear(m.states)
			case 4: // some states, while the agent runs
				n.step(m)
				for s := range m.states {
					if s.SPI%2 == 0 {
						delete(m.states, s)
					}
				}
				n.step(m)
			default:
				m.seen = rapid.IntRange(m.seen, len(n.views)).Draw(t, "sees")
				n.step(m)
			}
			n.eachPair(func(a, b *machine) { n.send(a, b, false) })
		}
		n.checkAll()
	})
}

func addr(s string) netip.Addr { return netip.MustParseAddr(s) }

// Pairs explains why two nodes do not encrypt.
func TestPairs(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := newNetwork(t, 3)
		n.nodes[2].file = keyFile(t, 4)
		n.settle()
		want := "the key file of n3 has key 4, that of n1 has key 3"
		pairs, ok := Pairs(n.log.View(), "n1")
		if !ok || len(pairs) != 2 || pairs[0].Sends != 3 || pairs[0].Receives != 3 || pairs[0].Problem != "" || pairs[1].Problem != want {
			t.Fatalf("%+v", pairs)
		}
		n.nodes[2].file = keyFile(t, 3)
		n.checkAll()
		if pairs, _ = Pairs(n.log.View(), "n3"); pairs[0].Problem != "" {
			t.Fatalf("with the right file: %+v", pairs)
		}
	})
}
