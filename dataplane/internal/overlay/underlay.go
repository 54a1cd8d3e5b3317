package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/uplink"
	"github.com/varve-net/varve/internal/model/datapath"
)

// underlay describes how this node is connected to the network between nodes.
type underlay struct {
	links          []int // interfaces to other nodes
	addressed      []int // interfaces with an address, from which the host may forward to other nodes
	segments       []segment
	mtu, tunnelMTU int   // size of a packet between endpoints, without and with the tunnel
	missing        error // not nil while the host lacks the node's address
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

// ethernetMTU is assumed between nodes while no interface is known that leads to them.
const ethernetMTU = 1500

// findUnderlay finds the interfaces between this node and others: those with its addresses, and those of its routes
// to them. The MTU is that of the routes, if there are any.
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
	if !slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return netspace.AddrOf(a.IP) == o.Addresses[0] }) {
		u.missing = fmt.Errorf("network between nodes: no interface has the address %s, which other nodes use to reach this one", o.Addresses[0])
	}
	for _, ways := range [][]way{t.findWays(o.Addresses, o.Peers), addressed} {
		var mtus []int
		for _, w := range ways {
			l, err := t.node.Handle.LinkByIndex(w.link)
			if errors.As(err, new(netlink.LinkNotFoundError)) || err == nil && !kernel.LeadsOutside(l, "") {
				continue
			}
			if err != nil {
				return u, fmt.Errorf("network between nodes: interface %d: %w", w.link, err)
			}
			mtus = append(mtus, min(l.Attrs().MTU, cmp.Or(w.mtu, l.Attrs().MTU)))
			if !slices.Contains(u.links, w.link) {
				u.links = append(u.links, w.link)
			}
		}
		if u.mtu == 0 && len(mtus) > 0 {
			u.mtu = slices.Min(mtus)
		}
	}
	overhead := overhead4
	if slices.ContainsFunc(o.Addresses, netip.Addr.Is6) {
		overhead = overhead6
	}
	u.mtu = max(cmp.Or(u.mtu, ethernetMTU), 1280)
	u.tunnelMTU = max(u.mtu-overhead, 1280)
	return u, nil
}

// Bytes that the tunnel adds to each packet, by the address family between the nodes.
const (
	overhead4 = 50 // Ethernet 14, IPv4 20, UDP 8, VXLAN 8
	overhead6 = 70
)

// way is a route by which this node reaches other nodes.
type way struct {
	link int
	mtu  int // of the route; 0: that of the interface
}

// knownWays is the last result of findWays. It takes one call to the kernel for each node, which is too much for each
// check for drift.
type knownWays struct {
	from, to    []netip.Addr
	changeCount uint64 // netspace.Changes.Count before the calls
	at          time.Time
	ways        []way
}

// findWays returns the different ways from this node's addresses to those of other nodes. It leaves out nodes to
// which there is no route.
func (t *Tunnel) findWays(from, to []netip.Addr) []way {
	now, last := knownWays{from: from, to: to, changeCount: t.node.Changes.Count.Load(), at: time.Now()}, &t.knownWays
	if t.node.Changes.Watching.Load() && last.changeCount == now.changeCount && now.at.Sub(last.at) < RouteCheckInterval &&
		slices.Equal(last.from, from) && slices.Equal(last.to, to) {
		return last.ways
	}
	for _, peer := range to {
		i := slices.IndexFunc(from, func(a netip.Addr) bool { return a.Is4() == peer.Is4() })
		if i < 0 {
			continue
		}
		// FIBMatch returns the route as it is configured: with all its next hops, and without an MTU that expires.
		routes, err := t.node.Handle.RouteGetWithOptions(peer.AsSlice(), &netlink.RouteGetOptions{SrcAddr: from[i].AsSlice(), FIBMatch: true})
		if err != nil || len(routes) == 0 {
			continue
		}
		links := []int{routes[0].LinkIndex}
		for _, hop := range routes[0].MultiPath {
			links = append(links, hop.LinkIndex)
		}
		for _, link := range links {
			if w := (way{link, routes[0].MTU}); link != 0 && !slices.Contains(now.ways, w) {
				now.ways = append(now.ways, w)
			}
		}
	}
	*last = now
	return now.ways
}
