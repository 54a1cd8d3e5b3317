package audit

import (
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// A changed Service also affects connections that have never reached one of its backends, and those that no node records.

const missingUnrecorded = "connections of nodes and outside clients"

// judgeTaken reports the flows whose destination a Service would take.
func (r *replayRun) judgeTaken(all []*flowCount) {
	r.real.refresh()
	r.supposed.refresh()
	for _, f := range all {
		src, dst := r.ends(f)
		if f.reported || !f.allowed || f.revoked {
			continue
		}
		x := r.supposed.serviceAt(dst.addr, f)
		if x == nil || r.real.serviceAt(dst.addr, f) != nil {
			continue
		}
		q := new(verdict.Question)
		if !r.real.setParties(q, src, dst) {
			continue
		}
		key := groupKey{share: r.shareOf(f, q), from: r.real.workload(q.From), to: r.real.workload(q.To), service: x.Ref.String()}
		key.reason = ifAppliedNow + "service " + key.service + " takes this address"
		r.addToGroup(key, f, &flowResult{was: Allowed, is: Denied})
	}
}

// serviceAt returns the Service that gets the packets of a flow to an address, or nil. A cluster IP and a VIP take all ports.
func (w *replayState) serviceAt(addr netip.Addr, f *flowCount) *fsm.Service {
	for _, x := range w.view.ServicesWithAddress(addr) {
		if slices.Contains(x.ClusterIPs, addr) || slices.Contains(x.LoadBalancerIPs, addr) {
			return x
		}
	}
	x, _, ok := w.view.ServiceAt(addr, f.port, f.protocol)
	if !ok && w.verdicts.NodeAt(addr) != "" {
		x, _, _ = w.view.ServiceAt(netip.PrefixFrom(addr, 0).Masked().Addr(), f.port, f.protocol)
	}
	return x
}

// checkUnrecorded adds an undecided group for each Service whose change may affect a connection without a pod at either end.
// Such a Service has a backend that is no pod, or takes the address of a node.
func (r *replayRun) checkUnrecorded() {
	was, is := r.real.view, r.supposed.view
	poolsOrRoutes := slices.ContainsFunc(r.override.Objects, func(o *eventpb.Object) bool { return strings.HasPrefix(o.Stream, "edge/") })
	for x := range was.Services() {
		before := otherBackends(was, x.Ref)
		if len(before) == 0 {
			continue
		}
		next, stays := is.Service(x.Ref)
		same := stays && proto.Equal(x.Set, next.Set) && slices.Equal(before, otherBackends(is, x.Ref))
		if !same || (poolsOrRoutes && len(x.LoadBalancerIPs) > 0) {
			r.doubtService(x.Ref)
		}
	}
	for x := range is.Services() {
		for _, f := range is.Frontends(x) {
			if _, _, had := was.ServiceAt(f.Addr, f.Port, f.Protocol); !had && r.real.verdicts.NodeAt(f.Addr) != "" {
				r.doubtService(x.Ref)
			}
		}
	}
}

func (r *replayRun) doubtService(ref fsm.ServiceRef) {
	g := r.addUnknownFlows(missingUnrecorded, "service "+ref.String())
	g.To, g.Service = "any", ref.String()
}

// otherBackends returns the usable backends of a Service that are no pods, with their ports.
func otherBackends(view fsm.View, ref fsm.ServiceRef) (all []netip.AddrPort) {
	for l, b := range view.BackendsOf(ref) {
		if _, isPod := view.EndpointAt(b.Addr); isPod || l.Ref.Selected() || !b.Usable() {
			continue
		}
		for _, p := range l.PortsOf(b) {
			all = append(all, netip.AddrPortFrom(b.Addr, p.Port))
		}
	}
	return all
}
