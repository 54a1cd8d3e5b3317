package netspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/iproute"
)

// ErrForeignRoute says that another program has a route with the same destination, table and metric.
var ErrForeignRoute = errors.New("varve replaces no route of another program")

// defaultMetric6 is the metric of an IPv6 route that was added without one.
const defaultMetric6 = 1024

// RouteWriter adds routes, and never replaces one of another program. It keeps the routes that it has read, so
// use a new one for each repair.
type RouteWriter struct {
	Node *Namespace
	// IsOwn reports whether varve has made a route, so that Put may replace it; nil: it replaces none.
	IsOwn func(netlink.Route) bool

	table  int // of routes; 0: none was read
	routes map[routePlace][]netlink.Route
}

// routePlace has the fields by which the kernel chooses the route that it replaces.
type routePlace struct {
	to     netip.Prefix
	metric int
}

func placeOf(r *netlink.Route) routePlace {
	place := routePlace{PrefixOf(r.Dst), r.Priority}
	if place.to.Addr().Is6() {
		place.metric = cmp.Or(place.metric, defaultMetric6)
	}
	return place
}

// Put adds a route, and reports whether it has written it. A route of another program stays. If that route sends
// packets elsewhere, the error is ErrForeignRoute, and has the command that removes it.
func (w *RouteWriter) Put(ctx context.Context, want *netlink.Route) (written bool, err error) {
	err = w.Node.Handle.RouteAdd(want)
	if !errors.Is(err, unix.EEXIST) {
		return err == nil, err
	}
	have, err := w.routesAt(ctx, want)
	if err != nil {
		return false, err
	}
	if len(have) == 0 { // it has just gone, or is newer than the list
		err = w.Node.Handle.RouteAdd(want)
		return err == nil, err
	}
	foreign := slices.IndexFunc(have, func(r netlink.Route) bool { return w.IsOwn == nil || !w.IsOwn(r) })
	if foreign < 0 {
		err = w.Node.Handle.RouteReplace(want)
		return err == nil, err
	}
	if hasSameEffect(have[0], want) { // the kernel uses the first
		return false, nil
	}
	return false, w.foreignError(have[foreign])
}

// routesAt returns the routes that have the place of want.
func (w *RouteWriter) routesAt(ctx context.Context, want *netlink.Route) ([]netlink.Route, error) {
	table := cmp.Or(want.Table, unix.RT_TABLE_MAIN)
	if w.table != table {
		all, err := w.Node.Routes(ctx, netlink.FAMILY_ALL, &netlink.Route{Table: table}, netlink.RT_FILTER_TABLE)
		if err != nil {
			return nil, fmt.Errorf("routes: %w", err)
		}
		w.table, w.routes = table, map[routePlace][]netlink.Route{}
		for _, r := range all {
			w.routes[placeOf(&r)] = append(w.routes[placeOf(&r)], r)
		}
	}
	return w.routes[placeOf(want)], nil
}

func hasSameEffect(have netlink.Route, want *netlink.Route) bool {
	sameType := have.Type == cmp.Or(want.Type, unix.RTN_UNICAST)
	sameLink := want.LinkIndex == 0 || have.LinkIndex == want.LinkIndex
	return sameType && sameLink && have.Gw.Equal(want.Gw)
}

func (w *RouteWriter) foreignError(r netlink.Route) error {
	device := ""
	if l, err := w.Node.Handle.LinkByIndex(r.LinkIndex); err == nil { // the command also works without the name
		device = l.Attrs().Name
	}
	return fmt.Errorf("%w; if its network is gone, run `ip route del %s`", ErrForeignRoute, iproute.Words(r, device))
}

// AddAddress gives an interface an address. If it has that address already, nothing changes.
func (n *Namespace) AddAddress(l netlink.Link, a *netlink.Addr) error {
	if err := n.Handle.AddrAdd(l, a); !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}
