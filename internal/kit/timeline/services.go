package timeline

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// exposure has the links from outside the cluster through one Service.
type exposure struct {
	revision log.Revision // of the Service, when the links were last updated
	servers  map[*workloadState]*behind
}

// behind is a workload behind a Service. Its presence says when none of its pods was a backend that gets connections.
type behind struct {
	presence
	links links
}

var viaKinds = map[fsm.FrontendKind]ViaKind{
	fsm.FrontendCluster:      ClusterIP,
	fsm.FrontendLoadBalancer: LoadBalancer,
	fsm.FrontendExternal:     ExternalIP,
	fsm.FrontendNode:         NodePort,
}

// markService notes that a change may concern the links through a Service.
func (t *Timeline) markService(view fsm.View, ref fsm.ServiceRef, cause log.Revision) {
	if !t.query.From.hasOutside() {
		return
	}
	if t.exposed[ref] == nil {
		x, exists := view.Service(ref)
		if !exists || len(outsideFrontends(view, x)) == 0 || len(t.serversBehind(view, ref)) == 0 {
			return
		}
	}
	t.dirtyServices[ref] = max(t.dirtyServices[ref], cause)
}

func (t *Timeline) markServicesOf(w *workloadState, cause log.Revision) {
	for _, ref := range w.services {
		t.dirtyServices[ref] = max(t.dirtyServices[ref], cause)
	}
}

// outsideFrontends returns the frontends of a Service that nodes serve for clients outside.
func outsideFrontends(view fsm.View, x *fsm.Service) []fsm.Frontend {
	_, advertised := view.AdvertisesClusterIPs(x)
	return slices.DeleteFunc(view.Frontends(x), func(f fsm.Frontend) bool { return f.Kind == fsm.FrontendCluster && !advertised })
}

// serversBehind returns the servers of this cluster of which some pod is a backend of a Service, and may get connections.
func (t *Timeline) serversBehind(view fsm.View, ref fsm.ServiceRef) (all []*workloadState) {
	for _, b := range view.BackendsOf(ref) {
		if !b.Usable() && !b.Draining() {
			continue
		}
		for _, pod := range podsOf(view, b) {
			at, isServer := t.servers.pods[pod]
			if isServer && !at.workload.remote && !slices.Contains(all, at.workload) {
				all = append(all, at.workload)
			}
		}
	}
	return all
}

func (t *Timeline) updateServices() {
	for ref, cause := range t.dirtyServices {
		t.updateService(ref, cause)
	}
	clear(t.dirtyServices)
}

func (t *Timeline) updateService(ref fsm.ServiceRef, cause log.Revision) {
	if t.exposed[ref] == nil {
		t.exposed[ref] = &exposure{servers: map[*workloadState]*behind{}}
	}
	e := t.exposed[ref]
	x, exists := t.view.Service(ref)
	var servers []*workloadState
	var now map[*workloadState]linkSet
	if exists {
		servers = t.serversBehind(t.view, ref)
		now = t.serviceLinks(x, servers)
	}
	for _, w := range servers {
		if e.servers[w] == nil {
			e.servers[w], w.services = &behind{links: links{}}, append(w.services, ref)
		}
	}
	hasChanged := !exists || x.Revision != e.revision
	for w, b := range e.servers {
		b.setAbsent(!slices.Contains(servers, w), t.now.causedBy(cause))
		if hasChanged || !b.absent { // a backend that is not ready, or is replaced, only pauses its rows
			t.setAll(b.links, now[w].unions(), cause, w, &b.presence)
		}
	}
	if exists {
		e.revision = x.Revision
	}
}

// serviceLinks returns the links from outside through a Service, by server.
func (t *Timeline) serviceLinks(x *fsm.Service, servers []*workloadState) map[*workloadState]linkSet {
	type way struct {
		server *workloadState
		via    Via
	}
	open := map[way][]verdict.Openings{} // by range
	ranges := t.rangesFor(t.query.From, servers, x.SourceRanges...)
	for _, f := range outsideFrontends(t.view, x) {
		via := Via{Kind: viaKinds[f.Kind], Service: x.Ref, Port: f.Port}
		if f.Kind != fsm.FrontendNode {
			via.Addr = f.Addr
		}
		for i, r := range ranges {
			for server, passes := range t.throughFrontend(r, x, f) {
				key := way{server, via}
				if open[key] == nil {
					open[key] = make([]verdict.Openings, len(ranges))
				}
				open[key][i] = verdict.Union(open[key][i], passes)
			}
		}
	}
	all := map[*workloadState]linkSet{}
	for key, byRange := range open {
		if all[key.server] == nil {
			all[key.server] = linkSet{}
		}
		for _, b := range blocksOf(ranges, byRange) {
			all[key.server].add(linkWith(t.servers, key.server, b.peer(), key.via), b.opening)
		}
	}
	return all
}

// throughFrontend returns the ports of the servers that a range reaches at a frontend.
func (t *Timeline) throughFrontend(r verdict.Range, x *fsm.Service, f fsm.Frontend) map[*workloadState]verdict.Openings {
	if r.Addr.Is6() != f.Addr.Is6() {
		return nil
	}
	answers, err := t.verdicts.Backends(verdict.Party{Addr: r.Addr}, x, f)
	if !errors.Is(err, verdict.ErrFamily) {
		t.fail(err)
	}
	all := map[*workloadState]verdict.Openings{}
	for _, a := range answers {
		o, passes := a.Opening()
		if !passes || a.To.Endpoint == nil {
			continue
		}
		at, isServer := t.servers.pods[a.To.Endpoint.Ref]
		if isServer && t.query.To.hasAddress(a.To.Addr) {
			all[at.workload] = verdict.Union(all[at.workload], unionOf(addSource(nil, &verdict.Openings{o}, at.group)))
		}
	}
	return all
}

// backendPorts reports whether a pod is a backend of a Service, ready or not. The ports are nil if its list has none.
// only, if set, has the ports of the Service that count.
func backendPorts(view fsm.View, ref fsm.ServiceRef, only verdict.Openings, e *fsm.Endpoint) (ports verdict.Openings, is bool) {
	x, exists := view.Service(ref)
	if !exists {
		return nil, false
	}
	for l := range view.BackendListsOf(ref) {
		for _, addr := range [...]netip.Addr{e.IPv4, e.IPv6} {
			b, ok := view.Backend(l.Ref, addr)
			if !ok || (e.Private() && !b.IsOn(e.Node)) {
				continue
			}
			is = true
			for _, p := range l.PortsOf(b) {
				if only == nil || leadsTo(x, only, p) {
					ports = verdict.Union(ports, onePort(p.Protocol, p.Port))
				}
			}
		}
	}
	return ports, is && (only == nil || ports != nil)
}

// leadsTo reports whether one of some ports of a Service leads to a port of a backend.
func leadsTo(x *fsm.Service, some verdict.Openings, target fsm.BackendPort) bool {
	return slices.ContainsFunc(x.Set.Ports, func(p *eventpb.ServicePort) bool {
		isIts := p.Name == target.Name && uint8(p.Protocol) == target.Protocol
		return isIts && some.Then(onePort(target.Protocol, uint16(p.Port))) != nil
	})
}
