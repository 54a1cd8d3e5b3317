//go:build linux

package encryption

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/projections/ipsec"
)

// nodes is a cluster as n1 sees it. Node N has the addresses 192.0.2.N and 198.51.100.N.
type nodes struct {
	testevent.Writer
	Config
	t     *testing.T
	state *fsm.State
}

func newNodes(t *testing.T) *nodes {
	c := &nodes{t: t, state: fsm.New("default")}
	c.Writer = testevent.Writer{T: t, Cluster: "default", State: c.state}
	c.Config = Config{Node: "n1", View: c.state.View, Seals: dataplane.NewMemoryMap[abi.IPCacheLPMKey, datapath.Seal]("seals", 100)}
	for i := range byte(3) {
		c.join(i + 1)
	}
	return c
}

func (c *nodes) join(n byte, local ...[]byte) {
	name := fmt.Sprint("n", n)
	c.Writer.Node(name, testevent.Node(name, func(j *eventpb.NodeJoined) {
		j.Addresses, j.LocalAddresses = [][]byte{{192, 0, 2, n}, {198, 51, 100, n}}, local
		j.TunnelAddresses = j.Addresses[:1]
		j.PeerAddress = fmt.Sprintf("192.0.2.%d:4747", n)
		j.EndpointCidrs = []string{fmt.Sprintf("10.244.%d.0/24", n)}
	}))
}

func keysOf(name string, scope *eventpb.EncryptionScope) *eventpb.NodeEncrypted {
	return &eventpb.NodeEncrypted{
		Name: name, Scope: scope, Keys: []*eventpb.EncryptionKey{{Id: 1, Check: make([]byte, 8), Nonce: make([]byte, 16)}},
	}
}

func (c *nodes) encrypts(name string, scope *eventpb.EncryptionScope) {
	c.Writer.Node(name, &eventpb.Event{Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: keysOf(name, scope)}})
}

// rows writes the map while both other nodes are in a state, and returns what finds the row of an address or range.
func (c *nodes) rows(scope *eventpb.EncryptionScope, state ipsec.PeerState, now time.Duration) func(string) datapath.Seal {
	peers := []ipsec.Peer{
		{Name: "n2", Dst: netip.MustParseAddr("192.0.2.2"), State: state}, {Name: "n3", Dst: netip.MustParseAddr("192.0.2.3"), State: state},
	}
	if err := c.seal(c.t.Context(), c.state.View(), scope, peers, now); err != nil {
		c.t.Fatal(err)
	}
	rows := must(c.Seals.Rows(c.t.Context()))
	return func(text string) datapath.Seal {
		if !strings.Contains(text, "/") {
			text += "/32"
		}
		return rows[projections.PrefixFrom(netip.MustParsePrefix(text))]
	}
}

const ways = datapath.SealSend | datapath.SealDrop | datapath.SealRequire | datapath.SealContainers

func TestWhatIsSealed(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		own, other, strict bool
		state              ipsec.PeerState
		want               uint32
	}{
		{false, false, true, ipsec.Encrypted, datapath.SealSend | datapath.SealContainers},
		{true, false, false, ipsec.Plain, 0},
		{true, false, false, ipsec.Waiting, datapath.SealSend},
		{false, true, false, ipsec.Encrypted, datapath.SealSend},
		{true, true, true, ipsec.Plain, datapath.SealSend | datapath.SealRequire},
	} {
		c := newNodes(t)
		c.encrypts("n2", &eventpb.EncryptionScope{Nodes: x.other})
		row := c.rows(&eventpb.EncryptionScope{Nodes: x.own, Strict: x.strict}, x.state, 0)
		for _, a := range []string{"192.0.2.2", "198.51.100.2"} {
			if got := row(a); got.Flags&ways != x.want || (x.want != 0 && got.End != abi.AddrFrom(netip.MustParseAddr("192.0.2.2"))) {
				t.Errorf("%+v: %s has %+v", x, a, got)
			}
		}
		if row("10.244.2.0/24").Flags&row("10.244.0.0/16").Flags&datapath.SealDrop == 0 || row("10.244.1.0/24").Flags != datapath.SealHere {
			t.Errorf("%+v: packets for containers may leave without the tunnel", x)
		}
	}
}

