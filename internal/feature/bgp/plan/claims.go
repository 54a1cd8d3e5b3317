package plan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/bgp/link"
	"github.com/varve-net/varve/internal/model/edge"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

// claim says that an advertisement asks for a route.
type claim struct {
	key  link.Key
	what *eventpb.BgpAdvertisement
}

func (o offer) claim(prefix netip.Prefix) claim {
	return claim{link.Key{PeerID: o.to, Prefix: prefix.Masked()}, o.what}
}

func (s *setup) rangeClaims() (out []claim) {
	for _, o := range s.offers {
		for _, r := range s.ranges {
			if o.what.PodCidr && r.Addr().Is6() == o.ipv6 {
				out = append(out, o.claim(r))
			}
		}
	}
	return out
}

// serviceClaims returns the claims for the addresses at which the node serves a service, which may be nil.
func (s *setup) serviceClaims(v fsm.View, x *fsm.Service) (out []claim) {
	if x == nil || s.self != nil && !edge.LimitsIf(v.Corrected(fsm.CorrectionServiceLimits), x.Set).ServedOn(s.self.PeerLabels()) {
		return nil
	}
	var seen []netip.Addr
	for _, f := range v.Frontends(x) {
		if f.Kind == fsm.FrontendNode || slices.Contains(seen, f.Addr) {
			continue
		}
		seen = append(seen, f.Addr)
		for _, o := range s.offers {
			if o.ipv6 != f.Addr.Is6() || o.what.Selector == nil {
				continue
			}
			wanted, local := wants(o.what, x, f.Addr)
			if !wanted || !edge.SelectsService(o.what.Selector, x.Set) {
				continue
			}
			length := o.what.AggregationIpv4
			if o.ipv6 {
				length = o.what.AggregationIpv6
			}
			bits := f.Addr.BitLen()
			if length != nil && !local {
				bits = int(*length)
			}
			if local && projections.HasLocalBackend(v, s.self, x.Ref, o.ipv6) || !local && !s.excluded {
				out = append(out, o.claim(netip.PrefixFrom(f.Addr, bits)))
			}
		}
	}
	return out
}

// Advertisers returns the nodes that give some peer a route to an address of a service, sorted by name.
func Advertisers(v fsm.View, x *fsm.Service, a netip.Addr) (out []*fsm.Node) {
	for n := range v.Nodes() {
		s := newSetup(v, n.Name)
		if slices.ContainsFunc(s.serviceClaims(v, x), func(c claim) bool { return c.key.Prefix.Contains(a) }) {
			out = append(out, n)
		}
	}
	return out
}

// wants reports whether an advertisement is for this kind of address, and whether its traffic policy is Local.
func wants(what *eventpb.BgpAdvertisement, x *fsm.Service, a netip.Addr) (wanted, local bool) {
	if slices.Contains(x.ClusterIPs, a) {
		return what.ClusterIps, x.Set.InternalLocal
	}
	return what.LoadBalancerIps && slices.Contains(x.LoadBalancerIPs, a) && edge.HasClass(x.Set, edge.ClassBGP) ||
		what.ExternalIps && slices.Contains(x.ExternalIPs, a), x.Set.ExternalLocal
}

// merge returns the attributes of a route for which several advertisements ask: all their communities, and the highest
// local preference.
func merge(counts []count) (out link.Attributes) {
	var standard []uint32
	var large [][3]uint32
	for _, n := range counts {
		for _, c := range n.what.Communities {
			standard = append(standard, c.Value)
		}
		for _, c := range n.what.LargeCommunities {
			large = append(large, [3]uint32{c.Asn, c.First, c.Second})
		}
		if p := n.what.LocalPreference; p != nil {
			out.LocalPreference, out.HasPreference = max(out.LocalPreference, *p), true
		}
	}
	out.Communities = list(standard, cmp.Compare, func(c uint32) string { return fmt.Sprintf("%d:%d", c>>16, c&0xffff) })
	out.LargeCommunities = list(large, func(a, b [3]uint32) int { return slices.Compare(a[:], b[:]) },
		func(c [3]uint32) string { return fmt.Sprintf("%d:%d:%d", c[0], c[1], c[2]) })
	return out
}

// list writes each value once, sorted, with spaces between them.
func list[T comparable](values []T, compare func(a, b T) int, text func(T) string) string {
	slices.SortFunc(values, compare)
	var texts []string
	for _, v := range slices.Compact(values) {
		texts = append(texts, text(v))
	}
	return strings.Join(texts, " ")
}
