//go:build linux

package status

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/probe"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/echo"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/projections"
)

// The code in reach*.go probes other nodes, and one endpoint on each of them. It uses addresses in the endpoints' ranges, so
// the probes take the same path as packets of containers. In other clusters it probes a few nodes.

const (
	probeEvery = 10 * time.Second // for nodes that answer
	probeSoon  = 2 * time.Second  // for nodes that did not answer
	probeWait  = time.Second      // a later answer counts as lost
	probesKept = 10               // for the loss rate
	// probesAtOnce is how many nodes are probed in a second. So in a cluster with more than a thousand nodes,
	// each node is probed less often.
	probesAtOnce = 100
	// probedOfCluster is how many nodes of each other cluster are probed: enough to notice that the network
	// between the clusters carries no tunnel.
	probedOfCluster = 2
)

// ProberConfig describes the node that probes.
type ProberConfig struct {
	Node                   string
	EnableIPv4, EnableIPv6 bool
	IPv4Range, IPv6Range   netip.Prefix
	TunnelPort             int
	ClusterPort            uint16 // 0: none
	Native                 bool
	Encrypted, IPVLAN      bool
	View                   func() fsm.View
	// Tables returns those that the node enforces, or nil.
	Tables func() *projections.Tables
	// MTU returns that of containers.
	MTU func() int
	// Blocked is the map of the nodes to which the tunnel is blocked.
	Blocked dataplane.Map[abi.Addr, uint8]
	// Observe gets the time of each answer.
	Observe func(kind string, latency time.Duration)
	Logger  *slog.Logger
}

// NewProber returns a Prober without results.
func NewProber(c ProberConfig) *Prober {
	return &Prober{cfg: c, blocked: probe.BlockedNodes{Kernel: c.Blocked}}
}

var _ component.Checker = (*Prober)(nil)

// Prober is the part.
type Prober struct {
	cfg  ProberConfig
	ping func(ctx context.Context, to netip.Addr, size int) (time.Duration, error)
	// pingTunnel is ping through the tunnel; nil: that is the way of ping, or containers cannot use it.
	pingTunnel func(ctx context.Context, to netip.Addr, size int) (time.Duration, error)
	tcp        tcpProbes
	blocked    probe.BlockedNodes

	stale atomic.Bool // a node has lost its probed endpoint
	sweep sweep

	mu    sync.Mutex
	nodes map[string]*probedNode
	// queue has nodes that were due when takeDue last looked at all, sorted by how long they have waited.
	queue []string
	// changes are those that nodes lacks yet.
	changes index.NodeFeed
	// chosenOf is the number of probed nodes in each other cluster.
	chosenOf map[string]int
	// mayBeBlocked is false only if the tunnel to no node is blocked.
	mayBeBlocked bool
}

// probedNode has the results for another node and its endpoint.
type probedNode struct {
	cluster        string // empty: this one
	due            time.Time
	host, endpoint probeStats
	tcp            probeStats   // to the address of host; zero while TCP cannot be probed
	resetsTCP      bool         // it has said that it answers TCP probes before its firewall sees them
	clusterPort    uint16       // 0: not known
	machines       []netip.Addr // where it receives the tunnel's packets
	way            probe.Peer
	last           lastFault
}

// probeStats has the results of the last probes to an address.
type probeStats struct {
	to       netip.Addr // the zero Addr: nothing to probe
	endpoint string     // the endpoint, "namespace/name"
	sent     int
	lost     uint16 // one bit for each of the last probes; the newest is the lowest bit
	latency  time.Duration
}

func (w *probeStats) note(latency time.Duration, err error) {
	w.sent = min(w.sent+1, probesKept)
	w.lost = w.lost << 1 & (1<<probesKept - 1)
	if err != nil {
		w.lost |= 1
	} else {
		w.latency = latency
	}
}

// silent returns whether the last two probes were lost. One may get lost by chance.
func (w *probeStats) silent() bool { return w.lost&3 == 3 }

func (w *probeStats) works() bool { return w.latency > 0 && !w.silent() }

