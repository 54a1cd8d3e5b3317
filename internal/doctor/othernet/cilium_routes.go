package othernet

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

const (
	// ciliumHost is the interface that has Cilium's router addresses. They are from the node's pod CIDRs.
	ciliumHost = "cilium_host"
	// maxPoolBits is how many bits wider than a node's pod CIDR its pool can be, in Kubernetes and in Cilium.
	maxPoolBits = 16
	// defaultMetricIPv6 is what Linux gives an IPv6 route without a metric.
	defaultMetricIPv6 = 1024
)

// ciliumPodCIDRs returns the pod CIDRs that Cilium had on this node. For each router address, that is the narrowest
// CIDR around it in Cilium's routes and firewall rules.
func (s *survey) ciliumPodCIDRs() (cidrs []netip.Prefix) {
	if s.found[Cilium] == nil {
		return nil
	}
	named := slices.Clone(s.found[Cilium].CIDRs)
	for _, r := range s.Routes {
		if r.Device == ciliumHost {
			named = append(named, r.To)
		}
	}
	slices.SortFunc(named, func(a, b netip.Prefix) int { return b.Bits() - a.Bits() })
	for _, a := range s.Addresses {
		i := slices.IndexFunc(named, func(cidr netip.Prefix) bool { return !cidr.IsSingleIP() && cidr.Contains(a.Addr) })
		if a.Device == ciliumHost && i >= 0 && named[i].Bits() > 0 {
			cidrs = append(cidrs, named[i])
		}
	}
	return cidrs
}

// isCiliumNodeRoute reports whether Cilium's autoDirectNodeRoutes has made a route to the pods of another node.
// podCIDRs are those of this node.
//
// Such a route has a gateway, the protocol "kernel", and nothing else. Linux gives that protocol to no route with a
// gateway, but another program can. So the destination must also have the size of this node's pod CIDR, and be near
// enough to come from the same pool.
func isCiliumNodeRoute(r Route, podCIDRs []netip.Prefix) bool {
	hasForm := r.Protocol == unix.RTPROT_KERNEL && r.Gw != nil && r.Device != ""
	hasMetric := r.Priority != 0 && (r.To.Addr().Is4() || r.Priority != defaultMetricIPv6)
	hasOptions := r.Src != nil || r.MTU != 0 || r.Flags&unix.RTNH_F_ONLINK != 0
	if !hasForm || hasMetric || hasOptions {
		return false
	}
	return slices.ContainsFunc(podCIDRs, func(own netip.Prefix) bool {
		pool := netip.PrefixFrom(own.Addr(), max(own.Bits()-maxPoolBits, 0))
		return r.To.Bits() == own.Bits() && pool.Contains(r.To.Addr())
	})
}
