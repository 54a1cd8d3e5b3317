package overlay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/internal/x/iproute"
)

// overlayHop is the next hop of every route into the tunnel. So the host needs only one
// neighbour entry there, and not one for each container in the cluster. No host has these
// addresses.
var overlayHop = map[bool]net.IP{true: net.IPv4(169, 254, 86, 86).To4(), false: net.ParseIP("fe80::7661:7276")}

// routeOverlay adds and removes routes through the device, so that they match the ranges.
func (t *Tunnel) routeOverlay(ctx context.Context, index int, o Spec) (changed []datapath.Drift, err error) {
	have, err := t.node.Routes(ctx, netlink.FAMILY_ALL, &netlink.Route{LinkIndex: index}, netlink.RT_FILTER_OIF)
	if err != nil {
		return nil, fmt.Errorf("routes between nodes: %w", err)
	}
	rowvisits.Add(len(have))
	missing := map[netip.Prefix]*netlink.Route{}
	for to, h := range t.plan.want {
		if route := o.tunnelRoute(index, to, wanted{h, true}); route != nil {
			missing[to] = route
		}
	}
	for _, r := range have {
		if r.Dst == nil || r.Type != unix.RTN_UNICAST || r.Protocol != unix.RTPROT_STATIC {
			continue
		}
		to := netspace.PrefixOf(r.Dst)
		want := missing[to]
		switch {
		case want != nil && isSameRoute(&r, want):
			delete(missing, to)
		case o.tunnelRoute(index, to, t.plan.routeTo(to)) == nil || isBackup(&r) != t.plan.routeTo(to).isDirect():
			if err := t.node.Handle.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
				return changed, fmt.Errorf("range %s: remove route: %w", to, err)
			}
			changed = append(changed, datapath.Drift{Kind: datapath.DriftRoute, Object: "range " + to.String(), What: needlessRoute})
		}
	}
	added, err := t.addRoutes(ctx, slices.Collect(maps.Values(missing)))
	return append(changed, added...), err
}

// backupMetric is that of the route through the tunnel to a range that has a direct route. Linux removes the direct route
// when its interface loses its link or its address. The packets then take the tunnel, until an agent adds that route again.
const backupMetric = iproute.UnreachableMetric - 1

func isBackup(r *netlink.Route) bool { return r.Priority == backupMetric }

func isSameRoute(have, want *netlink.Route) bool {
	sameHop := have.LinkIndex == want.LinkIndex && have.Gw.Equal(want.Gw)
	return sameHop && netspace.AddrOf(have.Src) == netspace.AddrOf(want.Src) && isBackup(have) == isBackup(want)
}

// tunnelRoute returns the route to a range through the device, or nil if it gets none.
func (o *Spec) tunnelRoute(device int, to netip.Prefix, w wanted) *netlink.Route {
	source := o.sourceFor(to)
	if !w.exists || !source.IsValid() {
		return nil
	}
	route := &netlink.Route{
		LinkIndex: device, Dst: netspace.IPNet(to),
		Gw: overlayHop[to.Addr().Is4()], Flags: int(netlink.FLAG_ONLINK), Src: source.AsSlice(), Protocol: unix.RTPROT_STATIC,
	}
	if w.isDirect() {
		route.Priority = backupMetric
	}
	return route
}

// sourceFor returns the source address of the route to a range; zero if the range gets no route.
func (o *Spec) sourceFor(r netip.Prefix) netip.Addr {
	if r.Addr().Is6() {
		return o.Gateway6
	}
	return o.Gateway4
}

// directRoute has the form that [iproute.IsNative] knows.
func directRoute(to netip.Prefix, h hop) *netlink.Route {
	return &netlink.Route{
		LinkIndex: h.link, Dst: netspace.IPNet(to), Gw: h.via.AsSlice(), Flags: int(netlink.FLAG_ONLINK), Protocol: iproute.Protocol,
	}
}

// routes returns the route that the packets to a range take, and its backup. Each may be nil.
func (o *Spec) routes(device int, to netip.Prefix, w wanted) [2]*netlink.Route {
	if w.isDirect() {
		return [2]*netlink.Route{directRoute(to, w.hop), o.tunnelRoute(device, to, w)}
	}
	return [2]*netlink.Route{o.tunnelRoute(device, to, w)}
}

