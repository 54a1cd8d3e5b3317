package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// The record has the backend that a connection has reached, and not what its client has dialled. So a flow to a port of a
// Service's backend counts as a flow to that Service. In the newest state, the client dials the Service again (ADR 167).

// What a record cannot show about a Service, for [ReplayGroup.Missing].
const (
	missingFrontend = "address that the client dials"
	missingName     = "name that the client dials"
	missingListener = "answer of a new backend"
	missingHealth   = "result of the new health check"
	missingEffect   = "effect of "
)

// ifDialled follows ifAppliedNow, since the client may have dialled the backend itself.
const ifDialled = "if the client dials the service: "

// destination is the address and the ports that a flow has reached.
type destination struct {
	party       uint32
	protocol    uint8
	first, last uint16
}

func destinationOf(f *flowCount) destination {
	if f.spread.Varies&flows.VariesPort != 0 {
		return destination{f.dst, f.protocol, f.spread.FirstPort, f.spread.LastPort}
	}
	return destination{f.dst, f.protocol, f.port, f.port}
}

// servicePort is what a client dials.
type servicePort struct {
	ref  fsm.ServiceRef
	port uint16
}

// servedBy has the Services that have led to a destination.
type servedBy struct {
	ports []servicePort
	view  fsm.View // the last one that was searched
}

// noteServices adds the Services that lead to the destination of a flow in a View, and returns all that are known.
func (r *replayRun) noteServices(view fsm.View, f *flowCount) []servicePort {
	if !f.allowed || f.revoked {
		return nil
	}
	to := destinationOf(f)
	known := r.now.services[to]
	if known.view == view {
		return known.ports
	}
	dst := r.parties.all[f.dst]
	for l, b := range view.BackendsAt(dst.addr) {
		x, ok := view.Service(l.ServiceRef())
		if !ok || !view.Serves(l) || hasOtherOwner(view, dst) {
			continue
		}
		for _, p := range x.Set.Ports {
			leadsThere := func(at fsm.BackendPort) bool {
				inRange := to.first <= at.Port && at.Port <= to.last
				return inRange && at.Name == p.Name && at.Protocol == to.protocol
			}
			dialled := servicePort{x.Ref, uint16(p.Port)}
			if slices.ContainsFunc(l.PortsOf(b), leadsThere) && !slices.Contains(known.ports, dialled) {
				known.ports = append(known.ports, dialled)
			}
		}
	}
	r.now.services[to] = servedBy{known.ports, view}
	return known.ports
}

// hasOtherOwner reports whether another pod has got the address of a recorded one.
func hasOtherOwner(view fsm.View, end flowEnd) bool {
	e, isPod := view.EndpointAt(end.addr)
	return isPod && end.name != "" && e.Ref.String() != end.name
}

// servicesOf returns the Services that the client of a flow may have dialled. A flow may last until the newest state.
func (r *replayRun) servicesOf(f *flowCount) []servicePort { return r.noteServices(r.now.view, f) }

// dialKey is equal for flows that get the same result from a Service.
type dialKey struct {
	distinct
	dialled servicePort
	proxied proxies
	is6     bool
}

// dialResult is what happens to a client of a Service.
type dialResult struct {
	flowResult
	because string // set if no policy decides
}

// judgeServices reports the flows whose clients would no longer get through a Service, unless they are reported already.
func (r *replayRun) judgeServices(ctx context.Context, all []*flowCount) error {
	results := map[dialKey]dialResult{}
	for _, f := range all {
		for _, dialled := range r.servicesOf(f) {
			if f.reported || ctx.Err() != nil {
				break
			}
			key := dialKey{f.distinct, dialled, f.proxied, r.parties.all[f.dst].addr.Is6()}
			key.revision, key.dst, key.port = 0, 0, 0
			found, known := results[key]
			if !known {
				var err error
				found, err = r.dial(f, dialled)
				if err != nil {
					return fmt.Errorf("service %s: %w", dialled.ref, err)
				}
				results[key] = found
			}
			if found.differs() {
				r.addDialled(f, dialled, &found)
			}
		}
	}
	return ctx.Err()
}

func (r *replayRun) addDialled(f *flowCount, dialled servicePort, found *dialResult) {
	src, dst := r.ends(f)
	q := new(verdict.Question)
	r.real.setParties(q, src, dst) // dial has found the client. Without the server, the flow counts for no node
	shown := *f
	shown.port = dialled.port
	shown.spread.Varies &^= flows.VariesPort
	r.addToGroup(groupKey{
		share:   r.shareOf(f, q),
		from:    r.real.workload(q.From),
		to:      "service " + dialled.ref.String(),
		reason:  ifAppliedNow + ifDialled + cmp.Or(found.because, found.by.reason()),
		service: dialled.ref.String(),
	}, &shown, &found.flowResult)
	f.reported = true
}

