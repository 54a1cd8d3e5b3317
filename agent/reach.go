package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/bits"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/agent/internal/probe"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/echo"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

const (
	probeEvery = 10 * time.Second // for nodes that answer
	probeSoon  = 2 * time.Second  // for nodes that did not answer
	probeWait  = time.Second      // a later answer counts as lost
	probesKept = 10               // for the loss rate
	// probesAtOnce is how many nodes are probed in a second. So in a cluster with more than a thousand nodes,
	// each node is probed less often.
	probesAtOnce = 100
	// probeTries is how many endpoints of a node are examined to find one without ingress policies.
	probeTries = 16
	// probedOfCluster is how many nodes of each other cluster are probed: enough to notice that the network
	// between the clusters carries no tunnel.
	probedOfCluster = 2
)

// prober probes other nodes, and one endpoint on each of them. It uses addresses in the endpoints' ranges, so
// the probes take the same path as packets of containers. In other clusters it probes a few nodes.
type prober struct {
	cfg  *Config
	view func() fsm.View
	mtu  func() int // of containers
	ping func(ctx context.Context, to netip.Addr, size int) (time.Duration, error)
	// pingTunnel is ping through the tunnel; nil: that is the way of ping, or containers cannot use it.
	pingTunnel func(ctx context.Context, to netip.Addr) (time.Duration, error)
	blocked    probe.BlockedNodes
	observe    func(kind string, latency time.Duration)
	logger     *slog.Logger

	stale atomic.Bool // a probed endpoint no longer exists

	mu    sync.Mutex
	nodes map[string]*probedNode
}