// n2 announces the addresses of n3 too. It gets packets for them only when n3 is dead, and never for its end of the tunnel.
func TestAddressThatMoves(t *testing.T) {
	t.Parallel()
	c := newNodes(t)
	c.join(2, []byte{192, 0, 2, 3}, []byte{198, 51, 100, 3}, []byte{169, 254, 20, 10})
	ends := func() string {
		row := c.rows(&eventpb.EncryptionScope{Nodes: true, Strict: true}, ipsec.Encrypted, 0)
		return fmt.Sprint(row("192.0.2.3").End[15], row("198.51.100.3").End[15],
			row("198.51.100.3").Flags&datapath.SealSole, row("169.254.20.10").Flags)
	}
	if got := ends(); got != "3 3 0 0" {
		t.Errorf("while n3 lives: %s", got)
	}
	c.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeAssessed{NodeAssessed: &eventpb.NodeAssessed{Name: "n3", Dead: true}}})
	if got := ends(); got != "3 2 0 0" {
		t.Errorf("when n3 is dead: %s", got)
	}
}

// A node that never votes can claim any address. So it cannot ask for the packets to its further addresses.
func TestWorkerAttractsNothing(t *testing.T) {
	t.Parallel()
	c := newNodes(t)
	c.Writer.Node("n2", testevent.Node("n2", func(j *eventpb.NodeJoined) {
		j.Addresses, j.Worker = [][]byte{{192, 0, 2, 2}, {203, 0, 113, 5}}, true
		j.TunnelAddresses = j.Addresses[:1]
	}))
	c.encrypts("n2", &eventpb.EncryptionScope{Nodes: true})
	for own, want := range map[bool]uint32{false: 0, true: datapath.SealSend} {
		row := c.rows(&eventpb.EncryptionScope{Nodes: own}, ipsec.Encrypted, 0)
		if row("203.0.113.5").Flags&ways != want || row("192.0.2.2").Flags&ways != datapath.SealSend {
			t.Errorf("with --encrypt-node=%t here: flags %b and %b", own, row("203.0.113.5").Flags, row("192.0.2.2").Flags)
		}
	}
}

func TestRemovedNodeGetsNoClearText(t *testing.T) {
	t.Parallel()
	for _, strict := range []bool{false, true} {
		c, scope := newNodes(t), &eventpb.EncryptionScope{Nodes: true, Strict: strict}
		c.encrypts("n2", nil)
		c.rows(scope, ipsec.Encrypted, 0)
		for _, name := range []string{"n2", "n3"} {
			c.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: name}}})
		}
		c.rows(scope, ipsec.Encrypted, time.Minute)
		c.join(3)
		row := c.rows(scope, ipsec.Encrypted, lingering)
		gone := row("198.51.100.2")
		if (gone.Flags == datapath.SealDrop) != strict || (strict && gone.Exempt[0].PortBE != [2]byte{4747 >> 8, 4747 & 255}) {
			t.Errorf("strict %t: the removed node has %+v", strict, gone)
		}
		if row("10.244.2.0/24").Flags != datapath.SealDrop || row("198.51.100.3").Flags&datapath.SealDrop != 0 {
			t.Errorf("strict %t: the removed containers have %+v, and the node that is back %+v", strict, row("10.244.2.0/24"), row("198.51.100.3"))
		}
		if count, left := sealRows(must(c.Seals.Rows(t.Context()))).lingering(lingering); count == 0 || left != time.Minute {
			t.Errorf("strict %t: the status has %d rows for %s", strict, count, left)
		}
		row = c.rows(scope, ipsec.Encrypted, time.Minute+lingering)
		if row("198.51.100.2").Flags|row("10.244.2.0/24").Flags != 0 {
			t.Errorf("strict %t: the rows stay", strict)
		}
	}
}