// dial compares what the client of a flow gets from a Service in both newest states. It tries each address that works now.
func (r *replayRun) dial(f *flowCount, dialled servicePort) (worst dialResult, _ error) {
	worst.flowResult = flowResult{was: Allowed, is: Allowed}
	src, dst := r.ends(f)
	client, ok := r.real.client(src)
	x, exists := r.real.view.Service(dialled.ref)
	if !ok || !exists {
		return worst, nil
	}
	if client.Endpoint != nil && client.Endpoint.Cluster() != "" { // its own cluster chooses the backend
		r.doubtObjects(&worst, "service/"+x.Ref.String(), "export/"+x.Ref.String())
		return worst, nil
	}
	working, cut := 0, 0
	for _, q := range r.frontendsOf(x, dialled.port, f.protocol, dst.addr.Is6()) {
		found, works, err := r.dialAt(f, x.Ref, q)
		if err != nil {
			return worst, err
		}
		if works {
			working++
		}
		if found.differs() {
			cut++
		}
		if found.differs() && (!worst.differs() || worst.missing != nil) {
			worst = found
		}
	}
	next, stays := r.supposed.view.Service(x.Ref)
	newCheck := stays && next.Set.HealthCheck != nil && !proto.Equal(next.Set.HealthCheck, x.Set.HealthCheck)
	switch {
	case working == 0 || cut == working:
	case cut > 0:
		worst.undecided(appendOnce(worst.missing, missingFrontend)...)
	case newCheck:
		worst.undecided(missingHealth)
	case client.Endpoint == nil && r.real.nodeOf(client) == "": // routers and switches decide too
		r.doubtObjects(&worst, "edge/")
	}
	return worst, nil
}

// doubtObjects makes a result undecided if an object changes whose stream is one of some, or is below one that ends with "/".
func (r *replayRun) doubtObjects(found *dialResult, streams ...string) {
	for _, o := range r.override.Objects {
		matches := func(stream string) bool {
			return o.Stream == stream || (strings.HasSuffix(stream, "/") && strings.HasPrefix(o.Stream, stream))
		}
		if slices.ContainsFunc(streams, matches) {
			found.undecided(missingEffect + o.Stream)
			return
		}
	}
}

// client returns the party that opens a flow. It is false if the state does not have it.
func (w *replayState) client(src flowEnd) (verdict.Party, bool) {
	w.refresh()
	if src.name == "" {
		return cmp.Or(w.base, w).sender(src)
	}
	return cmp.Or(w.base, w).party(src)
}

// frontendsOf returns a question without a client for each way to dial a port of a Service in one family.
func (r *replayRun) frontendsOf(x *fsm.Service, port uint16, protocol uint8, is6 bool) (all []verdict.Question) {
	if !x.Balanced() {
		return []verdict.Question{{To: verdict.Party{Service: x.Ref}, Protocol: protocol, Port: port}}
	}
	for _, f := range r.real.view.Frontends(x) {
		if f.For.Port != uint32(port) || f.Protocol != protocol || f.Addr.Is6() != is6 {
			continue
		}
		addrs := []netip.Addr{f.Addr}
		if f.Kind == fsm.FrontendNode {
			addrs = r.entryNodes(x, is6)
		}
		for _, addr := range addrs {
			all = append(all, verdict.Question{To: verdict.Party{Addr: addr}, Protocol: protocol, Port: f.Port})
		}
	}
	return all
}

// entryNodes returns the addresses of two nodes, one with a backend of a Service and one without. A node port may work at only one.
func (r *replayRun) entryNodes(x *fsm.Service, is6 bool) (addrs []netip.Addr) {
	hasBackend := map[string]bool{}
	for _, b := range r.real.view.BackendsOf(x.Ref) {
		hasBackend[b.Node] = true
	}
	taken := map[bool]bool{}
	for n := range r.real.view.Nodes() {
		i := slices.IndexFunc(n.Addresses, func(a netip.Addr) bool { return a.Is6() == is6 })
		if !n.Left && i >= 0 && !taken[hasBackend[n.Name]] {
			taken[hasBackend[n.Name]] = true
			addrs = append(addrs, n.Addresses[i])
		}
		if len(taken) == 2 {
			break
		}
	}
	return addrs
}

// backendsAt returns the answer for the client of a flow at an address, and the backends that it may get there.
func (w *replayState) backendsAt(src flowEnd, q verdict.Question) (*verdict.Answer, []*verdict.Answer, error) {
	q.From, _ = w.client(src) // both states have the same endpoints
	a, err := w.verdicts.Reach(q)
	if err != nil {
		return nil, nil, err
	}
	if a.Service == nil || a.Result == verdict.ResultNotAnnounced {
		return a, nil, nil
	}
	return a, a.Service.Backends, nil
}

