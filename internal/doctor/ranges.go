//go:build linux

package doctor

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/netdump"
)

// list reads a list from the kernel, again if it changes meanwhile.
func list[T any](read func(*netlink.Handle) ([]T, error)) ([]T, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	defer h.Close()
	return netdump.Whole(context.Background(), func() ([]T, error) { return read(h) })
}

// route is a route of the main table, by a device that is not varve's.
type route struct {
	to      netip.Prefix
	gateway netip.Addr // invalid: the destinations are on the link
	link    netlink.Link
}

func hostRoutes() (routes []route, err error) {
	links, err := list(func(h *netlink.Handle) ([]netlink.Link, error) { return h.LinkList() })
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	byIndex := map[int]netlink.Link{}
	for _, l := range links {
		if a := l.Attrs(); !isOurDevice(a.Name) && a.Name != "lo" {
			byIndex[a.Index] = l
		}
	}
	all, err := list(func(h *netlink.Handle) ([]netlink.Route, error) { return h.RouteList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("routes: %w", err)
	}
	for _, r := range all {
		if to, err := netip.ParsePrefix(r.Dst.String()); err == nil && r.Type == unix.RTN_UNICAST && byIndex[r.LinkIndex] != nil {
			gateway, _ := netip.AddrFromSlice(r.Gw)
			routes = append(routes, route{to, gateway.Unmap(), byIndex[r.LinkIndex]})
		}
	}
	return routes, nil
}

// checkOverlapOrRanges returns what keeps a new node from starting, or else the lesser findings about routes.
func (c Config) checkOverlapOrRanges(ctx context.Context) ([]Finding, error) {
	found, err := c.checkOverlap(ctx)
	if len(found) > 0 || err != nil {
		return found, err
	}
	return c.checkRanges()
}

// checkRanges gives at most one finding for the default gateway, and one for each device.
func (c Config) checkRanges() (found []Finding, err error) {
	routes, err := hostRoutes()
	const pool = "give the cluster other addresses with --cluster-pool-ipv4-cidr and --cluster-pool-ipv6-cidr, " +
		"or this node with --ipv4-range and --ipv6-range"
	var reported []netlink.Link
	for _, r := range routes {
		name := r.link.Attrs().Name
		if c.Native && r.gateway.IsValid() && r.to.Bits() > 0 {
			continue // the way to another node; there may be one for each range
		}
		if i := slices.IndexFunc(c.Ranges, func(p netip.Prefix) bool { return p.Contains(r.gateway) }); i >= 0 && r.to.Bits() == 0 {
			found = append(found, Finding{
				Severity: Fault, Problem: fmt.Sprintf("the default gateway %s is in the containers' range %s", r.gateway, c.Ranges[i]),
				Breaks: "the machine loses its network when varve uses that address", Remedy: pool, unnoticed: true,
			})
		}
		i := slices.IndexFunc(c.Ranges, r.to.Overlaps)
		switch {
		case i < 0 || slices.Contains(reported, r.link):
		case r.to.Bits() < 8: // default routes, also those of VPNs in two halves
		case r.gateway.IsValid() && r.to.Bits() < c.Ranges[i].Bits(): // the way to a whole site
		default:
			reported = append(reported, r.link)
			found = append(found, Finding{
				Severity: Warning, Problem: fmt.Sprintf("the route to %s by %s overlaps the containers' range %s", r.to, name, c.Ranges[i]),
				Breaks: "only the machines there or only the containers can be reached at these addresses",
				Remedy: fmt.Sprintf("%s; if an earlier network has left the route: ip route del %s dev %s", pool, r.to, name),
			})
		}
	}
	return found, err
}
