package intent

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// manyClients is the number of outside addresses from which a port counts as public, although no object says so.
const manyClients = 16

var everywhere = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}

// backend is a port of a workload behind a Service.
type backend struct {
	Port
	server      suggest.Party
	servicePort uint32
}

// backendsOf returns the workloads that run behind a Service, ready or not.
func (p *Plan) backendsOf(ref fsm.ServiceRef) (all []backend) {
	x, exists := p.in.View.Service(ref)
	if !exists {
		return nil
	}
	for list, b := range p.in.View.BackendsOf(ref) {
		e, isPod := p.in.View.EndpointAt(b.Addr)
		if !isPod {
			continue
		}
		w, known := p.cluster.workloadOf(e)
		for _, target := range list.PortsOf(b) {
			isIt := func(s *eventpb.ServicePort) bool {
				return s.Name == target.Name && uint8(s.Protocol) == target.Protocol
			}
			if i := slices.IndexFunc(x.Set.Ports, isIt); known && i >= 0 {
				port := Port{protocolName(target.Protocol), uint32(target.Port)}
				all = append(all, backend{port, suggest.Party{Workload: &w}, x.Set.Ports[i].Port})
			}
		}
	}
	return all
}

// selectedBy returns those of some workloads that a Service selects, also if they have no pod now.
func selectedBy(x *fsm.Service, workloads []*suggest.Workload) (all []backend) {
	selector := suggest.Selector{Labels: x.Set.Selector}
	for _, w := range workloads {
		if len(selector.Labels) == 0 || w.IsRemote() || !selector.Matches(*w) {
			continue
		}
		for _, s := range x.Set.Ports {
			if s.TargetName == "" {
				all = append(all, backend{Port{protocolName(uint8(s.Protocol)), cmp.Or(s.TargetPort, s.Port)}, suggest.Party{Workload: w}, s.Port})
			}
		}
	}
	return all
}

// entrance is a port that clients outside may use.
type entrance struct {
	server suggest.Party
	port   Port
	ranges []netip.Prefix
	reason string
}

// entrances returns the ports that the objects of the cluster make public, and those that many clients outside have used.
func (p *Plan) entrances(flows []suggest.Flow) (all []entrance) {
	servers, clients := map[string][]*suggest.Workload{}, map[string]map[string]bool{}
	for _, f := range flows {
		if !isFromOutside(f) {
			continue
		}
		target := p.targetOf(f)
		if clients[target] == nil {
			clients[target] = map[string]bool{}
			servers[f.To.Workload.Namespace] = append(servers[f.To.Workload.Namespace], f.To.Workload)
		}
		wasFew := len(clients[target]) < manyClients
		clients[target][f.From.CIDR] = true
		if wasFew && len(clients[target]) == manyClients {
			all = append(all, entrance{suggest.Party{Workload: f.To.Workload}, portOf(f), everywhere, ""})
		}
	}
	for x := range p.in.View.Services() {
		_, isAdvertised := p.in.View.AdvertisesClusterIPs(x)
		isOutside := func(f fsm.Frontend) bool { return f.Kind != fsm.FrontendCluster || isAdvertised }
		if x.Set.Type != eventpb.ServiceType_LOAD_BALANCER && !slices.ContainsFunc(p.in.View.Frontends(x), isOutside) {
			continue
		}
		ranges, reason := everywhere, fmt.Sprintf("Service %s is public", x.Ref)
		if len(x.SourceRanges) > 0 {
			ranges, reason = x.SourceRanges, fmt.Sprintf("Service %s has source ranges", x.Ref)
		}
		for _, b := range slices.Concat(p.backendsOf(x.Ref), selectedBy(x, servers[x.Ref.Namespace])) {
			all = append(all, entrance{b.server, b.Port, ranges, reason})
		}
	}
	for _, w := range p.cluster.running {
		for _, h := range p.cluster.pods[w.String()][0].HostPorts {
			port := Port{protocolName(h.Protocol), uint32(h.ContainerPort)}
			all = append(all, entrance{suggest.Party{Workload: &w}, port, everywhere, fmt.Sprint("the host port ", h.Port, " leads here")})
		}
	}
	return all
}

func isFromOutside(f suggest.Flow) bool {
	isOutside := f.From.Entity == string(policy.EntityWorld) || (f.From.Entity == "" && f.From.CIDR != "")
	return isOutside && f.To.Workload != nil
}

// forPublicServers admits the next customer, and not only those that have come already.
func (p *Plan) forPublicServers(flows []suggest.Flow) []suggest.Flow {
	wide := map[string][]*suggest.Flow{} // by target
	all := p.entrances(flows)
	slices.SortStableFunc(all, func(a, b entrance) int { return cmp.Compare(b.reason, a.reason) }) // objects before guesses
	for _, e := range all {
		f := suggest.Flow{To: e.server, Protocol: e.port.Protocol, Port: e.port.Number}
		f.Evidence.Reason = cmp.Or(e.reason, "many clients outside use it")
		target := p.targetOf(f)
		if e.reason == "" && wide[target] != nil {
			continue
		}
		for _, r := range e.ranges {
			f.From = suggest.Party{CIDR: r.Masked().String()}
			var isOpen bool
			f.To.Only, isOpen = p.cluster.isOpen(*e.server.Workload, policy.Ingress, f.From, e.port)
			if isOpen && !slices.ContainsFunc(wide[target], func(have *suggest.Flow) bool { return have.From.CIDR == f.From.CIDR }) {
				wide[target] = append(wide[target], new(f))
			}
		}
		if wide[target] == nil && e.reason != "" && p.namespaces[e.server.Workload.Namespace] {
			p.warn("%s, but the policies in force do not admit all its clients to %s; add that rule if you want them to", e.reason, target)
		}
	}
	flows = slices.DeleteFunc(flows, func(f suggest.Flow) bool {
		if !isFromOutside(f) {
			return false
		}
		candidates := wide[p.targetOf(f)]
		i := slices.IndexFunc(candidates, func(w *suggest.Flow) bool { return contains(w.From.CIDR, cmp.Or(f.From.CIDR, "0.0.0.0/0")) })
		if i >= 0 {
			candidates[i].Evidence.Add(suggest.Evidence{Count: f.Evidence.Count, LastNS: f.Evidence.LastNS})
		}
		return i >= 0
	})
	for _, ofTarget := range wide {
		for _, f := range ofTarget {
			flows = append(flows, *f)
		}
	}
	return flows
}

// contains reports whether a CIDR has all of another. One that is not valid contains nothing, and is in nothing.
func contains(outer, inner string) bool {
	a, errOuter := netip.ParsePrefix(outer)
	b, errInner := netip.ParsePrefix(inner)
	return cmp.Or(errOuter, errInner) == nil && a.Bits() <= b.Bits() && a.Contains(b.Addr())
}