// backendKind is equal for backends that get the same verdicts.
type backendKind struct {
	identity          uint32
	port              uint16
	allowed, wasThere bool
}

// dialAt is [replayRun.dial] for one address. works is false if the client does not get through there now.
func (r *replayRun) dialAt(f *flowCount, service fsm.ServiceRef, q verdict.Question) (worst dialResult, works bool, _ error) {
	worst.flowResult = flowResult{was: Allowed, is: Allowed}
	src, _ := r.ends(f)
	_, before, err := r.real.backendsAt(src, q)
	working := slices.IndexFunc(before, func(b *verdict.Answer) bool { return b.Allowed() || b.Egress.ByName })
	if err != nil || working < 0 {
		return worst, false, ignoreFamily(err)
	}
	answer, after, err := r.supposed.backendsAt(src, q)
	if ignoreFamily(err) != nil {
		return worst, true, err
	}
	if len(after) == 0 {
		return dialResult{flowResult{was: Allowed, is: Denied}, whyNoBackend(answer)}, true, nil
	}
	former := map[netip.AddrPort]*verdict.Answer{}
	for _, b := range before {
		former[netip.AddrPortFrom(b.To.Addr, b.Port)] = b
	}
	tried := map[backendKind]bool{}
	for _, b := range after {
		was := former[netip.AddrPortFrom(b.To.Addr, b.Port)]
		if e := b.To.Endpoint; e != nil && was != nil {
			kind := backendKind{e.Identity, b.Port, b.Allowed(), was.Allowed()}
			if tried[kind] {
				continue
			}
			tried[kind] = true
		}
		found, err := r.compareBackends(f, cmp.Or(was, before[working]), b)
		if err != nil || (found.differs() && found.missing == nil) {
			return dialResult{flowResult: found}, true, err
		}
		// A port that a pod declares proves no listener.
		if !found.differs() && was == nil && len(r.real.view.ServicesAt(b.To.Addr, b.Port, b.Protocol)) == 0 {
			found.was = Allowed
			found.undecided(missingListener)
			worst.because = fmt.Sprintf("it leads to port %d of %s", b.Port, r.supposed.workload(b.To))
		}
		if found.differs() {
			worst.flowResult = found
		}
	}
	if !worst.differs() && answer.Service.Ref != service {
		worst.undecided(missingName)
		worst.because = "another service has its address"
	}
	return worst, true, nil
}

// ignoreFamily returns nil for the error that two ends have no family in common. Then nothing connects them.
func ignoreFamily(err error) error {
	if errors.Is(err, verdict.ErrFamily) {
		return nil
	}
	return err
}

// whyNoBackend names no object, since a team may read it. a may be nil.
func whyNoBackend(a *verdict.Answer) string {
	if a == nil || a.Service == nil {
		return "no service has this address and port"
	}
	text := finding.Text(finding.Result{Result: string(a.Result)})
	return strings.ToLower(strings.TrimSuffix(text, "."))
}

// compareBackends judges a flow as if it reached one backend in the real state, and another in the supposed one.
func (r *replayRun) compareBackends(f *flowCount, was, is *verdict.Answer) (flowResult, error) {
	variant := *f
	variant.dst, variant.port = r.parties.of(endOf(was.To)), was.Port
	variant.spread.Varies &^= flows.VariesDst | flows.VariesPort
	if dst := r.parties.all[f.dst]; dst.name == "" && dst.addr == was.To.Addr {
		variant.dst = f.dst // the client's DNS names belong to this party
	}
	r.supposed.detour = &detour{from: netip.AddrPortFrom(was.To.Addr, was.Port), to: endOf(is.To), port: is.Port}
	defer func() { r.supposed.detour = nil }()
	q, found, err := r.evaluateRowNow(&variant)
	if err == nil && q != nil {
		q.To = is.To
		r.doubtEnforcement(&variant, q, &found)
	}
	return found, err
}

// detour gives the questions about one backend to another.
type detour struct {
	from netip.AddrPort
	to   flowEnd
	port uint16
}

func endOf(p verdict.Party) flowEnd {
	if p.Endpoint == nil {
		return flowEnd{addr: p.Addr}
	}
	return flowEnd{addr: p.Addr, name: p.Endpoint.Ref.String(), identity: p.Endpoint.Identity}
}

// keepServices makes a filter keep the backends of the Services that flows may have dialled, and of those that change.
func (r *replayRun) keepServices(keep *recordFilter, dialling []*flowCount) {
	for _, f := range dialling {
		for _, dialled := range r.servicesOf(f) {
			keep.addService(dialled.ref)
		}
	}
	for _, o := range r.override.Objects {
		if x, ok := o.Value.(*eventpb.Object_Service); ok {
			ref := x.Service.GetSet().GetRef()
			keep.addService(fsm.ServiceRef{Namespace: ref.GetNamespace(), Name: ref.GetName()})
		}
	}
}
