package dataplane

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// routeSources returns the source that the default route of a family names, if none of its interfaces has that address.
// Linux would masquerade with an address of the interface, which other nodes do not know, and which fails with its link.
func routeSources(ctx context.Context, node *netspace.Namespace) (all []netfilter.Source, err error) {
	for _, family := range netspace.Internet {
		route, found := routeTo(node, family)
		if !found || route.Src == nil {
			continue
		}
		source, err := sourceOf(ctx, node, route)
		if err != nil {
			return nil, fmt.Errorf("the source of the default route: %w", err)
		}
		if source.Addr.IsValid() {
			all = append(all, source)
		}
	}
	return all, nil
}

// routeTo returns the route with a router that the first of some destinations has.
func routeTo(node *netspace.Namespace, destinations []net.IP) (netlink.Route, bool) {
	for _, to := range destinations {
		routes, err := node.Handle.RouteGetWithOptions(to, &netlink.RouteGetOptions{FIBMatch: true})
		if err != nil || len(routes) == 0 { // there is no route
			continue
		}
		if r := routes[0]; r.Gw != nil || r.Via != nil || len(r.MultiPath) > 0 {
			return r, true
		}
	}
	return netlink.Route{}, false
}

// sourceOf returns the source of a route with its interfaces, or zero if one of them has that address.
func sourceOf(ctx context.Context, node *netspace.Namespace, route netlink.Route) (netfilter.Source, error) {
	source := netfilter.Source{Addr: netspace.AddrOf(route.Src)}
	hops := route.MultiPath
	if len(hops) == 0 {
		hops = []*netlink.NexthopInfo{{LinkIndex: route.LinkIndex}}
	}
	for _, hop := range hops {
		link, err := node.Handle.LinkByIndex(hop.LinkIndex)
		if err != nil {
			return netfilter.Source{}, err
		}
		addrs, err := node.Addrs(ctx, link, route.Family)
		if err != nil || hasAddr(addrs, source.Addr) {
			return netfilter.Source{}, err
		}
		source.Interfaces = append(source.Interfaces, link.Attrs().Name)
	}
	slices.Sort(source.Interfaces)
	source.Interfaces = slices.Compact(source.Interfaces)
	return source, nil
}

func hasAddr(all []netlink.Addr, a netip.Addr) bool {
	return slices.ContainsFunc(all, func(x netlink.Addr) bool { return netspace.AddrOf(x.IP) == a })
}
