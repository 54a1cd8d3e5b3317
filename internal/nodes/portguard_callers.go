package nodes

import (
	"context"
	"crypto/x509"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

const (
	// admitFor is how long the port stays open for a member at an unknown address. That covers four retransmissions of its SYN.
	admitFor = 16 * time.Second
	// callBackTakes limits one call back, and is the pause between two to the same address.
	callBackTakes = 4 * time.Second
	// maxCallers limits the addresses that are examined in that time.
	maxCallers = 64
)

// GuardedPort is the node's cluster port.
type GuardedPort interface {
	Calls(netip.Addr) bool
	Identify(ctx context.Context, address string) ([]*x509.Certificate, error)
}

// admission is a caller for which the port is open.
type admission struct {
	addr  netip.Addr
	why   string
	until time.Time
}

// Notice takes an event of the kernel, and never blocks. A dropped SYN to the cluster port may be of a member.
func (g *PortGuard) Notice(e datapath.Event) {
	isRefusal := e.Type == abi.EventDrop && e.Endpoint == projections.HostID && e.Direction == abi.Ingress
	isCall := e.Opens && e.Protocol == policy.ProtoTCP && e.DstPort == g.Number
	if !isRefusal || !isCall {
		return
	}
	select {
	case g.callers <- e.Src:
	default: // a member calls again
	}
}

// examineCallers opens the port for each caller that belongs to the cluster, until ctx ends.
func (g *PortGuard) examineCallers(ctx context.Context) {
	var examining sync.WaitGroup
	defer examining.Wait()
	recent := map[netip.Addr]bool{}
	forget := time.NewTicker(callBackTakes)
	defer forget.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-forget.C:
			clear(recent)
		case addr := <-g.callers:
			if !recent[addr] && len(recent) < maxCallers {
				recent[addr] = true
				examining.Go(func() { g.examine(ctx, addr) })
			}
		}
	}
}

func (g *PortGuard) examine(ctx context.Context, addr netip.Addr) {
	who := g.whoIs(ctx, addr)
	if who == "" {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.admitted = admission{addr, who + " calls from " + addr.String(), g.Now().Add(admitFor)}
	g.update()
}

// whoIs returns who has the right to call from an address, or "". It calls back only while somebody is missing.
func (g *PortGuard) whoIs(ctx context.Context, addr netip.Addr) string {
	g.mu.Lock()
	view, misses, isJoining := g.view, g.misses, g.isJoining
	g.mu.Unlock()
	switch {
	case isJoining != nil && isJoining(addr):
		return "a Node that has not joined yet"
	case g.Port.Calls(addr): // it calls back, since it does not know this node's address either
		return "a machine that this node tries to reach"
	case (misses == nil || !misses()) && !logMisses(view):
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, callBackTakes)
	defer cancel()
	for _, number := range g.portsOfOthers(view) {
		shown, err := g.Port.Identify(ctx, net.JoinHostPort(addr.String(), number))
		if err == nil { // most callers are no nodes
			return g.holderOf(view, shown)
		}
	}
	return ""
}

// logMisses reports whether the log has a dead node, or a connected cluster that does not answer.
func logMisses(view fsm.View) bool {
	for c := range view.Conditions() {
		n, ok := view.Node(c.Node)
		if c.Dead && ok && !n.Left {
			return true
		}
	}
	return view.IsMeshed() // its leader may call any voter, also while it answers this cluster's own calls
}

// portsOfOthers returns the numbers of the cluster ports that nodes have, beginning with this node's.
func (g *PortGuard) portsOfOthers(view fsm.View) []string {
	numbers := []string{strconv.Itoa(int(g.Number))}
	add := func(address string) {
		_, number, err := net.SplitHostPort(address)
		if err == nil && !slices.Contains(numbers, number) {
			numbers = append(numbers, number)
		}
	}
	for n := range view.Nodes() {
		add(n.PeerAddress)
	}
	for c := range view.RemoteClusters() {
		for _, address := range c.Addresses {
			add(address)
		}
	}
	return numbers
}

// holderOf names the member or the connected cluster that has some certificates, or returns "".
func (g *PortGuard) holderOf(view fsm.View, shown []*x509.Certificate) string {
	for c := range view.RemoteClusters() {
		if trust.CheckNodeOf(shown, c.Authority) == nil {
			return "cluster " + c.Name
		}
	}
	id, err := trust.IDOf(shown[0])
	if err != nil || g.Credentials.CheckPeer(shown) != nil {
		return ""
	}
	for n := range view.Nodes() {
		if n.ServerID == id && !n.Left {
			return "node " + n.Name
		}
	}
	return ""
}
