package restoreplan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Warnings names the objects that do not do after the plan what they did in its source.
func (p *Plan) Warnings(before, source, after fsm.View) []string {
	known := rulesWithoutGroup(before)
	lost := slices.DeleteFunc(rulesWithoutGroup(after), func(w string) bool { return slices.Contains(known, w) })
	return slices.Concat(p.lostFrontends(source, after), p.lostPlaces(source, after), p.movedBackends(source, after), lost)
}

// movedBackends names the restored backends whose addresses belong to other endpoints than in the source.
func (p *Plan) movedBackends(source, after fsm.View) (warnings []string) {
	before, later := endpointsByAddress(source), endpointsByAddress(after)
	for _, c := range p.Changes {
		for _, b := range c.To.GetBackends().GetChanged() {
			a, _ := netip.AddrFromSlice(b.Address)
			if then, now := cmp.Or(before[a], "no endpoint"), cmp.Or(later[a], "no endpoint"); then != now {
				warnings = append(warnings,
					fmt.Sprintf("%s: the backend %s was %s, and is %s now; apply the EndpointSlice with the right addresses", c.To.Stream, a, then, now))
			}
		}
	}
	return warnings
}

// endpointsByAddress also has the endpoints whose addresses are private to their nodes.
func endpointsByAddress(v fsm.View) map[netip.Addr]string {
	names := map[netip.Addr]string{}
	for e := range v.Endpoints() {
		name := "endpoint " + e.Ref.String()
		names[e.IPv4], names[e.IPv6] = name, name
	}
	return names
}

// lostPlaces names the pools and BGP configurations whose order by age differs from that in the source.
func (p *Plan) lostPlaces(source, after fsm.View) (warnings []string) {
	for _, kind := range []eventpb.EdgeKind{eventpb.EdgeKind_ADDRESS_POOL, eventpb.EdgeKind_BGP_CLUSTER} {
		if !slices.ContainsFunc(p.Changes, func(c Change) bool { return c.To.GetEdge() != nil && c.To.GetEdge().Ref.Kind == kind }) {
			continue
		}
		now, last, lastPlace := byAge(after, kind), "", -1
		for _, name := range byAge(source, kind) {
			place := slices.Index(now, name)
			if place < 0 {
				continue
			}
			if place < lastPlace {
				warnings = append(warnings, fmt.Sprintf("%s now comes before %s, which was the older one; "+
					"if both apply to something, delete %[1]s and apply it again", name, last))
			}
			last, lastPlace = name, place
		}
	}
	return warnings
}

func byAge(v fsm.View, kind eventpb.EdgeKind) (names []string) {
	for _, o := range slices.SortedStableFunc(v.VIPConfigs(kind), func(a, b *fsm.VIPConfig) int {
		return cmp.Compare(a.Created, b.Created)
	}) {
		names = append(names, o.String())
	}
	return names
}

// rulesWithoutGroup names the rules whose CiliumCIDRGroup is missing. Such a deny rule denies nothing.
func rulesWithoutGroup(v fsm.View) (warnings []string) {
	var groups []*policy.Policy
	for p := range v.Policies() {
		if p.Policy.CIDRGroup != nil {
			groups = append(groups, p.Policy)
		}
	}
	for p := range v.Policies() {
		p.RefersTo(func(peer *policy.Peer) bool {
			g := peer.CIDRGroups
			if g != nil && !slices.ContainsFunc(groups, func(x *policy.Policy) bool { return g.Selects(x.Ref.Name, x.CIDRGroup) }) {
				warnings = append(warnings,
					fmt.Sprintf("%s: a rule selects no address, since there is no CiliumCIDRGroup %s; apply the group again", p.Policy.Ref, g))
			}
			return false
		})
	}
	return slices.Compact(warnings)
}
