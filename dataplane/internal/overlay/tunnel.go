// Package overlay connects this node with the others: by the VXLAN device, or by routes within a segment.
package overlay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/uplink"
)

// Tunnel is this node's end of the network between nodes. Only one call may run at a time.
type Tunnel struct {
	node    *kernel.Node
	uplinks *uplink.Set

	attached   bool // the programs of this process are attached to the device
	configured int  // the index of the device that this agent has configured; 0: none
	// noDirectRoutes: the host has no route from routeDirectly. noTunnelRule: it has no
	// rule from routeMarked.
	noDirectRoutes, noTunnelRule bool
	lastRouteCheck               routeCheck
	plan                         plan
	listed                       datapath.Peers // see peersOf
}

// New returns the tunnel of a node. It changes nothing yet.
func New(node *kernel.Node, uplinks *uplink.Set) *Tunnel {
	return &Tunnel{node: node, uplinks: uplinks}
}

// RoutesComparedAt returns when Ensure has last compared the routes to other nodes.
func (t *Tunnel) RoutesComparedAt() time.Time { return t.lastRouteCheck.at }

// Spec describes this node's end of the tunnel.
type Spec struct {
	Port uint16 // UDP port
	// Addresses are those at which this node receives packets of the tunnel, at most one
	// for each family.
	Addresses []netip.Addr
	// Nodes replaces Peers, Ranges and Direct, unless it is nil. Ensure then looks only at the nodes that have changed.
	Nodes *datapath.Peers
	// Peers are the addresses at which other nodes receive them. The routes to these decide the MTU.
	Peers []netip.Addr
	// Ranges are the ranges of other nodes' endpoints.
	Ranges []netip.Prefix
	// Native says that this node sends packets without the tunnel to the nodes of Direct, and to addresses outside of
	// Ranges. It also accepts such packets. Takes says that it accepts them even if Native is false.
	Native, AcceptNative bool
	// Direct are nodes that accept packets without the tunnel. If they are in this node's
	// segment, there is a route to their ranges. Otherwise their packets go through the
	// tunnel.
	Direct []DirectNode
	// Encrypted: packets in the tunnel need room for ESP.
	Encrypted bool
	// Endpoints are ranges, besides the node's own, within which source addresses are not
	// translated.
	Endpoints []netip.Prefix
	// Gateways are the source addresses for packets of the host itself. Without a gateway,
	// there is no route to the ranges of its family.
	Gateway4, Gateway6 netip.Addr
}

// DirectNode is a node that receives packets of endpoints without the tunnel.
type DirectNode struct {
	Addresses []netip.Addr // where it receives them, at most one address for each family
	Ranges    []netip.Prefix
}

// RouteCheckInterval is how often the routes to other nodes are compared if the kernel announces no
// change.
const RouteCheckInterval = time.Minute

// routeCheck says when the routes to other nodes were compared, and with what. A large
// cluster has ten thousand of them, which are too many to read at each check for drift.
type routeCheck struct {
	overlay     Spec
	underlay    underlay
	changeCount uint64 // netspace.Changes.Count before the comparison
	at          time.Time
}

// stillValid reports whether the last comparison c is still valid now, so that no new one is needed.
func (c *routeCheck) stillValid(now *routeCheck, interval time.Duration) bool {
	isFresh := c.changeCount == now.changeCount && now.at.Sub(c.at) < interval
	return isFresh && reflect.DeepEqual(c.overlay.own(), now.overlay.own()) && reflect.DeepEqual(c.underlay, now.underlay)
}

// own returns o without the other nodes, whose changes the plan follows.
func (o Spec) own() Spec {
	o.Nodes, o.Peers, o.Ranges, o.Direct, o.Endpoints = nil, nil, nil, nil, nil
	return o
}

