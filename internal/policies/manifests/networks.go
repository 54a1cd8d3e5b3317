package manifests

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy"
)

// privateRanges are where pods and nodes usually are.
var privateRanges = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("172.16.0.0/12"),
	netip.MustParsePrefix("192.168.0.0/16"), netip.MustParsePrefix("fc00::/7"),
}

// rules yields the rules of both sides.
func (c *Change) rules() iter.Seq[*policy.Rule] {
	return func(yield func(*policy.Rule) bool) {
		for _, p := range slices.Concat(c.Policies[:]...) {
			for _, spec := range p.Specs {
				for i := range spec.Rules {
					if !yield(&spec.Rules[i]) {
						return
					}
				}
			}
		}
	}
}

// networks returns the ranges of rules that also match pods and nodes.
func (c *Change) networks() (all []netip.Prefix) {
	for r := range c.rules() {
		all = append(all, networksOf(r)...)
	}
	slices.SortFunc(all, netip.Prefix.Compare)
	return slices.Compact(all)
}

func networksOf(r *policy.Rule) (all []netip.Prefix) {
	for i := range r.Peers {
		if r.Peers[i].Inside {
			all = append(all, r.Peers[i].CIDR)
		}
	}
	return all
}

func containing(networks []netip.Prefix, a netip.Addr) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(networks), func(p netip.Prefix) bool { return !p.Contains(a) })
}

func (c *Change) tellsNodesApart() bool {
	for r := range c.rules() {
		if slices.ContainsFunc(r.Peers, func(p policy.Peer) bool {
			dividesNodes := p.Inside && divides(p.CIDR, c.NodeRange)
			return p.Nodes != nil || p.NodeRanges != nil || dividesNodes
		}) {
			return true
		}
	}
	return slices.ContainsFunc(slices.Concat(c.Policies[:]...), func(p *policy.Policy) bool {
		return slices.ContainsFunc(p.Specs, func(s policy.Spec) bool { return s.Nodes })
	})
}

// divides reports whether a network has some addresses of a range, but not all.
func divides(network, r netip.Prefix) bool { return network.Overlaps(r) && network.Bits() > r.Bits() }

// mainAddress returns the address by which a node is judged: its first one, of IPv4 if possible.
func mainAddress(n *fsm.Node) netip.Addr {
	all := slices.Concat(n.TunnelAddresses, n.Addresses, []netip.Addr{{}})
	return all[max(0, slices.IndexFunc(all, netip.Addr.Is4))]
}

// locate finds the ranges of the cluster's pods and nodes. It warns of networks that may match workloads or nodes in a
// way that the comparison cannot see.
func (c *Change) locate() {
	for n := range c.base.Nodes() {
		if a := mainAddress(n); !n.Left && a.Is4() {
			c.NodeRange = around(c.NodeRange, netip.PrefixFrom(a, a.BitLen()))
		}
		for _, r := range n.EndpointCIDRs {
			if !n.Left && r.Addr().Is4() {
				c.PodRange = around(c.PodRange, r)
			}
		}
	}
	var unsure []string
	for r := range c.rules() {
		networks := networksOf(r)
		onlyIPv6 := !slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Addr().Is4() })
		for _, p := range networks {
			private := slices.ContainsFunc(privateRanges, p.Overlaps)
			unknownPodRange := !c.PodRange.IsValid() && p.Addr().Is4() && p.Bits() > 0
			mayHavePods := private && (onlyIPv6 || unknownPodRange)
			if divides(p, c.PodRange) || mayHavePods {
				unsure = append(unsure, p.String())
			}
		}
	}
	if slices.Sort(unsure); unsure != nil {
		c.Warnings = append(c.Warnings, "the networks "+phrase.List(slices.Compact(unsure), 5)+" may also match workloads and nodes; "+
			"these are judged by their IPv4 address, and count as outside if a cluster does not tell it")
	}
}

// around returns the smallest prefix that contains two of one family. The first may be the zero Prefix.
func around(a, b netip.Prefix) netip.Prefix {
	a = cmp.Or(a, b)
	for a.Bits() > b.Bits() || !a.Contains(b.Addr()) {
		a = netip.PrefixFrom(a.Addr(), a.Bits()-1).Masked()
	}
	return a
}