// expectRoutes makes sure that the kernel's messages about adding wanted routes, and removing others, cause no comparison.
func (t *Tunnel) expectRoutes(device int, o Spec) {
	expected := func(r *netlink.RouteUpdate) bool {
		isOurs := (r.LinkIndex == device && r.Protocol == unix.RTPROT_STATIC) || iproute.IsNative(r.Route)
		if !isOurs || r.Table != unix.RT_TABLE_MAIN || r.Dst == nil {
			return false
		}
		to := netspace.PrefixOf(r.Dst)
		routes := o.routes(device, to, t.plan.routeTo(to))
		want := routes[0]
		if isBackup(&r.Route) {
			want = routes[1]
		}
		if r.Type == unix.RTM_DELROUTE || want == nil {
			return r.Type == unix.RTM_DELROUTE && want == nil
		}
		return isSameRoute(&r.Route, want)
	}
	t.node.Changes.Expected.Store(&expected)
}

// changeRoutes writes the changes of the plan. It reads no routes.
func (t *Tunnel) changeRoutes(ctx context.Context, device int, o Spec) (changed []datapath.Drift, err error) {
	defer clear(t.plan.unwritten) // an error causes a comparison
	var routes []*netlink.Route
	hops, remove := map[hop]bool{}, nativeRouteRemover(ctx, t.node.Namespace)
	for to, was := range t.plan.unwritten {
		is := t.plan.routeTo(to)
		if is.isDirect() {
			hops[is.hop], t.noDirectRoutes = true, false
		}
		old := o.routes(device, to, was)
		for i, route := range o.routes(device, to, is) {
			if route != nil && was != is {
				routes = append(routes, route) // it replaces the old one
			}
			if route != nil || old[i] == nil {
				continue
			}
			if err := remove(old[i]); err != nil {
				return changed, fmt.Errorf("range %s: remove route: %w", to, err)
			}
			if !isBackup(old[i]) {
				changed = append(changed, datapath.Drift{Kind: datapath.DriftRoute, Object: "range " + to.String(), What: needlessRoute})
			}
		}
	}
	if err := t.keepNeighbours(ctx, hops); err != nil {
		return changed, err
	}
	added, err := t.addRoutes(ctx, routes)
	return append(changed, added...), err
}

const needlessRoute = "had a route, but belongs to no other node"

// addRoutes adds routes to the ranges of other nodes. If another program has the route to a range, that range's drift
// has an error, and the other ranges still get their routes.
func (t *Tunnel) addRoutes(ctx context.Context, routes []*netlink.Route) (changed []datapath.Drift, err error) {
	slices.SortFunc(routes, func(a, b *netlink.Route) int { return bytes.Compare(a.Dst.IP, b.Dst.IP) }) // for a steady status
	writer := netspace.RouteWriter{Node: t.node.Namespace, IsOwn: t.isOwnRoute}
	for _, r := range routes {
		written, err := writer.Put(ctx, r)
		drift := datapath.Drift{Kind: datapath.DriftRoute, Object: "range " + r.Dst.String(), What: "had no route"}
		if isBackup(r) {
			drift.What = "had no backup route"
		}
		switch {
		case errors.Is(err, netspace.ErrForeignRoute):
			drift.What, drift.Err = "has a route of another network", err
			changed = append(changed, drift)
		case err != nil:
			return changed, fmt.Errorf("range %s: route through %s: %w", r.Dst, r.Gw, err)
		case written:
			changed = append(changed, drift)
		}
	}
	return changed, nil
}

// isOwnRoute reports whether a route leads into the tunnel, or is one of routeDirectly.
func (t *Tunnel) isOwnRoute(r netlink.Route) bool {
	throughDevice := t.configured != 0 && r.LinkIndex == t.configured
	return throughDevice || iproute.IsNative(r) || r.Gw.Equal(overlayHop[r.Family == netlink.FAMILY_V4])
}

// hop is a neighbour on an interface.
type hop struct {
	link int
	via  netip.Addr
}