// Ensure makes the device, its programs and the routes to other nodes match o. It returns what it has changed, and the
// largest MTU that containers may have; 0: there is neither a tunnel nor an interface to other machines.
func (t *Tunnel) Ensure(ctx context.Context, o Spec) (changed []datapath.Drift, mtu int, err error) {
	device, err := t.node.Link(datapath.OverlayDevice)
	if err != nil {
		return nil, 0, err
	}
	between, err := t.findUnderlay(ctx, &o)
	if err != nil {
		return nil, 0, err
	}
	needed := len(t.plan.want) > 0 || o.Native || o.Encrypted
	if !needed || len(o.Addresses) == 0 {
		if between.mtu != 0 {
			mtu = between.paths(&Spec{}, false).Containers()
		}
		return nil, mtu, t.removeOverlay(ctx, device, o)
	}
	note := func(kind datapath.DriftKind, object, what string) {
		changed = append(changed, datapath.Drift{Kind: kind, Object: object, What: what})
	}
	now := routeCheck{overlay: o, underlay: between, changeCount: t.node.Changes.Count.Load(), at: time.Now()}
	compare := device == nil || !t.node.Changes.Watching.Load() || !t.lastRouteCheck.stillValid(&now, t.plan.checkInterval())
	if compare {
		t.lastRouteCheck = routeCheck{}
		clear(t.plan.unwritten)
		changed, err = t.routeDirectly(ctx, t.plan.want)
		if err != nil {
			return changed, 0, err
		}
	}
	direct, paths := len(changed), between.paths(&o, t.plan.tunnelled > 0)
	mtu = paths.Containers()
	if err := t.node.Objs.SetTunnelMTU(paths.Tunnel()); err != nil {
		return changed, mtu, err
	}
	// The programs come first: with encryption they drop what has no tunnel.
	if err := t.uplinks.AttachBetweenNodes(between.links, between.addressed); err != nil {
		return changed, mtu, err
	}
	object := "interface " + datapath.OverlayDevice
	if device != nil && !t.isOverlay(device, o) {
		note(datapath.DriftInterface, object, "was a different device")
		if err := t.node.Handle.LinkDel(device); err != nil {
			return changed, mtu, fmt.Errorf("%s: replace: %w", object, err)
		}
		device = nil
	}
	if device == nil {
		if len(changed) == direct {
			note(datapath.DriftInterface, object, "was missing")
		}
		device, err = t.makeOverlay(o, paths.Device())
		if err != nil {
			return changed, mtu, err
		}
	}
	if t.configured != device.Attrs().Index {
		if err := t.configureOverlay(device, o); err != nil {
			return changed, mtu, err
		}
		t.configured = device.Attrs().Index
	}
	// udev gives each new interface the host's settings, some time after it has appeared.
	settings, err := t.node.SysctlDrift(t.overlaySysctls(o))
	if err == nil && len(settings) > 0 {
		changed, err = append(changed, settings...), t.configureOverlay(device, o)
	}
	if err != nil {
		return changed, mtu, err
	}
	if device.Attrs().MTU != paths.Device() {
		note(datapath.DriftInterface, object, fmt.Sprintf("had MTU %d, want %d", device.Attrs().MTU, paths.Device()))
		if err := t.node.Handle.LinkSetMTU(device, paths.Device()); err != nil {
			return changed, mtu, fmt.Errorf("%s: MTU %d: %w", object, paths.Device(), err)
		}
	}
	if what, err := t.attachOverlay(device, o); err != nil {
		return changed, mtu, fmt.Errorf("%s: %w", object, err)
	} else if what != "" {
		note(datapath.DriftLink, object, what)
	}
	wasDown := device.Attrs().Flags&net.FlagUp == 0 // its routes went with it, and the kernel's message may not have arrived yet
	if wasDown {
		if err := t.node.Handle.LinkSetUp(device); err != nil {
			return changed, mtu, fmt.Errorf("%s: up: %w", object, t.explainPort(err, o))
		}
	}
	if err := t.addressOverlay(device, o.Gateway4); err != nil {
		return changed, mtu, err
	}
	t.expectRoutes(device.Attrs().Index, o)
	mayLackRoutes := compare || wasDown || len(changed) > 0 // a repaired device may have lost its routes
	routes, err := t.changeRoutes(ctx, device.Attrs().Index, o)
	changed = append(changed, routes...)
	if mayLackRoutes && err == nil {
		routes, err = t.routeOverlay(ctx, device.Attrs().Index, o)
		changed = append(changed, routes...)
	}
	if err != nil {
		t.lastRouteCheck = routeCheck{}
		return changed, mtu, err
	}
	if slices.ContainsFunc(changed, func(d datapath.Drift) bool { return d.Err != nil }) {
		t.lastRouteCheck = routeCheck{} // each check must report the route of another program again
	} else if compare {
		t.lastRouteCheck = now
	}
	marked, err := t.routeMarked(ctx, device, o)
	if err != nil {
		t.lastRouteCheck = routeCheck{}
	}
	if o.Native || o.AcceptNative {
		err = errors.Join(err, t.askRouters(ctx, t.plan.allWays()))
	}
	// Without its address the node still has the tunnel, so that no packet takes the default route when the network comes up.
	return append(changed, marked...), mtu, errors.Join(err, between.missing)
}

// removeOverlay removes the tunnel. Before that, it makes sure that no packets are sent
// there any more.
func (t *Tunnel) removeOverlay(ctx context.Context, device netlink.Link, o Spec) error {
	t.lastRouteCheck = routeCheck{}
	clear(t.plan.unwritten)
	if _, err := t.routeDirectly(ctx, nil); err != nil {
		return err
	}
	if _, err := t.routeMarked(ctx, nil, Spec{Gateway4: o.Gateway4, Gateway6: o.Gateway6}); err != nil {
		return err
	}
	if have, err := t.node.Objs.GetOverlay(); err != nil || have != (abi.Overlay{}) {
		if err := errors.Join(err, t.node.Objs.SetOverlay(abi.Overlay{})); err != nil {
			return err
		}
		t.node.Objs.BumpAllGenerations()
	}
	if device == nil || !t.node.Owner.MadeOverlay(device) {
		return nil
	}
	if err := t.node.RemoveLink(device); err != nil {
		return err
	}
	return t.node.ReleaseDeadLinks()
}
