package plan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/log/eventpb"
)

// claim says that an advertisement asks for a route.
type claim struct {
	key  speakerlink.Key
	what *eventpb.BgpAdvertisement
	addr netip.Addr // before aggregation
}

func (o offer) claim(prefix netip.Prefix) claim {
	return claim{speakerlink.Key{PeerID: o.to, Prefix: prefix.Masked()}, o.what, prefix.Addr()}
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

// serviceClaims returns the claims for the addresses at which the node serves a service. It notes the rivals.
func (p *Plan) serviceClaims(ref fsm.ServiceRef) (out []claim) {
	p.rivals.forget(ref)
	x, ok := p.view.Service(ref)
	if !ok {
		return nil
	}
	for _, addr := range addressesOf(x) {
		claims, a := p.setup.offered(p.view, x, addr)
		if len(claims) == 0 {
			continue
		}
		verdict := a.Evaluate(p.setup.self)
		rival, matters := a.Rival(verdict, a.Among(p.setup.group))
		if a.Unplaced {
			p.rivals.note(anyNode, ref)
		} else if matters {
			p.rivals.note(cmp.Or(rival, anyNode), ref)
		}
		if verdict.Flaws < fitness.Unable && rival == "" {
			out = append(out, claims...)
		}
	}
	return out
}

func addressesOf(x *fsm.Service) []netip.Addr {
	all := slices.Concat(x.ClusterIPs, x.LoadBalancerIPs, x.ExternalIPs)
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

// offered returns the claims that advertisements make for an address of a service, whether or not the node can serve it.
func (s *setup) offered(v fsm.View, x *fsm.Service, addr netip.Addr) (out []claim, a fitness.Address) {
	for _, o := range s.offers {
		applies := o.ipv6 == addr.Is6() && o.what.Selector != nil && wants(o.what, x, addr)
		if !applies || !vip.SelectsService(o.what.Selector, x.Set) {
			continue
		}
		if len(out) == 0 {
			if !slices.ContainsFunc(v.Frontends(x), func(f fsm.Frontend) bool { return f.Addr == addr }) {
				return nil, a
			}
			a = fitness.At(v, addr)
		}
		length, bits := o.what.AggregationIpv4, addr.BitLen()
		if o.ipv6 {
			length = o.what.AggregationIpv6
		}
		if length != nil && !a.Local() {
			bits = int(*length)
		}
		out = append(out, o.claim(netip.PrefixFrom(addr, bits)))
	}
	return out, a
}

// wants reports whether an advertisement is for this kind of address.
func wants(what *eventpb.BgpAdvertisement, x *fsm.Service, a netip.Addr) bool {
	if slices.Contains(x.ClusterIPs, a) {
		return what.ClusterIps
	}
	asLoadBalancer := what.LoadBalancerIps && slices.Contains(x.LoadBalancerIPs, a) && vip.HasClass(x.Set, vip.ClassBGP)
	return asLoadBalancer || (what.ExternalIps && slices.Contains(x.ExternalIPs, a))
}

// merge returns the attributes of a route for which several advertisements ask: all their communities, and the highest
// local preference.
func merge(counts []count) (out speakerlink.Attributes) {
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
