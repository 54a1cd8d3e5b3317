package verdict

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/iprange"
	"github.com/varve-net/varve/policy"
)

// notOfMachines are the ranges from which no other machine opens a connection: "this network", loopback, IPv6 link-local and
// multicast (RFC 6890, RFC 4291).
var notOfMachines = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"),
	netip.MustParsePrefix("127.0.0.0/8"),
	netip.MustParsePrefix("224.0.0.0/3"),
	netip.MustParsePrefix("::/8"),
	netip.MustParsePrefix("fe80::/10"),
	netip.MustParsePrefix("ff00::/8"),
}

// Range has the addresses of a prefix that are outside the cluster, and in no narrower Range.
type Range struct {
	Prefix netip.Prefix
	Addr   netip.Addr // one of them
	// HasParts says that a narrower prefix was named.
	HasParts bool
}

// worldMembers returns one address for each range that a rule names, outside the narrower ranges and the cluster.
func worldMembers(view fsm.View, q Question, a *Answer) (all []member) {
	inside := clusterRanges(view)
	for e := range view.AllEndpoints() { // EndpointAt does not find private addresses
		if e.Private() {
			inside = append(inside, validRanges([]netip.Prefix{only(e.IPv4), only(e.IPv6)})...)
		}
	}
	for _, r := range worldRanges(view, namedRanges(view, a), inside) {
		name := r.Prefix.String()
		if r.HasParts {
			name = "the rest of " + name
		}
		if hasFamily(view, q, a, r.Addr.Is6()) {
			all = append(all, member{Party{Addr: r.Addr}, name})
		}
	}
	return all
}

// WorldRanges divides the world by some prefixes. The result is sorted, with wider prefixes first. It lacks those without an address.
func WorldRanges(view fsm.View, named []netip.Prefix) []Range {
	return worldRanges(view, validRanges(named), clusterRanges(view))
}

func worldRanges(view fsm.View, named, inside []netip.Prefix) (all []Range) {
	inside = append(inside, notOfMachines...)
	for _, everything := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		named = append(named, netip.PrefixFrom(everything, 0))
	}
	isInside := map[netip.Prefix]bool{}
	for _, p := range inside {
		isInside[p] = true
	}
	// In this order, the narrower ranges of each one follow it.
	ranges := slices.Concat(named, inside)
	slices.SortFunc(ranges, func(x, y netip.Prefix) int {
		return cmp.Or(x.Addr().Compare(y.Addr()), cmp.Compare(x.Bits(), y.Bits()))
	})
	ranges = slices.Compact(ranges)
	var skipped netip.Prefix
	for i, p := range ranges {
		switch {
		case skipped.Contains(p.Addr()):
		case isInside[p]:
			skipped = p
		default:
			if addr, ok := firstFree(view, p, ranges[i+1:]); ok {
				all = append(all, Range{p, addr, hasParts(p, ranges[i+1:], isInside)})
			}
		}
	}
	return all
}

// firstFree returns the first address of a range that neither an endpoint nor one of the following ranges has.
func firstFree(view fsm.View, p netip.Prefix, following []netip.Prefix) (netip.Addr, bool) {
	for addr := p.Addr(); p.Contains(addr); {
		if len(following) > 0 && !addr.Less(following[0].Addr()) {
			if following[0].Contains(addr) {
				addr = iprange.Last(following[0]).Next()
			}
			following = following[1:]
			continue
		}
		if _, taken := view.EndpointAt(addr); !taken {
			return addr, true
		}
		addr = addr.Next()
	}
	return netip.Addr{}, false
}

// hasParts reports whether a rule names a part of a range.
func hasParts(p netip.Prefix, following []netip.Prefix, isInside map[netip.Prefix]bool) bool {
	for _, part := range following {
		if !p.Contains(part.Addr()) {
			break
		}
		if !isInside[part] {
			return true
		}
	}
	return false
}

// hasFamily reports whether a question about the world can have an address family.
func hasFamily(view fsm.View, q Question, a *Answer, v6 bool) bool {
	if _, ok := q.reserved().address(v6); !ok {
		return false
	}
	if a.Service == nil || q.To.Addr.IsValid() {
		return true // the other end's addresses decide
	}
	x, ok := view.Service(a.Service.Ref)
	if !ok || len(x.ClusterIPs) == 0 {
		return !v6
	}
	return slices.ContainsFunc(x.ClusterIPs, func(addr netip.Addr) bool { return addr.Is6() == v6 })
}

// namedRanges returns the CIDRs of the policies and the service that may decide an answer.
func namedRanges(view fsm.View, a *Answer) (all []netip.Prefix) {
	namespaces := map[string]bool{"": true}
	for _, b := range append([]*Answer{a}, Backends(a)...) {
		if pod := cmp.Or(b.From.Endpoint, b.To.Endpoint); pod != nil {
			namespaces[pod.Ref.Namespace] = true
		}
	}
	if a.Service != nil {
		if x, ok := view.Service(a.Service.Ref); ok {
			all = slices.Clone(x.SourceRanges)
			namespaces[x.Ref.Namespace] = true
		}
	}
	for p := range view.Policies() {
		if namespaces[p.Ref.Namespace] {
			all = appendRanges(all, p.Policy)
		}
	}
	return validRanges(all)
}

func appendRanges(all []netip.Prefix, p *policy.Policy) []netip.Prefix {
	for _, spec := range p.Specs {
		for _, rule := range spec.Rules {
			for _, peer := range rule.Peers {
				all = append(append(all, peer.CIDR), peer.Except...)
			}
		}
	}
	return all
}

// clusterRanges returns the addresses of nodes, and the ranges for pods and services. They are not the world.
func clusterRanges(view fsm.View) []netip.Prefix {
	all := []netip.Prefix{view.Settings().ServiceIPv4, view.Settings().ServiceIPv6}
	for n := range view.Nodes() {
		if n.Left {
			continue
		}
		all = append(all, n.EndpointCIDRs...)
		for _, addr := range slices.Concat(n.Addresses, n.LocalAddresses) {
			all = append(all, only(addr))
		}
	}
	return validRanges(all)
}

func only(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, addr.BitLen()) }

func validRanges(all []netip.Prefix) (valid []netip.Prefix) {
	for _, p := range all {
		if p.IsValid() {
			valid = append(valid, p.Masked())
		}
	}
	return valid
}