// A machine without keys must reach the cluster port and the control plane, and no other port.
func TestWhatIsExempt(t *testing.T) {
	t.Parallel()
	c := newNodes(t)
	c.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{
		Name: "n2", Labels: map[string]string{"node-role.kubernetes.io/control-plane": ""},
	}}})
	e := &encryption{Config: c.Config, keyring: new(keyring)}
	e.exemptTCP, e.exemptUDP, _ = ParsePorts([]string{"22", " 53/UDP", "22/tcp"})
	exempt := func() string {
		me, _ := c.state.View().Node("n1")
		return strings.Join(Exempt(c.state.View(), me), "\n")
	}
	c.encrypts("n1", e.scope(c.state.View()))
	c.encrypts("n2", nil)
	c.encrypts("n3", &eventpb.EncryptionScope{Exempt: []*eventpb.ExemptPort{{Port: 4747}}})
	got := exempt()
	if !strings.HasPrefix(got, "the hosts' own connections between n1 and n3; start the agents with --encrypt-node\nperhaps") {
		t.Errorf("without --encrypt-node:\n%s", got)
	}
	e.Nodes = true
	c.encrypts("n1", e.scope(c.state.View()))
	want := "ports 22/TCP, 4747/TCP, 53/UDP of n1\nports 2379/TCP, 2380/TCP, 4747/TCP, 6443/TCP, 9345/TCP of n2\nport 4747/TCP of n3\nARP"
	if got := exempt(); !strings.HasPrefix(got, want) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	for _, wrong := range [][]string{{"0"}, {"65536"}, {"ssh"}, {"53/sctp"}, {"22/"}, make([]string, MaxExtraPorts+1)} {
		if _, _, err := ParsePorts(wrong); err == nil || !strings.HasPrefix(err.Error(), "encrypt-node-exempt-ports: ") {
			t.Errorf("%q: %v", wrong, err)
		}
	}
}

// While a cluster has a node that cannot read a scope, keys still get into the log. The scope follows later.
func TestScopeWaitsForOlderNodes(t *testing.T) {
	t.Parallel()
	c, older, tries := newNodes(t), true, 0
	e := &encryption{Config: c.Config}
	e.Append = func(_ context.Context, event *eventpb.Event) (log.Result, error) {
		tries++
		if older && event.GetNodeEncrypted().Scope != nil {
			return log.Result{}, errors.New("node n2 cannot read NodeEncrypted.scope")
		}
		c.Writer.Node("n1", event)
		return log.Result{}, nil
	}
	step := func(keys *eventpb.NodeEncrypted) *fsm.Encryption {
		e.stepped = c.state.View()
		if err := e.announceWith(t.Context(), keys, &eventpb.EncryptionScope{Nodes: true}); err != nil {
			t.Fatal(err)
		}
		me, _ := c.state.View().Node("n1")
		return me.Encryption
	}
	step(keysOf("n1", nil))
	if said := step(nil); said == nil || said.Scope != nil || tries != 2 {
		t.Fatalf("%+v after %d appends", said, tries)
	}
	older, e.scopeDue = false, 0
	step(nil)
	if said := step(nil); len(said.Keys) != 1 || !said.Scope.GetNodes() || tries != 3 {
		t.Errorf("%+v after %d appends", said, tries)
	}
}

func TestTunnelInTunnel(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		kind, encapsulation string
		exempts, ok         bool
	}{
		{"bond", "ether", false, true}, {"wireguard", "none", false, false},
		{"wireguard", "none", true, true}, {"ipip", "ipip", true, false}, {"ipoib", "infiniband", true, false},
	} {
		if err := checkUnderlay("link0", x.kind, x.encapsulation, x.exempts); (err == nil) != x.ok {
			t.Errorf("%+v: %v", x, err)
		}
	}
}
