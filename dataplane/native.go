package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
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
func (d *Dataplane) findUnderlay(ctx context.Context, o *Overlay) (u underlay, err error) {
	addrs, err := dump(ctx, func() ([]netlink.Addr, error) { return d.node.handle.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return u, fmt.Errorf("network between nodes: addresses: %w", err)
	}
	u.addressed = addressedLinks(addrs)
	var addressed []way
	for _, a := range addrs {
		addr := addrOf(a.IP)
		if !slices.Contains(o.Addresses, addr) {
			continue
		}
		addressed = append(addressed, way{link: a.LinkIndex})
		if ones, _ := a.Mask.Size(); ones < addr.BitLen() && a.LinkIndex != HostIndex {
			u.segments = append(u.segments, segment{a.LinkIndex, netip.PrefixFrom(addr, ones).Masked()})
		}
	}
	if !slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return addrOf(a.IP) == o.Addresses[0] }) {
		u.missing = fmt.Errorf("network between nodes: no interface has the address %s, which other nodes use to reach this one", o.Addresses[0])
	}
	for _, ways := range [][]way{d.findWays(o.Addresses, o.Peers), addressed} {
		var mtus []int
		for _, w := range ways {
			l, err := d.node.handle.LinkByIndex(w.link)
			if errors.As(err, new(netlink.LinkNotFoundError)) || err == nil && !leadsOutside(l, "") {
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

// addressedLinks returns the interfaces that have a global address.
func addressedLinks(addrs []netlink.Addr) (links []int) {
	for _, a := range addrs {
		if addrOf(a.IP).IsGlobalUnicast() && !slices.Contains(links, a.LinkIndex) {
			links = append(links, a.LinkIndex)
		}
	}
	return links
}

// AttachAtNewAddresses attaches the programs to interfaces that have an address but no programs, if this run or an
// earlier one has set up the tunnel. Call it before other nodes learn that address. Else clients that the host forwards
// there get no hint, and pass for the node.
func (d *Dataplane) AttachAtNewAddresses(ctx context.Context) error {
	d.pins.Lock()
	defer d.pins.Unlock()
	x := &d.services
	if tunnel, err := d.objs.GetOverlay(); err != nil || tunnel == (abi.Overlay{}) && len(x.addressedLinks) == 0 {
		return err
	}
	addrs, err := dump(ctx, func() ([]netlink.Addr, error) { return d.node.handle.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("network between nodes: addresses: %w", err)
	}
	now := addressedLinks(addrs)
	if slices.Equal(now, x.addressedLinks) {
		return nil
	}
	x.addressedLinks, x.nodesCheckedAt = now, time.Time{} // the next check tries again
	return d.attachMissingUplinks()
}

// nativeCheckInterval is how often the agent checks that the programs are still on the interfaces.
const nativeCheckInterval = 10 * time.Second

// attachNative attaches the programs to interfaces that receive packets from other nodes
// without the tunnel. Services use the same programs.
func (d *Dataplane) attachNative(u underlay) error {
	d.pins.Lock()
	defer d.pins.Unlock()
	x := &d.services
	if slices.Equal(x.nativeLinks, u.links) && slices.Equal(x.addressedLinks, u.addressed) && time.Since(x.nodesCheckedAt) < nativeCheckInterval {
		return nil
	}
	x.nativeLinks, x.addressedLinks, x.nodesCheckedAt = u.links, u.addressed, time.Time{}
	if err := d.attachUplinks(false); err != nil {
		return fmt.Errorf("network between nodes: %w", err)
	}
	x.nodesCheckedAt = time.Now()
	return nil
}

// routeDirectly corrects the routes to the nodes of this segment. It also makes the kernel
// keep their MAC addresses up to date, because the programs use them to recognize the
// sender. Ranges of other nodes go through the tunnel: it adds them to o.Ranges. If compare
// is false, it only adds these ranges, and does not look at the kernel's routes.
func (d *Dataplane) routeDirectly(ctx context.Context, o *Overlay, u underlay, compare bool) (changed []Drift, err error) {
	if len(o.Direct) == 0 && d.noDirectRoutes {
		return nil, nil
	}
	type hop struct {
		link int
		via  netip.Addr
	}
	want := map[netip.Prefix]hop{}
	o.Ranges = slices.Clone(o.Ranges)
	for _, n := range o.Direct {
		for _, r := range n.Ranges {
			i := slices.IndexFunc(n.Addresses, func(a netip.Addr) bool { return a.Is4() == r.Addr().Is4() && u.linkTo(a) != 0 })
			if i < 0 {
				o.Ranges = append(o.Ranges, r)
				continue
			}
			if compare {
				want[r.Masked()] = hop{u.linkTo(n.Addresses[i]), n.Addresses[i]}
			}
		}
	}
	if !compare {
		return nil, nil
	}
	hops := map[hop]bool{}
	for _, h := range want {
		hops[h] = true
	}
	note := func(r netip.Prefix, what string) {
		changed = append(changed, Drift{Kind: DriftRoute, Object: "range " + r.String(), What: what})
	}
	have, err := listNativeRoutes(ctx, d.node)
	if err != nil {
		return nil, err
	}
	d.noDirectRoutes = len(have)+len(want) == 0
	for i := range have {
		r := &have[i]
		ones, _ := r.Dst.Mask.Size()
		to := netip.PrefixFrom(addrOf(r.Dst.IP), ones)
		if h, ok := want[to]; ok && h.link == r.LinkIndex && h.via == addrOf(r.Gw) {
			delete(want, to)
		} else if !ok && !slices.Contains(o.Ranges, to) { // otherwise the route of the tunnel replaces it
			if err := removeNativeRoute(d.node, r); err != nil {
				return changed, fmt.Errorf("range %s: remove route: %w", to, err)
			}
			note(to, "had a route, but belongs to no other node of this segment")
		}
	}
	if err := d.keepNeighbours(ctx, func(yield func(int, netip.Addr) bool) {
		for h := range hops {
			if !yield(h.link, h.via) {
				return
			}
		}
	}); err != nil {
		return changed, err
	}
	for to, h := range want {
		r := &netlink.Route{
			LinkIndex: h.link, Dst: &net.IPNet{IP: to.Addr().AsSlice(), Mask: net.CIDRMask(to.Bits(), to.Addr().BitLen())},
			Gw: h.via.AsSlice(), Protocol: nativeRouteProtocol,
		}
		if err := d.node.handle.RouteReplace(r); err != nil {
			return changed, fmt.Errorf("range %s: route through %s: %w", to, h.via, err)
		}
		note(to, "had no route")
	}
	return changed, nil
}

// removeNativeRoute removes a route of routeDirectly. The kernel then no longer updates the
// MAC address of its next hop. If another route needs that, the next repair enables it
// again.
func removeNativeRoute(node *namespace, r *netlink.Route) error {
	if err := node.handle.RouteDel(r); err != nil && !errors.Is(err, unix.ESRCH) {
		return err
	}
	err := node.handle.NeighDel(&netlink.Neigh{LinkIndex: r.LinkIndex, IP: r.Gw})
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

// listNativeRoutes returns the routes that routeDirectly has made.
func listNativeRoutes(ctx context.Context, node *namespace) ([]netlink.Route, error) {
	all, err := node.routes(ctx, netlink.FAMILY_ALL, &netlink.Route{Protocol: nativeRouteProtocol}, netlink.RT_FILTER_PROTOCOL)
	if err != nil {
		return nil, fmt.Errorf("routes between nodes: %w", err)
	}
	return slices.DeleteFunc(all, func(r netlink.Route) bool { return r.Dst == nil }), nil
}

// keepNeighbours makes the kernel find the MAC addresses of neighbours, and update them
// before they expire, even while no agent runs.
func (d *Dataplane) keepNeighbours(ctx context.Context, each func(func(link int, a netip.Addr) bool)) error {
	type key struct {
		link int
		a    netip.Addr
	}
	kept := map[key]bool{}
	listed := false
	var errs []error
	for link, a := range each {
		if !listed {
			for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
				all, err := dump(ctx, func() ([]netlink.Neigh, error) { return d.node.handle.NeighList(0, family) })
				if err != nil {
					return fmt.Errorf("neighbours: %w", err)
				}
				for _, n := range all {
					if n.FlagsExt&netlink.NTF_EXT_MANAGED != 0 || n.State&netlink.NUD_PERMANENT != 0 {
						kept[key{n.LinkIndex, addrOf(n.IP)}] = true
					}
				}
			}
			listed = true
		}
		if kept[key{link, a}] {
			continue
		}
		err := d.node.handle.NeighSet(&netlink.Neigh{LinkIndex: link, IP: a.AsSlice(), Flags: netlink.NTF_EXT_LEARNED, FlagsExt: netlink.NTF_EXT_MANAGED})
		if err != nil {
			errs = append(errs, fmt.Errorf("neighbour %s: %w", a, err))
		}
	}
	return errors.Join(errs...)
}

// routeMarked adds the rules and the route for packets whose mark asks for the tunnel. If device is nil, there is no
// tunnel, and it removes the rules. The route disappears with the device.
func (d *Dataplane) routeMarked(ctx context.Context, device netlink.Link, o Overlay) (changed []Drift, err error) {
	if device == nil && d.noTunnelRule {
		return nil, nil
	}
	for family, gateway := range map[int]netip.Addr{netlink.FAMILY_V4: o.Gateway4, netlink.FAMILY_V6: o.Gateway6} {
		if !gateway.IsValid() {
			continue // the kernel may not support this family
		}
		if device == nil {
			if err := d.node.rules(family).Remove(ctx, tunnelRules(family)...); err != nil {
				return changed, err
			}
			continue
		}
		rules, err := d.node.ensureRules(ctx, family, "rule for the tunnel", tunnelRules(family)...)
		if changed = append(changed, rules...); err != nil {
			return changed, err
		}
		route := &netlink.Route{
			LinkIndex: device.Attrs().Index, Table: abi.TunnelTable,
			Dst: &net.IPNet{IP: make(net.IP, gateway.BitLen()/8), Mask: net.CIDRMask(0, gateway.BitLen())},
			Gw:  overlayHop[gateway.Is4()], Flags: int(netlink.FLAG_ONLINK), Protocol: unix.RTPROT_STATIC,
		}
		there, err := d.node.routes(ctx, family, &netlink.Route{Table: route.Table, LinkIndex: route.LinkIndex}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_OIF)
		if err == nil && len(there) == 0 {
			changed = append(changed, Drift{Kind: DriftRoute, Object: "route through the tunnel", What: "was not there"})
			err = d.node.handle.RouteReplace(route)
		}
		if err != nil {
			return changed, fmt.Errorf("route through the tunnel: %w", err)
		}
	}
	d.noTunnelRule = device == nil
	return changed, nil
}
