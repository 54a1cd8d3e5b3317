package iface

import (
	"context"
	"fmt"
	"net"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// This file applies an MTU to a container that runs (docs/adr/0182-a-running-container-keeps-receiving.md).
//
// The peers of its open connections keep sending segments of the MSS that they were told, and may get no ICMP error. So an
// interface that is up never gets a smaller MTU. The container's routes get it instead: they limit what it sends, and the
// MSS of its new connections.

// linkMTU returns the MTU for an interface that should have the MTU want. sides are its links.
func linkMTU(want int, sides ...netlink.Link) int {
	var have []int
	for _, l := range sides {
		if l.Attrs().Flags&net.FlagUp == 0 {
			return want
		}
		have = append(have, l.Attrs().MTU)
	}
	return max(want, slices.Min(have))
}

// routeMTU returns the MTU for the routes through a container's interface; 0: that of the interface.
func routeMTU(want int, l netlink.Link) int {
	if want < l.Attrs().MTU {
		return want
	}
	return 0
}

// containerRoutes returns the two routes of a container: to its gateway, and the default route.
func containerRoutes(l netlink.Link, f family, mtu int) (onLink, byGateway *netlink.Route) {
	index, own := l.Attrs().Index, f.addr.AsSlice()
	onLink = &netlink.Route{LinkIndex: index, Dst: netspace.HostNet(f.gateway), Src: own, Scope: netlink.SCOPE_LINK, MTU: mtu}
	byGateway = &netlink.Route{LinkIndex: index, Dst: f.all, Gw: f.gateway.AsSlice(), Src: own, MTU: mtu}
	return onLink, byGateway
}

// existingRoutes returns those of containerRoutes that the container has, with their present attributes.
func existingRoutes(ctx context.Context, pod *netspace.Namespace, l netlink.Link, f family) ([]netlink.Route, error) {
	routes, err := pod.Routes(ctx, f.netlink, &netlink.Route{LinkIndex: l.Attrs().Index}, netlink.RT_FILTER_OIF)
	if err != nil {
		return nil, fmt.Errorf("routes: %w", err)
	}
	return slices.DeleteFunc(routes, func(r netlink.Route) bool {
		if isDefault(r) {
			return netspace.AddrOf(r.Gw) != f.gateway
		}
		to := netspace.PrefixOf(r.Dst)
		return !to.IsSingleIP() || to.Addr() != f.gateway
	}), nil
}

// limitRoutes gives the existing routes of a container the MTU that s asks for. It adds no route.
func limitRoutes(ctx context.Context, pod *netspace.Namespace, l netlink.Link, s datapath.InterfaceSpec) error {
	if s.MTU == 0 {
		return nil
	}
	want := routeMTU(s.MTU, l)
	for _, f := range familiesOf(s) {
		routes, err := existingRoutes(ctx, pod, l, f)
		if err != nil {
			return err
		}
		for _, r := range routes {
			if r.MTU == want {
				continue
			}
			r.MTU, r.Flags = want, 0 // the kernel refuses the flags that report a state
			if err := pod.Handle.RouteReplace(&r); err != nil {
				return fmt.Errorf("route to %s: MTU %d: %w", r.Dst, s.MTU, err)
			}
		}
	}
	return nil
}

// wantedRouteMTU is routeMTU for a spec. While the spec has no MTU, the routes keep theirs.
func wantedRouteMTU(ctx context.Context, pod *netspace.Namespace, l netlink.Link, s datapath.InterfaceSpec, f family) (int, error) {
	if s.MTU != 0 {
		return routeMTU(s.MTU, l), nil
	}
	routes, err := existingRoutes(ctx, pod, l, f)
	if err != nil || len(routes) == 0 {
		return 0, err
	}
	return routes[0].MTU, nil
}
