package audit

import (
	"iter"
	"math"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// What a summary's row may lack, for [ReplayGroup.Missing].
const (
	missingPods      = "pod of each connection"
	missingAddresses = "address of each connection"
	missingPorts     = "port of each connection"
	missingNames     = "name in each flow"
	missingPaths     = "path of each request"
)

// evaluation gives the result for one flow, in the past or in the present.
type evaluation func(*flowCount) (*verdict.Question, flowResult, error)

// leaveUndecided makes the result of a row undecided if one of its flows may have another result.
func (x *flowResult) leaveUndecided(other *flowResult, missing ...string) {
	same := x.is == other.is && (x.missing == nil) == (other.missing == nil)
	agrees := x.differs() == other.differs() && (!x.differs() || same)
	if other.unexplained || agrees {
		return
	}
	if !x.differs() {
		*x = *other
	}
	all := x.missing
	for _, m := range missing {
		all = appendOnce(all, m)
	}
	x.undecided(all...)
}

// doubtRow completes the result for the example of a summary's row. It tries one flow for each case that the rules can
// tell apart. q is the question about the example.
func (r *replayRun) doubtRow(f *flowCount, q *verdict.Question, found *flowResult, evaluate evaluation) error {
	if f.spread.Varies == 0 {
		return nil
	}
	if !r.isCoarse(f) && !r.real.hasPodCIDRs() && !r.supposed.hasPodCIDRs() {
		return nil
	}
	client, server := r.rulesOf(q.From, policy.Egress), r.rulesOf(q.To, policy.Ingress)
	if !client.changed && !server.changed {
		return nil
	}
	src, dst := r.ends(f)
	row := flows.Flow{Key: flows.Key{Src: src.addr, Dst: dst.addr, Port: f.port}, Spread: f.spread}
	sources, destinations := r.addressesIn(row.SrcRange(), src, server), r.addressesIn(row.DstRange(), dst, client)
	ports := portsIn(&row, q.To.Endpoint, slices.Concat(client.ports, server.ports))
	var missing []string
	if len(sources)*len(destinations) > 1 {
		missing = append(missing, missingAddresses)
	}
	if len(ports) > 1 {
		missing = append(missing, missingPorts)
	}
	switch {
	case client.byName && f.spread.Varies&flows.VariesNames != 0:
		found.undecided(missingNames)
		return nil
	case len(destinations) > 1 && client.byName && f.named, // the log has no name for the other addresses
		len(sources)*len(destinations)*len(ports) > maxVariants:
		found.undecided(missing...)
		return nil
	}
	for variant := range r.variantsOf(f, sources, destinations, ports) {
		asked, other, err := evaluate(variant)
		if err != nil {
			return err
		}
		found.leaveUndecided(&other, missing...)
		lacks, err := r.unknownContent(variant, asked)
		if err != nil {
			return err
		}
		if lacks != nil && !other.unexplained {
			found.undecided(lacks...)
		}
	}
	return nil
}

// isCoarse reports whether a row joins more than the pods of workloads.
func (r *replayRun) isCoarse(f *flowCount) bool {
	return f.spread.Varies&^r.joinedPods(f) != 0
}

// variantsOf yields a flow with each combination of addresses and port.
func (r *replayRun) variantsOf(f *flowCount, sources, destinations []netip.Addr, ports []uint16) iter.Seq[*flowCount] {
	at := func(party uint32, addr netip.Addr) uint32 {
		end := r.parties.all[party]
		end.moved = end.addr != addr
		end.addr = addr
		return r.parties.of(end)
	}
	return func(yield func(*flowCount) bool) {
		for i := range len(sources) * len(destinations) * len(ports) {
			variant := *f
			variant.src = at(f.src, sources[i%len(sources)])
			variant.dst = at(f.dst, destinations[i/len(sources)%len(destinations)])
			variant.port = ports[i/len(sources)/len(destinations)]
			if !yield(&variant) {
				return
			}
		}
	}
}

// sideRules has what the rules of one end look at, in both states.
type sideRules struct {
	changed         bool // the states may have different rules
	byName          bool
	cidrs, podCIDRs []netip.Prefix // the second kind also matches pods
	ports           []policy.Port
}

// rulesOf collects the rules of a party for one direction.
func (r *replayRun) rulesOf(p verdict.Party, d policy.Direction) (out sideRules) {
	usesGroup := func(peer *policy.Peer) bool { return peer.CIDRGroups != nil }
	groupChanges := slices.ContainsFunc(r.changed, func(ref policy.Ref) bool { return ref.Kind == policy.KindCiliumCIDRGroup })
	out.changed = r.override.changesState()
	for _, w := range []*replayState{r.real, r.supposed} {
		w.refresh()
		labels := w.labelsOf(p.Endpoint)
		for x := range w.view.Policies() {
			for i := range x.Specs {
				spec := &x.Specs[i]
				if selectsParty(spec, p.Endpoint, labels) && policy.IsolationConcerns(x.Policy, d) {
					if !out.changed {
						out.changed = slices.Contains(r.changed, x.Policy.Ref) || (groupChanges && x.RefersTo(usesGroup))
					}
					out.add(spec, d)
				}
			}
		}
	}
	return out
}

func (s *sideRules) add(spec *policy.Spec, d policy.Direction) {
	for _, rule := range spec.Rules {
		if rule.Section.Direction() != d {
			continue
		}
		s.ports = append(s.ports, rule.Ports...)
		for _, peer := range rule.Peers {
			s.cidrs = append(append(s.cidrs, peer.CIDR), peer.Except...)
			if peer.Inside {
				s.podCIDRs = append(s.podCIDRs, peer.CIDR)
			}
			if peer.FQDN.String() != "" { // in a tier, it also sends queries to the proxy
				s.byName = true
				s.ports = append(s.ports, policy.Port{First: dnsPort, Last: dnsPort})
			}
		}
	}
}

// hasPodCIDRs reports whether some rule selects pods by their addresses.
func (w *replayState) hasPodCIDRs() bool {
	w.refresh()
	if w.podCIDRs != nil {
		return *w.podCIDRs
	}
	var all sideRules
	for x := range w.view.Policies() {
		for i := range x.Specs {
			if x.Specs[i].Tier != policy.TierNetworkPolicy {
				all.add(&x.Specs[i], policy.Egress)
				all.add(&x.Specs[i], policy.Ingress)
			}
		}
	}
	w.podCIDRs = new(all.podCIDRs != nil)
	return *w.podCIDRs
}

// addressesIn returns an address for each part into which the CIDRs of the other end's rules divide a range.
func (r *replayRun) addressesIn(all netip.Prefix, example flowEnd, rules sideRules) []netip.Addr {
	cidrs := rules.cidrs
	if example.name != "" {
		cidrs = rules.podCIDRs
	}
	out := []netip.Addr{example.addr}
	for _, cidr := range cidrs {
		if cidr.Bits() <= all.Bits() || !all.Overlaps(cidr) {
			continue
		}
		for _, a := range []netip.Addr{all.Addr(), cidr.Addr(), after(cidr)} {
			for example.name == "" && r.real.isInside(a) {
				a = a.Next()
			}
			if all.Contains(a) {
				out = append(out, a)
			}
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// isInside reports whether an address belongs to a node or a pod.
func (w *replayState) isInside(a netip.Addr) bool {
	if !a.IsValid() {
		return false
	}
	_, isPod := w.view.EndpointAt(a)
	return isPod || w.verdicts.NodeAt(a) != ""
}

// after returns the first address after a CIDR. It is not valid if there is none.
func after(cidr netip.Prefix) netip.Addr {
	b := cidr.Addr().AsSlice()
	for bit := cidr.Bits(); bit < 8*len(b); bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(b)
	return last.Next()
}

// portsIn returns a port for each part into which rules divide the ports of a row. server may be nil.
func portsIn(row *flows.Flow, server *fsm.Endpoint, rules []policy.Port) []uint16 {
	first, last := row.Ports()
	out := []uint16{first}
	if server != nil {
		for _, named := range server.NamedPorts {
			rules = append(rules, policy.Port{First: named.Port, Last: named.Port})
		}
	}
	for _, p := range rules {
		out = append(out, p.First, min(p.Last, math.MaxUint16-1)+1)
	}
	out = slices.DeleteFunc(out, func(port uint16) bool { return port < first || port > last })
	slices.Sort(out)
	return slices.Compact(out)
}

// selectsParty reports whether a spec selects an endpoint with its labels; for nil, any node.
func selectsParty(s *policy.Spec, e *fsm.Endpoint, labels policy.Labels) bool {
	if e == nil {
		return s.Nodes
	}
	return s.Selects(labels)
}
