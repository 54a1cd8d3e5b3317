package endpoint

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// links replaces the machine in tests. It records the calls, and fails if a test wants
// that.
type links struct {
	mu    sync.Mutex
	have  map[string]int // key: host interface, value: its number
	up    map[string]bool
	mtu   map[string]int
	calls []string
	fail  map[string]error // key: name of the call
	next  int
}

func newLinks() *links {
	return &links{have: map[string]int{}, up: map[string]bool{}, mtu: map[string]int{}, fail: map[string]error{}, next: 10}
}

func (l *links) call(name string) error {
	l.calls = append(l.calls, name)
	return l.fail[name]
}

func (l *links) EnsureInterface(_ context.Context, s datapath.InterfaceSpec) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.call("ensure"); err != nil {
		return 0, err
	}
	if _, ok := l.have[s.HostName]; !ok {
		l.have[s.HostName] = l.next
		l.next++
	}
	l.mtu[s.HostName] = s.MTU
	return l.have[s.HostName], nil
}

func (l *links) ActivateInterface(_ context.Context, s datapath.InterfaceSpec) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.call("activate"); err != nil {
		return err
	}
	l.up[s.HostName] = true
	return nil
}

func (l *links) RemoveInterface(_ context.Context, host string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.call("remove"); err != nil {
		return err
	}
	delete(l.have, host)
	delete(l.up, host)
	return nil
}

func (l *links) FindInterface(_ context.Context, netns, name string) (datapath.InterfaceSpec, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return datapath.InterfaceSpec{
		HostName: "veth1", ContainerName: name, NetnsPath: netns, MAC: [6]byte{2, 1}, IPv4: netip.MustParseAddr("172.17.0.2"), Adopted: true,
	}, l.call("find")
}

func (l *links) ReleaseInterface(_ context.Context, host string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.up, host)
	return l.call("release")
}

func (l *links) AdoptInterface(_ context.Context, host string) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.call("adopt"); err != nil {
		return 0, err
	}
	if i, ok := l.have[host]; ok {
		return i, nil
	}
	return 0, datapath.ErrNoInterface
}

func (*links) LeadsElsewhere(context.Context, datapath.Bound) (bool, error) { return false, nil }

func (l *links) ListInterfaces(context.Context) ([]string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var names []string
	for n := range l.have {
		names = append(names, n)
	}
	slices.Sort(names)
	return names, nil
}

func (l *links) RepairInterface(context.Context, datapath.Bound) ([]datapath.Drift, error) {
	return nil, nil
}

// testNode is a node without a kernel. It has a real log, and its interfaces are links.
type testNode struct {
	log   *raftlog.Log
	facts *cluster.Facts
	links *links
	eps   *Manager
}

func newNode(t *testing.T) *testNode {
	t.Helper()
	n := &testNode{links: newLinks()}
	n.log, n.facts = testlog.Open(t)
	n.restart()
	return n
}

// restart forgets everything that is not in the log or on the machine.
func (n *testNode) restart() {
	n.eps = New(Config{
		Cluster: testlog.Cluster, Node: testlog.Node, MTU: NewMTU(1500),
		IPv4Range: netip.MustParsePrefix("10.9.0.0/24"), IPv6Range: netip.MustParsePrefix("fd00:9::/64"),
		View: n.log.View, Facts: n.facts, Tables: tables{n.log}, Links: n.links, Bindings: NewBindings(testlog.Node),
		Logger: slog.New(slog.DiscardHandler),
	})
}

// tables are in force as soon as the log has them.
type tables struct{ log *raftlog.Log }

func (t tables) Wait(ctx context.Context, r log.Revision) error { return t.log.Wait(ctx, r) }
func (tables) Resync(context.Context) error                     { return nil }
