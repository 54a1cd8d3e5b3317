//go:build linux

package status

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/probe"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// sweptAtOnce is how many endpoints are read in a second, to find one for each node.
const sweptAtOnce = 200

// sweep is a pass over the endpoints of the cluster. A large cluster needs many seconds for it.
type sweep struct {
	running  bool
	next     fsm.EndpointRef
	began    time.Time
	revision log.Revision // at its beginning
}

// follow chooses the addresses to probe. The caller calls it each second.
func (r *Prober) follow(view fsm.View, now time.Time) {
	s := &r.sweep
	mayBegin := now.Sub(s.began) >= probeEvery || r.stale.Load()
	if mayBegin || s.running {
		r.followNodes(view)
	}
	hasNews := view.Revision() != s.revision || r.stale.Load()
	if !s.running && mayBegin && hasNews {
		r.stale.Store(false)
		*s = sweep{running: true, began: now, revision: view.Revision()}
	}
	if s.running {
		s.next, s.running = r.findEndpoints(view, s.next)
	}
}

func (r *Prober) followNodes(view fsm.View) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.nodes == nil {
		r.nodes = map[string]*probedNode{}
	}
	otherClusters := false
	r.changes.Follow(view, func(was, is *fsm.Node) {
		if n := cmp.Or(is, was); n.Cluster() == "" {
			r.setNode(n.Name, is)
		} else if r.nodes[n.Name] != nil || r.chosenOf[n.Cluster()] < probedOfCluster {
			otherClusters = true
		}
	})
	if otherClusters {
		r.chooseOfOtherClusters(view)
	}
}

func (r *Prober) chooseOfOtherClusters(view fsm.View) {
	chosen, of := map[string]*fsm.Node{}, map[string]int{}
	for name, x := range r.nodes {
		if x.cluster != "" {
			chosen[name] = nil
		}
	}
	for n := range view.AllNodes() {
		cluster := n.Cluster()
		if cluster != "" && r.isPeer(n) && of[cluster] < probedOfCluster {
			of[cluster]++
			chosen[n.Name] = n
		}
	}
	r.chosenOf = of
	for name, n := range chosen {
		r.setNode(name, n)
	}
}

func (r *Prober) isPeer(n *fsm.Node) bool {
	return !n.Left && n.Name != r.cfg.Node && len(n.TunnelAddresses) > 0
}

// setNode begins or continues to probe a node, or ends that. n may be nil.
func (r *Prober) setNode(name string, n *fsm.Node) {
	x := r.nodes[name]
	if n == nil || !r.isPeer(n) || !r.gatewayOf(n).IsValid() {
		delete(r.nodes, name)
		return
	}
	if x == nil {
		x = &probedNode{cluster: n.Cluster()}
		if len(r.queue) > 0 {
			r.queue = slices.Insert(r.queue, 0, name) // a new node is due first
		}
		r.nodes[name] = x
	}
	if to := r.gatewayOf(n); to != x.host.to {
		x.host, x.way = probeStats{to: to}, probe.Peer{}
		x.tcp, x.resetsTCP = probeStats{}, false
	}
	x.machines, x.clusterPort = n.TunnelAddresses, clusterPortOf(n)
}

// findEndpoints reads some endpoints from first on, and gives them to nodes that have none to probe. It returns where to continue.
func (r *Prober) findEndpoints(view fsm.View, first fsm.EndpointRef) (next fsm.EndpointRef, more bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	read, open := 0, map[uint32]bool{} // by identity
	for e := range view.EndpointsFrom(first) {
		if read == sweptAtOnce {
			return e.Ref, true
		}
		read++
		x, to := r.nodes[e.Node], e.IPv4
		if !r.cfg.EnableIPv4 || !to.IsValid() {
			to = e.IPv6
		}
		lacksOne := x != nil && x.cluster == "" && !x.endpoint.to.IsValid()
		if !lacksOne || !to.IsValid() {
			continue
		}
		if _, known := open[e.Identity]; !known {
			open[e.Identity] = !isGuarded(view, e)
		}
		if mayAnswer(view.Enforcement(e.Node), open[e.Identity]) {
			x.endpoint, x.due = probeStats{to: to, endpoint: e.Ref.String()}, time.Time{}
		}
	}
	return next, false
}

func mayAnswer(mode fsm.Enforcement, open bool) bool {
	return mode == fsm.EnforceNever || (open && mode != fsm.EnforceAlways)
}

// isProbable returns whether a probed endpoint still has its address, and no policy keeps it from answering.
func (r *Prober) isProbable(w probeStats) bool {
	view := r.cfg.View()
	e, ok := view.Endpoint(fsm.ParseEndpointRef(w.endpoint))
	if !ok || (e.IPv4 != w.to && e.IPv6 != w.to) {
		return false
	}
	return mayAnswer(view.Enforcement(e.Node), !isGuarded(view, e))
}

// gatewayOf returns the node's own address in its first range, IPv4 if possible. Added ranges have no gateway.
func (r *Prober) gatewayOf(n *fsm.Node) (to netip.Addr) {
	for _, p := range n.EndpointCIDRs {
		if (p.Addr().Is4() && r.cfg.EnableIPv4 && !to.Is4()) || (p.Addr().Is6() && r.cfg.EnableIPv6 && !to.IsValid()) {
			to = workload.Gateway(p)
		}
	}
	return to
}

// isGuarded returns whether a policy that may deny ingress selects an endpoint.
func isGuarded(view fsm.View, e *fsm.Endpoint) bool {
	id, ok := view.Identity(e.Identity)
	if !ok {
		return true
	}
	deniesIngress := func(r policy.Rule) bool { return r.Section.Denies() && r.Section.Direction() == policy.Ingress }
	guards := func(s policy.Spec) bool {
		mayDeny := s.DefaultDeny[policy.Ingress] || slices.ContainsFunc(s.Rules, deniesIngress)
		return mayDeny && s.Selects(id.Labels)
	}
	for _, namespace := range []string{"", e.Ref.Namespace} {
		for p := range view.PoliciesIn(namespace) {
			if slices.ContainsFunc(p.Specs, guards) {
				return true
			}
		}
	}
	return false
}