// probedNode has the results for another node and its endpoint.
type probedNode struct {
	cluster        string // empty: this one
	due            time.Time
	host, endpoint probeStats
	machines       []netip.Addr // where it receives the tunnel's packets
	way            probe.Peer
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

// run probes until ctx ends.
func (r *prober) run(ctx context.Context) {
	socket, err := echo.Open()
	if err != nil {
		r.logger.Warn("other nodes cannot be probed", "error", err)
		return
	}
	r.ping = socket.PingSize
	if r.cfg.Native && r.cfg.IPVLANMaster == "" {
		tunnel, err := probe.OpenTunnel(endpoint.Gateway(r.cfg.IPv4Range), endpoint.Gateway(r.cfg.IPv6Range))
		if err != nil {
			r.logger.Warn("the tunnel cannot be probed", "error", err)
		} else {
			defer tunnel.Close()
			r.pingTunnel = tunnel.Ping
		}
	}
	var probing sync.WaitGroup
	defer func() { probing.Wait(); socket.Close() }()
	t := time.NewTicker(time.Second)
	defer t.Stop()
	var seen log.Revision
	for last := (time.Time{}); ; {
		if view := r.view(); view.Revision() != seen && time.Since(last) >= r.followPause() {
			seen, last = view.Revision(), time.Now()
			r.stale.Store(false)
			r.follow(view)
		}
		if err := r.blocked.Update(ctx, r.tunnels()); err != nil && ctx.Err() == nil {
			r.logger.Warn("containers may not reach nodes to which the tunnel is blocked", "error", err)
		}
		for name, at := range r.takeDue(time.Now()) {
			probing.Go(func() { r.probe(ctx, name, at) })
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

// tunnels returns what is known of the tunnel to the addresses of this cluster's nodes, unless it is open.
func (r *prober) tunnels() map[netip.Addr]probe.Tunnel {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[netip.Addr]probe.Tunnel{}
	for _, x := range r.nodes {
		if t := x.way.Tunnel(); x.cluster == "" && t != probe.TunnelOpen {
			for _, a := range x.machines {
				out[a] = t
			}
		}
	}
	return out
}

// followPause returns the least time between two calls of follow, which searches all endpoints of the cluster.
// That is as long as it takes to probe all nodes, and a fifth of it if a probed endpoint no longer exists.
func (r *prober) followPause() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	round := time.Duration(len(r.nodes)/probesAtOnce) * time.Second
	if r.stale.Load() {
		return round / 5
	}
	return max(probeEvery, round)
}

// follow chooses the addresses to probe.
func (r *prober) follow(view fsm.View) {
	r.mu.Lock()
	defer r.mu.Unlock()
	have := r.nodes
	r.nodes = map[string]*probedNode{}
	of := map[string]int{}
	for n := range view.AllNodes() {
		cluster := n.Cluster()
		if n.Left || n.Name == r.cfg.Node || len(n.TunnelAddresses) == 0 || cluster != "" && of[cluster] == probedOfCluster {
			continue
		}
		of[cluster]++
		x := have[n.Name]
		if x == nil {
			x = &probedNode{cluster: cluster}
		}
		if to := r.gatewayOf(n); to != x.host.to {
			x.host, x.way = probeStats{to: to}, probe.Peer{}
		}
		x.machines = n.TunnelAddresses
		if x.host.to.IsValid() {
			r.nodes[n.Name] = x
		}
	}
	found, tried, guarded := map[string]probeStats{}, map[string]int{}, map[uint32]bool{}
	for e := range view.Endpoints() {
		x := r.nodes[e.Node]
		if x == nil || found[e.Node].endpoint == x.endpoint.endpoint && x.endpoint.endpoint != "" {
			continue
		}
		to := e.IPv4
		if !r.cfg.EnableIPv4 || !to.IsValid() {
			to = e.IPv6
		}
		now := probeStats{to: to, endpoint: e.Ref.String()}
		asked := now.to == x.endpoint.to && now.endpoint == x.endpoint.endpoint
		if !asked && (found[e.Node].endpoint != "" || tried[e.Node] == probeTries) || !to.IsValid() {
			continue
		}
		tried[e.Node]++
		is, known := guarded[e.Identity]
		if !known {
			is = isGuarded(view, e.Identity)
			guarded[e.Identity] = is
		}
		if mode := view.Enforcement(e.Node); mode == fsm.EnforceNever || !is && mode != fsm.EnforceAlways {
			found[e.Node] = now
		}
	}
	for name, x := range r.nodes {
		if now := found[name]; now.to != x.endpoint.to || now.endpoint != x.endpoint.endpoint {
			x.endpoint, x.due = now, time.Time{}
		}
	}
}

// gatewayOf returns the node's own address in its range.
func (r *prober) gatewayOf(n *fsm.Node) (to netip.Addr) {
	for _, p := range n.EndpointCIDRs {
		if p.Addr().Is4() && r.cfg.EnableIPv4 || p.Addr().Is6() && r.cfg.EnableIPv6 && !to.IsValid() {
			to = endpoint.Gateway(p)
		}
	}
	return to
}

// isGuarded returns whether an ingress policy selects an identity.
func isGuarded(view fsm.View, identity uint32) bool {
	id, ok := view.Identity(identity)
	if !ok {
		return true
	}
	for p := range view.Policies() {
		for i := range p.Policy.Specs {
			s := &p.Policy.Specs[i]
			ingress := s.DefaultDeny[policy.Ingress] || slices.ContainsFunc(s.Rules, func(r policy.Rule) bool { return r.Section == policy.SectionIngressDeny })
			if ingress && s.Selects(id.Labels) {
				return true
			}
		}
	}
	return false
}

// takeDue returns the nodes to probe now, with the addresses. If too many are due, it takes those that have
// waited longest.
func (r *prober) takeDue(now time.Time) map[string]probedNode {
	r.mu.Lock()
	defer r.mu.Unlock()
	type waiting struct {
		name string
		long time.Duration
	}
	var due []waiting
	for name, x := range r.nodes {
		if !now.Before(x.due) {
			due = append(due, waiting{name, now.Sub(x.due)})
		}
	}
	slices.SortFunc(due, func(a, b waiting) int { return cmp.Compare(b.long, a.long) })
	out := map[string]probedNode{}
	for _, w := range due[:min(len(due), probesAtOnce)] {
		name, x := w.name, r.nodes[w.name]
		x.due = now.Add(probeEvery)
		out[name] = *x
	}
	return out
}

// probe sends one round of pings to a node.
func (r *prober) probe(ctx context.Context, name string, at probedNode) {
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
		pinging.Go(func() { _, tunnelErr = r.pingTunnel(wait, at.host.to) })
	}
	host, container, large, machine := ping(at.host.to, 0), ping(at.endpoint.to, 0), ping(largeTo, r.mtu()), ping(machineTo, 0)
	pinging.Wait()
	if container.err != nil && at.endpoint.to.IsValid() && !r.isThere(at.endpoint) {
		r.stale.Store(true)
		at.endpoint.to = netip.Addr{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	x := r.nodes[name]
	if ctx.Err() != nil || x == nil || x.host.to != at.host.to {
		return
	}
	tunnelLost := tunnelErr != nil && host.err == nil
	lost := large.err != nil || tunnelLost
	note := func(kind string, stats *probeStats, got *result) {
		if stats.note(got.latency, got.err); got.err == nil {
			r.observe(kind, got.latency)
		}
		lost = lost || got.err != nil
	}
	note(reachNode, &x.host, host)
	if at.endpoint.to.IsValid() && x.endpoint.to == at.endpoint.to {
		note(reachEndpoint, &x.endpoint, container)
	}
	x.way.Note(probe.Round{Small: host.err == nil || container.err == nil, Large: large.err == nil, Machine: machine.err == nil, TunnelLost: tunnelLost}, time.Now())
	if lost {
		x.due = time.Now().Add(probeSoon)
	}
}

var errNotSent = errors.New("not sent")

// isThere returns whether a probed endpoint still has its address.
func (r *prober) isThere(w probeStats) bool {
	namespace, name, _ := strings.Cut(w.endpoint, "/")
	e, ok := r.view().Endpoint(fsm.EndpointRef{Namespace: namespace, Name: name})
	return ok && (e.IPv4 == w.to || e.IPv6 == w.to)
}

// Values of the label "type" in metrics.
const (
	reachNode     = "node"
	reachEndpoint = "endpoint"
)

// report returns all results, sorted by name.
func (r *prober) report() (out []*varvev1.ReachedNode) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(r.nodes)) {
		x := r.nodes[name]
		out = append(out, &varvev1.ReachedNode{Node: name, Host: x.host.proto(), Endpoint: x.endpoint.proto()})
	}
	return out
}

func (w *probeStats) proto() *varvev1.Path {
	if !w.to.IsValid() {
		return nil
	}
	return &varvev1.Path{
		Address: w.to.String(), Endpoint: w.endpoint, Sent: uint32(w.sent), Lost: uint32(bits.OnesCount16(w.lost)), LatencyNs: int64(w.latency), Reached: w.works(),
	}
}

// counts returns how many nodes and endpoints of this cluster are reachable, are not, and were not probed yet.
func (r *prober) counts() map[string][3]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[string][3]int{reachNode: {}, reachEndpoint: {}}
	for _, x := range r.nodes {
		if x.cluster != "" {
			continue
		}
		for kind, w := range map[string]*probeStats{reachNode: &x.host, reachEndpoint: &x.endpoint} {
			n := out[kind]
			switch {
			case w.works():
				n[0]++
			case w.silent():
				n[1]++
			case w.to.IsValid():
				n[2]++
			}
			out[kind] = n
		}
	}
	return out
}

// checkNodes is the name of the check. It does not decide whether this node is ready, because the reason may be on the
// other nodes.
const checkNodes = "nodes"

// faults explains why containers of other nodes cannot be reached, or returns nil. A connected cluster counts only if
// none of its probed nodes can be reached: a single dead node is the concern of its own cluster.
func (r *prober) faults(withSilent bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	reached := map[string]bool{}
	for _, x := range r.nodes {
		if x.cluster != "" && x.way.Fault() == probe.None {
			reached[x.cluster] = true
		}
	}
	nodes := map[probe.Fault][]string{}
	for name, x := range r.nodes {
		f := x.way.Fault()
		if f == probe.None || f == probe.Silent && !withSilent || reached[x.cluster] {
			continue
		}
		if n, ok := r.view().Node(name); x.cluster != "" || ok && !n.Left { // follow notices a removal only later
			nodes[f] = append(nodes[f], name)
		}
	}
	return probe.Network{TunnelPort: r.cfg.TunnelPort, MTU: r.mtu(), Native: r.cfg.Native, Encrypted: r.cfg.Encryption != nil}.Explain(nodes)
}

// check fails if the way to another node is dead. Before that is certain, it names the nodes that do not answer.
func (r *prober) check(context.Context) (string, error) {
	if err := r.faults(true); err != nil {
		return "", err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	all, fine := len(r.nodes), 0
	var slowest string
	var lost []string // names of nodes
	for name, x := range r.nodes {
		if x.host.silent() || x.endpoint.silent() {
			lost = append(lost, name)
		}
		if x.host.works() || x.endpoint.works() {
			fine++
		}
		if x.host.works() && (slowest == "" || r.nodes[slowest].host.latency < x.host.latency) {
			slowest = name
		}
	}
	if all == 0 {
		return "there is no other node", nil
	}
	text := fmt.Sprintf("%d of %d other nodes answer", fine, all)
	if fine == 0 {
		text = "the probes are still under way"
	}
	if slowest != "" {
		text += fmt.Sprintf(", the slowest (%s) in %s", slowest, r.nodes[slowest].host.latency.Round(10*time.Microsecond))
	}
	if len(lost) > 0 {
		const most = 8
		slices.Sort(lost)
		more := ""
		if n := len(lost) - most; n > 0 {
			lost, more = lost[:most], fmt.Sprintf(" and %d more", n)
		}
		for i, name := range lost {
			if lost[i] = "node " + name; !r.nodes[name].host.silent() {
				lost[i] = fmt.Sprintf("endpoint %s of node %s", r.nodes[name].endpoint.endpoint, name)
			}
		}
		text += "; no answer from " + strings.Join(lost, ", ") + more
	}
	return text, nil
}
