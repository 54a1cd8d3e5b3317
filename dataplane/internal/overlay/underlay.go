package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/uplink"
	"github.com/varve-net/varve/dataplane/mtu"
)

// underlay describes how this node is connected to the network between nodes.
type underlay struct {
	links     []int // interfaces to other nodes
	addressed []int // interfaces with an address, from which the host may forward to other nodes
	segments  []segment
	mtu       int   // 0: no interface leads to another machine
	missing   error // not nil while the host lacks the node's address
}

// segment is a set of addresses that an interface reaches without a router.
type segment struct {
	link int
	netip.Prefix
}

// linkTo returns the interface that reaches a without a router; 0: there is none.
func (u *underlay) linkTo(a netip.Addr) int {
	for _, s := range u.segments {
		if s.Contains(a) {
			return s.link
		}
	}
	return 0
}

// paths returns what decides on the MTU of each path. tunnelled says that the tunnel leads to some range.
func (u *underlay) paths(o *Spec, tunnelled bool) mtu.Underlay {
	return mtu.Underlay{
		MTU:       cmp.Or(u.mtu, mtu.Ethernet),
		IPv6:      slices.ContainsFunc(o.Addresses, netip.Addr.Is6),
		Encrypted: o.Encrypted,
		Tunnelled: tunnelled,
	}
}

// findUnderlay finds the interfaces between this node and others: those with its addresses, and those of its routes
// to them. The MTU is the smallest of those routes. Without any, it is that of the default routes, or else that of the
// interfaces.
func (t *Tunnel) findUnderlay(ctx context.Context, o *Spec) (u underlay, err error) {
	addrs, err := t.node.Addrs(ctx, nil, netlink.FAMILY_ALL)
	if err != nil {
		return u, fmt.Errorf("network between nodes: addresses: %w", err)
	}
	u.addressed = uplink.AddressedLinks(addrs)
	var addressed []way
	for _, a := range addrs {
		addr := netspace.AddrOf(a.IP)
		if !slices.Contains(o.Addresses, addr) {
			continue
		}
		addressed = append(addressed, way{link: a.LinkIndex})
		if ones, _ := a.Mask.Size(); ones < addr.BitLen() && a.LinkIndex != datapath.HostIndex {
			u.segments = append(u.segments, segment{a.LinkIndex, netip.PrefixFrom(addr, ones).Masked()})
		}
	}
	if len(o.Addresses) > 0 && !slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return netspace.AddrOf(a.IP) == o.Addresses[0] }) {
		u.missing = fmt.Errorf("network between nodes: no interface has the address %s, which other nodes use to reach this one", o.Addresses[0])
	}
	t.followNodes(o, &u)
	routed, err := t.measure(t.plan.allWays())
	if err != nil {
		return u, err
	}
	own, err := t.measure(addressed)
	if err != nil {
		return u, err
	}
	u.links = slices.Concat(routed.links, own.links, t.backupLinks(o, &u))
	slices.Sort(u.links)
	u.links = slices.Compact(u.links)
	if routed.mtu == 0 {
		routed, err = t.measure(t.defaultWays(o))
	}
	u.mtu = cmp.Or(routed.mtu, own.mtu)
	if u.mtu != 0 || err != nil {
		return u, err
	}
	var others []way // a node without a cluster port has no address of its own
	for _, link := range u.addressed {
		others = append(others, way{link: link})
	}
	all, err := t.measure(others)
	u.mtu = all.mtu
	return u, err
}

// backupLinks returns the interfaces with an IPv4 default route, if nodes behind routers send without the tunnel. Their
// packets may arrive at any of these: see from_backup() in bpf/include/peer/hop.h.
func (t *Tunnel) backupLinks(o *Spec, u *underlay) (links []int) {
	if !o.Native || t.plan.distant == 0 {
		return nil
	}
	for _, link := range u.addressed {
		routes, err := t.node.Handle.RouteGetWithOptions([]byte{0, 0, 0, 2}, &netlink.RouteGetOptions{OifIndex: link, FIBMatch: true})
		if err == nil && len(routes) > 0 && routes[0].Gw != nil {
			links = append(links, link)
		}
	}
	return links
}

// measured describes some ways together.
type measured struct {
	links []int
	mtu   int // the smallest; 0: there is no link
}

// measure looks at those of the ways that lead outside.
func (t *Tunnel) measure(ways []way) (m measured, err error) {
	for _, w := range ways {
		l, err := t.node.Handle.LinkByIndex(w.link)
		if errors.As(err, new(netlink.LinkNotFoundError)) || (err == nil && !kernel.LeadsOutside(l, "")) {
			continue
		}
		if err != nil {
			return m, fmt.Errorf("network between nodes: interface %d: %w", w.link, err)
		}
		size := min(l.Attrs().MTU, cmp.Or(w.mtu, mtu.Max))
		m.mtu = min(size, cmp.Or(m.mtu, size))
		m.links = append(m.links, w.link)
	}
	return m, nil
}

// way is a route by which this node reaches other nodes.
type way struct {
	link   int
	mtu    int        // of the route; 0: that of the interface
	router netip.Addr // only if the route has several next hops
}

// defaultWays returns the ways of the default routes, in the families that containers have. Only a default route
// matches the addresses that it looks up.
func (t *Tunnel) defaultWays(o *Spec) (ways []way) {
	if o.Gateway4.IsValid() {
		ways = t.waysTo(netip.AddrFrom4([4]byte{3: 2}), netip.Addr{})
	}
	if o.Gateway6.IsValid() {
		ways = append(ways, t.waysTo(netip.AddrFrom16([16]byte{15: 2}), netip.Addr{})...)
	}
	return ways
}

// waysTo returns a way for each next hop of the route to an address, and none if there is no route. from may be zero.
func (t *Tunnel) waysTo(to, from netip.Addr) (ways []way) {
	// FIBMatch returns the route as it is configured: with all its next hops, and without an MTU that expires.
	routes, err := t.node.Handle.RouteGetWithOptions(to.AsSlice(), &netlink.RouteGetOptions{SrcAddr: from.AsSlice(), FIBMatch: true})
	if err != nil || len(routes) == 0 {
		return nil
	}
	route := routes[0]
	if route.LinkIndex != 0 {
		ways = append(ways, way{link: route.LinkIndex, mtu: route.MTU})
	}
	for _, hop := range route.MultiPath {
		ways = append(ways, way{hop.LinkIndex, route.MTU, routerOf(hop)})
	}
	return ways
}
