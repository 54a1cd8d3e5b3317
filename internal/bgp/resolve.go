//go:build linux

package bgp

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/bgp/plan"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/netdump"
)

// resolve completes peers with what only the host knows. It leaves out those that lack an address, and says why.
func resolve(ctx context.Context, self *fsm.Node, peers []plan.Peer) (sessions []speakerlink.Session, problems []string) {
	for _, p := range peers {
		s, err := resolvePeer(ctx, self, p)
		if err != nil {
			problems = append(problems, fmt.Sprintf("peer %s has no session: %v", p.PeerID, err))
			continue
		}
		sessions = append(sessions, s)
	}
	return sessions, problems
}

func resolvePeer(ctx context.Context, self *fsm.Node, p plan.Peer) (s speakerlink.Session, err error) {
	s = p.Session
	if p.Gateway != "" {
		s.Address, err = defaultGateway(ctx, p.Gateway == "ipv6")
		if err != nil {
			return s, fmt.Errorf("default gateway for %s: %w", p.Gateway, err)
		}
	}
	if s.Address.IsLinkLocalUnicast() && s.Address.Is6() && s.Address.Zone() == "" {
		return s, fmt.Errorf("%s is link-local; add its interface, as in %[1]s%%eth0", s.Address)
	}
	var own []netip.Addr // the best next hops first
	if p.SourceInterface != "" && !s.LocalAddress.IsValid() {
		l, err := netlink.LinkByName(p.SourceInterface)
		if err == nil {
			own, err = addressesOf(ctx, l)
		}
		if err != nil {
			return s, fmt.Errorf("sourceInterface %s: %w", p.SourceInterface, err)
		}
		s.LocalAddress = firstOf(own, s.Address.Is6())
		if !s.LocalAddress.IsValid() {
			return s, fmt.Errorf("sourceInterface %s has no address of the peer's family; give it one", p.SourceInterface)
		}
	}
	if s.LocalAddress.IsValid() && s.LocalAddress.Is6() != s.Address.Is6() {
		return s, fmt.Errorf("localAddress %s is not of the family of %s; correct the override", s.LocalAddress, s.Address)
	}
	// The session's own address is the next hop, where it can be one.
	needs4, needs6 := s.IPv4 && s.Address.Is6(), s.IPv6 && (s.Address.Is4() || s.Address.Zone() != "")
	if needs4 || needs6 {
		own = slices.Concat(own, addressesTowards(ctx, s.Address), self.TunnelAddresses, self.Addresses)
	}
	if needs4 {
		s.NextHop4 = firstOf(own, false)
	}
	if needs6 {
		s.NextHop6 = firstOf(own, true)
	}
	return s, nil
}

// firstOf returns the first address of a family that others can use as a next hop, or zero.
func firstOf(all []netip.Addr, ipv6 bool) netip.Addr {
	if i := slices.IndexFunc(all, func(a netip.Addr) bool { return a.Is6() == ipv6 && a.IsGlobalUnicast() }); i >= 0 {
		return all[i]
	}
	return netip.Addr{}
}

// addressesTowards returns the addresses of the interface that leads to a peer, if the kernel knows one.
func addressesTowards(ctx context.Context, peer netip.Addr) []netip.Addr {
	routes, err := netlink.RouteGetWithOptions(peer.AsSlice(), &netlink.RouteGetOptions{Oif: peer.Zone()})
	if err != nil || len(routes) == 0 {
		return nil
	}
	all, _ := addressesOf(ctx, &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: routes[0].LinkIndex}}) // the node's own addresses follow
	return all
}

// addressesOf returns the addresses of an interface that are meant to stay.
func addressesOf(ctx context.Context, l netlink.Link) (out []netip.Addr, err error) {
	all, err := netdump.Whole(ctx, func() ([]netlink.Addr, error) { return netlink.AddrList(l, netlink.FAMILY_ALL) })
	for _, a := range all {
		// IFA_F_SECONDARY is also the flag of temporary IPv6 addresses.
		if addr, ok := netip.AddrFromSlice(a.IP); ok && a.Flags&(unix.IFA_F_SECONDARY|unix.IFA_F_DEPRECATED|unix.IFA_F_DADFAILED) == 0 {
			out = append(out, addr.Unmap())
		}
	}
	return out, err
}

// defaultGateway returns the gateway of the default route with the lowest metric.
func defaultGateway(ctx context.Context, ipv6 bool) (best netip.Addr, err error) {
	family := netlink.FAMILY_V4
	if ipv6 {
		family = netlink.FAMILY_V6
	}
	routes, err := netdump.Whole(ctx, func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(family, &netlink.Route{}, netlink.RT_FILTER_DST)
	})
	if err != nil {
		return best, err
	}
	slices.SortStableFunc(routes, func(a, b netlink.Route) int { return a.Priority - b.Priority })
	for _, r := range routes {
		for _, hop := range append(r.MultiPath, &netlink.NexthopInfo{Gw: r.Gw, LinkIndex: r.LinkIndex}) {
			gateway, ok := netip.AddrFromSlice(hop.Gw)
			gateway = gateway.Unmap()
			if !ok {
				continue
			}
			if !ipv6 || !gateway.IsLinkLocalUnicast() {
				return gateway, nil
			}
			l, err := netlink.LinkByIndex(hop.LinkIndex)
			if err != nil {
				return best, err
			}
			return gateway.WithZone(l.Attrs().Name), nil
		}
	}
	return best, errors.New("the node has none; add a default route, or give peerAddress")
}