// Run probes until ctx ends.
func (r *Prober) Run(ctx context.Context) error {
	socket, err := echo.OpenProbe()
	if err != nil {
		r.cfg.Logger.Warn("other nodes cannot be probed", "error", err)
		return nil
	}
	r.ping = socket.Ping
	r.tcp = tcpProbes{query: socket.PingWith, connect: probe.Connect}
	if r.cfg.Native && !r.cfg.IPVLAN {
		tunnel, err := probe.OpenTunnel(workload.Gateway(r.cfg.IPv4Range), workload.Gateway(r.cfg.IPv6Range))
		if err != nil {
			r.cfg.Logger.Warn("the tunnel cannot be probed", "error", err)
		} else {
			defer tunnel.Close()
			r.pingTunnel, r.tcp.connectByTunnel = tunnel.Ping, r.connectByTunnel
		}
	}
	var probing sync.WaitGroup
	defer func() { probing.Wait(); socket.Close() }()
	t := timing.NewTicker(time.Second)
	defer t.Stop()
	for {
		r.follow(r.cfg.View(), time.Now())
		if err := r.blocked.Update(ctx, r.tunnels()); err != nil && ctx.Err() == nil {
			r.cfg.Logger.Warn("containers may not reach nodes to which the tunnel is blocked", "error", err)
		}
		for name, at := range r.takeDue(time.Now()) {
			probing.Go(func() { r.probe(ctx, name, at) })
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}

// tunnels returns what is known of the tunnel to the addresses of this cluster's nodes, unless it is open. While no
// tunnel is blocked, here or in the kernel, there is nothing to write, and it returns nothing.
func (r *Prober) tunnels() map[netip.Addr]probe.Tunnel {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.mayBeBlocked && r.blocked.IsEmpty() {
		return nil
	}
	r.mayBeBlocked = false
	out := map[netip.Addr]probe.Tunnel{}
	for _, x := range r.nodes {
		if t := x.way.Tunnel(); x.cluster == "" && t != probe.TunnelOpen {
			r.mayBeBlocked = r.mayBeBlocked || t == probe.TunnelBlocked
			for _, a := range x.machines {
				out[a] = t
			}
		}
	}
	return out
}

// takeDue returns the nodes to probe now, with the addresses. If too many are due, it takes those that have
// waited longest.
func (r *Prober) takeDue(now time.Time) map[string]probedNode {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.queue) < probesAtOnce {
		r.queue = nil
		for name, x := range r.nodes {
			if !now.Before(x.due) {
				r.queue = append(r.queue, name)
			}
		}
		slices.SortFunc(r.queue, func(a, b string) int { return r.nodes[a].due.Compare(r.nodes[b].due) })
	}
	out := map[string]probedNode{}
	for ; len(r.queue) > 0 && len(out) < probesAtOnce; r.queue = r.queue[1:] {
		if x := r.nodes[r.queue[0]]; x != nil && !now.Before(x.due) {
			x.due = now.Add(probeEvery)
			out[r.queue[0]] = *x
		}
	}
	return out
}

// probe sends one round of probes to a node.
func (r *Prober) probe(ctx context.Context, name string, at probedNode) {
	wait, cancel := context.WithTimeout(ctx, probeWait)
	defer cancel()
	type result struct {
		latency time.Duration
		err     error
	}
	var pinging sync.WaitGroup
	ping := func(to netip.Addr, size int) *result {
		out := &result{err: errNotSent}
		if to.IsValid() {
			pinging.Go(func() { out.latency, out.err = r.ping(wait, to, size) })
		}
		return out
	}
	largeTo := at.host.to
	if !at.host.works() && at.endpoint.works() { // the node itself ignores pings
		largeTo = at.endpoint.to
	}
	var machineTo netip.Addr
	if at.way.Suspect() { // it is needed only to find the cause
		machineTo = at.machines[0]
	}
	var tunnelErr error
	if r.pingTunnel != nil && at.cluster == "" {
		pinging.Go(func() { _, tunnelErr = r.pingTunnel(wait, at.host.to, 0) })
	}
	var tcp tcpRound
	pinging.Go(func() { tcp = r.probeTCP(wait, at, true) })
	host, container, large, machine := ping(at.host.to, 0), ping(at.endpoint.to, 0), ping(largeTo, r.cfg.MTU()), ping(machineTo, 0)
	pinging.Wait()
	gone := at.endpoint.to.IsValid() && !r.isProbable(at.endpoint)
	r.mu.Lock()
	defer r.mu.Unlock()
	x := r.nodes[name]
	if ctx.Err() != nil || x == nil || x.host.to != at.host.to {
		return
	}
	if gone && x.endpoint.to == at.endpoint.to {
		r.stale.Store(true)
		x.endpoint = probeStats{}
	}
	tunnelLost := tunnelErr != nil && host.err == nil
	lost := large.err != nil || tunnelLost
	note := func(kind string, stats *probeStats, got *result) {
		if stats.note(got.latency, got.err); got.err == nil {
			r.cfg.Observe(kind, got.latency)
		}
		lost = lost || got.err != nil
	}
	note(reachNode, &x.host, host)
	if at.endpoint.to.IsValid() && x.endpoint.to == at.endpoint.to {
		note(reachEndpoint, &x.endpoint, container)
	}
	tcp = tcp.conclusive(host.err == nil)
	x.noteTCP(tcp)
	if tcp.direct.Result == probe.TCPAnswered {
		r.cfg.Observe(reachTCP, tcp.direct.Latency)
	}
	round := probe.Round{
		TCPLost:       tcp.direct.Result == probe.TCPLost,
		TunnelTCPLost: tcp.tunnel.Result == probe.TCPLost,
		Small:         host.err == nil || container.err == nil,
		Large:         large.err == nil,
		Machine:       machine.err == nil,
		TunnelLost:    tunnelLost,
	}
	if x.way.Suspect() && x.host.latency+x.endpoint.latency > 0 { // one round may be chance, and a node may ignore pings
		x.last.note(round.Fault(), time.Now())
	}
	x.way.Note(round, time.Now())
	r.mayBeBlocked = r.mayBeBlocked || x.way.Tunnel() == probe.TunnelBlocked
	if lost || x.way.Suspect() {
		x.due = time.Now().Add(probeSoon)
	}
}

var errNotSent = errors.New("not sent")