// routeDirectly corrects the routes to the nodes of this segment. It also makes the kernel
// keep their MAC addresses up to date, because the programs use them to recognise the
// sender. In all, the zero hop is the tunnel.
func (t *Tunnel) routeDirectly(ctx context.Context, all map[netip.Prefix]hop) (changed []datapath.Drift, err error) {
	want, hops := map[netip.Prefix]hop{}, map[hop]bool{}
	for to, h := range all {
		if h != (hop{}) {
			want[to], hops[h] = h, true
		}
	}
	if len(want) == 0 && t.noDirectRoutes {
		return nil, nil
	}
	note := func(r netip.Prefix, what string) {
		changed = append(changed, datapath.Drift{Kind: datapath.DriftRoute, Object: "range " + r.String(), What: what})
	}
	have, err := listNativeRoutes(ctx, t.node.Namespace)
	if err != nil {
		return nil, err
	}
	t.noDirectRoutes = len(have)+len(want) == 0
	remove := nativeRouteRemover(ctx, t.node.Namespace)
	for i := range have {
		r := &have[i]
		to := netspace.PrefixOf(r.Dst)
		if h, ok := want[to]; ok && isSameRoute(r, directRoute(to, h)) && r.Protocol == iproute.Protocol {
			delete(want, to)
		} else if _, stays := all[to]; !stays { // otherwise another route replaces it
			if err := remove(r); err != nil {
				return changed, fmt.Errorf("range %s: remove route: %w", to, err)
			}
			note(to, "had a route, but belongs to no other node of this segment")
		}
	}
	if err := t.keepNeighbours(ctx, hops); err != nil {
		return changed, err
	}
	var routes []*netlink.Route
	for to, h := range want {
		routes = append(routes, directRoute(to, h))
	}
	added, err := t.addRoutes(ctx, routes)
	return append(changed, added...), err
}

// nativeRouteRemover returns a function that removes a route of routeDirectly. The kernel then no longer updates the
// MAC address of its next hop. If another route needs that, the next repair enables it again. A neighbour entry that
// keepNeighbours has not made stays.
func nativeRouteRemover(ctx context.Context, node *netspace.Namespace) func(*netlink.Route) error {
	neighbours := sync.OnceValues(func() ([]netlink.Neigh, error) { return node.Neighbours(ctx, 0, netlink.FAMILY_ALL) })
	return func(r *netlink.Route) error {
		if err := node.Handle.RouteDel(r); err != nil && !errors.Is(err, unix.ESRCH) {
			return err
		}
		if !iproute.IsNative(*r) {
			return nil
		}
		all, err := neighbours()
		isManaged := slices.ContainsFunc(all, func(n netlink.Neigh) bool {
			return n.LinkIndex == r.LinkIndex && n.IP.Equal(r.Gw) && n.FlagsExt&netlink.NTF_EXT_MANAGED != 0
		})
		if isManaged {
			err = node.Handle.NeighDel(&netlink.Neigh{LinkIndex: r.LinkIndex, IP: r.Gw})
		}
		if errors.Is(err, unix.ENOENT) {
			return nil
		}
		return err
	}
}

// listNativeRoutes returns the routes that routeDirectly has made.
func listNativeRoutes(ctx context.Context, node *netspace.Namespace) ([]netlink.Route, error) {
	all, err := node.Routes(ctx, netlink.FAMILY_ALL, &netlink.Route{Type: unix.RTN_UNICAST}, netlink.RT_FILTER_TYPE)
	if err != nil {
		return nil, fmt.Errorf("routes between nodes: %w", err)
	}
	return slices.DeleteFunc(all, func(r netlink.Route) bool { return r.Dst == nil || !iproute.IsNative(r) }), nil
}

