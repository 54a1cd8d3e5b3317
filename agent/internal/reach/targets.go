package reach

import (
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/agent/internal/probe"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// followPause returns the least time between two calls of follow, which searches all endpoints of the cluster.
// That is as long as it takes to probe all nodes, and a fifth of it if a probed endpoint no longer exists.
func (r *Prober) followPause() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	round := time.Duration(len(r.nodes)/probesAtOnce) * time.Second
	if r.stale.Load() {
		return round / 5
	}
	return max(probeEvery, round)
}

// follow chooses the addresses to probe.
func (r *Prober) follow(view fsm.View) {
	r.mu.Lock()
	defer r.mu.Unlock()
	have := r.nodes
	r.nodes, r.queue = map[string]*probedNode{}, nil
	of := map[string]int{}
	for n := range view.AllNodes() {
		cluster := n.Cluster()
		isPeer := !n.Left && n.Name != r.cfg.Node && len(n.TunnelAddresses) > 0
		enoughOfCluster := cluster != "" && of[cluster] == probedOfCluster
		if !isPeer || enoughOfCluster {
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
	guards := ingressGuards(view)
	for e := range view.Endpoints() {
		x := r.nodes[e.Node]
		if x == nil || (found[e.Node].endpoint == x.endpoint.endpoint && x.endpoint.endpoint != "") {
			continue
		}
		to := e.IPv4
		if !r.cfg.EnableIPv4 || !to.IsValid() {
			to = e.IPv6
		}
		now := probeStats{to: to, endpoint: e.Ref.String()}
		asked := now.to == x.endpoint.to && now.endpoint == x.endpoint.endpoint
		searchEnded := found[e.Node].endpoint != "" || tried[e.Node] == probeTries
		if (!asked && searchEnded) || !to.IsValid() {
			continue
		}
		tried[e.Node]++
		is, known := guarded[e.Identity]
		if !known {
			is = isGuarded(view, guards, e)
			guarded[e.Identity] = is
		}
		if mode := view.Enforcement(e.Node); mode == fsm.EnforceNever || (!is && mode != fsm.EnforceAlways) {
			found[e.Node] = now
		}
	}
	for name, x := range r.nodes {
		if now := found[name]; now.to != x.endpoint.to || now.endpoint != x.endpoint.endpoint {
			x.endpoint, x.due = now, time.Time{}
		}
	}
}

// gatewayOf returns the node's own address in its first range, IPv4 if possible. Added ranges have no gateway.
func (r *Prober) gatewayOf(n *fsm.Node) (to netip.Addr) {
	for _, p := range n.EndpointCIDRs {
		if (p.Addr().Is4() && r.cfg.EnableIPv4 && !to.Is4()) || (p.Addr().Is6() && r.cfg.EnableIPv6 && !to.IsValid()) {
			to = endpoint.Gateway(p)
		}
	}
	return to
}

// ingressGuards returns the parts of policies that may deny ingress, by their namespace; "" for those of the cluster.
func ingressGuards(view fsm.View) map[string][]*policy.Spec {
	guards := map[string][]*policy.Spec{}
	deniesIngress := func(r policy.Rule) bool { return r.Section.Denies() && r.Section.Direction() == policy.Ingress }
	for p := range view.Policies() {
		for i := range p.Policy.Specs {
			if s := &p.Policy.Specs[i]; s.DefaultDeny[policy.Ingress] || slices.ContainsFunc(s.Rules, deniesIngress) {
				guards[p.Policy.Ref.Namespace] = append(guards[p.Policy.Ref.Namespace], s)
			}
		}
	}
	return guards
}

// isGuarded returns whether an ingress policy selects an endpoint.
func isGuarded(view fsm.View, guards map[string][]*policy.Spec, e *fsm.Endpoint) bool {
	id, ok := view.Identity(e.Identity)
	selects := func(s *policy.Spec) bool { return s.Selects(id.Labels) }
	return !ok || slices.ContainsFunc(guards[""], selects) || slices.ContainsFunc(guards[e.Ref.Namespace], selects)
}