// keepNeighbours makes the kernel find the MAC addresses of neighbours, and update them
// before they expire, even while no agent runs.
func (t *Tunnel) keepNeighbours(ctx context.Context, hops map[hop]bool) error {
	if len(hops) == 0 {
		return nil
	}
	missing := maps.Clone(hops)
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		all, err := t.node.Neighbours(ctx, 0, family)
		if err != nil {
			return fmt.Errorf("neighbours: %w", err)
		}
		for _, n := range all {
			if n.FlagsExt&netlink.NTF_EXT_MANAGED != 0 || n.State&netlink.NUD_PERMANENT != 0 {
				delete(missing, hop{n.LinkIndex, netspace.AddrOf(n.IP)})
			}
		}
	}
	var errs []error
	for h := range missing {
		err := t.node.Handle.NeighSet(&netlink.Neigh{
			LinkIndex: h.link,
			IP:        h.via.AsSlice(),
			Flags:     netlink.NTF_EXT_LEARNED | netlink.NTF_USE, // Linux 5.15 ignores FlagsExt, and would forget the address
			FlagsExt:  netlink.NTF_EXT_MANAGED,
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("neighbour %s: %w", h.via, err))
		}
	}
	return errors.Join(errs...)
}

// routeMarked adds the rules and the route for packets whose mark asks for the tunnel. If device is nil, there is no
// tunnel, and it removes the rules. The route disappears with the device.
func (t *Tunnel) routeMarked(ctx context.Context, device netlink.Link, o Spec) (changed []datapath.Drift, err error) {
	if device == nil && t.noTunnelRule {
		return nil, nil
	}
	for family, gateway := range map[int]netip.Addr{netlink.FAMILY_V4: o.Gateway4, netlink.FAMILY_V6: o.Gateway6} {
		if !gateway.IsValid() {
			continue // the kernel may not support this family
		}
		if device == nil {
			if err := t.node.Rules(family).Remove(ctx, Rules(family)...); err != nil {
				return changed, err
			}
			continue
		}
		rules, err := t.node.EnsureRules(ctx, family, "rule for the tunnel", Rules(family)...)
		changed = append(changed, rules...)
		if err != nil {
			return changed, err
		}
		route := &netlink.Route{
			LinkIndex: device.Attrs().Index, Table: abi.TunnelTable,
			Dst: &net.IPNet{IP: make(net.IP, gateway.BitLen()/8), Mask: net.CIDRMask(0, gateway.BitLen())},
			Gw:  overlayHop[gateway.Is4()], Flags: int(netlink.FLAG_ONLINK), Protocol: unix.RTPROT_STATIC,
		}
		there, err := t.node.Routes(ctx, family, &netlink.Route{Table: route.Table, LinkIndex: route.LinkIndex},
			netlink.RT_FILTER_TABLE|netlink.RT_FILTER_OIF)
		if err == nil && len(there) == 0 {
			changed = append(changed, datapath.Drift{Kind: datapath.DriftRoute, Object: "route through the tunnel", What: "was not there"})
			_, err = (&netspace.RouteWriter{Node: t.node.Namespace}).Put(ctx, route)
		}
		if err != nil {
			return changed, fmt.Errorf("route through the tunnel: %w", err)
		}
	}
	t.noTunnelRule = device == nil
	return changed, nil
}

// Rules send packets with the tunnel's mark through the tunnel, whatever other routes there are. They do
// the same for answers of the proxy to clients that came through the tunnel with a node's address.
func Rules(family int) []netspace.IPRule {
	return append(netspace.SkipSourceCheck(family, abi.MarkByTunnel, datapath.OverlayDevice),
		netspace.IPRule{Step: netspace.Lookup, Mark: abi.MarkByTunnel, Mask: abi.MarkMask, Table: abi.TunnelTable},
		netspace.IPRule{
			Step:  netspace.Lookup,
			Mark:  abi.MarkFromProxy | abi.MarkTunnelled,
			Mask:  abi.MarkMask | abi.MarkTunnelled,
			Table: abi.TunnelTable,
		})
}

// LeftRoutes finds the routes to other nodes of this segment.
func LeftRoutes(ctx context.Context, node *netspace.Namespace) (found []kernel.Leftover, err error) {
	routes, err := listNativeRoutes(ctx, node)
	remove := nativeRouteRemover(context.WithoutCancel(ctx), node)
	for _, r := range routes {
		found = append(found, kernel.Leftover{
			Kind: "route", Name: fmt.Sprintf("%s via %s", r.Dst, r.Gw), What: "remove: containers can no longer reach that node",
			Remove: func() error { return remove(&r) },
		})
	}
	return found, err
}
