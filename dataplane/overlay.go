package dataplane

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/vxlanport"
	"github.com/varve-net/varve/internal/model/datapath"
)

// OverlayDevice is the name of the VXLAN device to other nodes.
const OverlayDevice = datapath.OverlayDevice

// Bytes that the tunnel adds to each packet, by the address family between the nodes.
const (
	overhead4 = 50 // Ethernet 14, IPv4 20, UDP 8, VXLAN 8
	overhead6 = 70
)

// Overlay describes this node's end of the tunnel.
type Overlay struct {
	Port uint16 // UDP port
	// Addresses are those at which this node receives packets of the tunnel, at most one
	// for each family.
	Addresses []netip.Addr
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
	// ReplaceOthers says that varve takes the place of the machine's container network, so it may remove that
	// network's VXLAN device from Port.
	ReplaceOthers bool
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

// nativeRouteProtocol is the protocol (ip-route(8)) of our routes to other nodes of this segment.
// It marks them as varve's.
const nativeRouteProtocol = 'v'

// overlayHop is the next hop of every route into the tunnel. So the host needs only one
// neighbour entry there, and not one for each container in the cluster. No host has these
// addresses.
var overlayHop = map[bool]net.IP{true: net.IPv4(169, 254, 86, 86).To4(), false: net.ParseIP("fe80::7661:7276")}

// routeCheckInterval is how often the routes to other nodes are compared if the kernel announces no
// change.
const routeCheckInterval = time.Minute

// routeCheck says when the routes to other nodes were compared, and with what. A large
// cluster has ten thousand of them, which are too many to read at each check for drift.
type routeCheck struct {
	overlay     Overlay
	underlay    underlay
	changeCount uint64 // hostChangeCounter.count before the comparison
	at          time.Time
}

// stillValid reports whether the last comparison c is still valid now, so that no new one is needed.
func (c *routeCheck) stillValid(now *routeCheck) bool {
	return c.changeCount == now.changeCount && now.at.Sub(c.at) < routeCheckInterval && reflect.DeepEqual(c.overlay, now.overlay) && reflect.DeepEqual(c.underlay, now.underlay)
}

// EnsureOverlay sets up the tunnel, or removes it if there are no ranges. With encryption it stays,
// so that it is ready before another node sends a frame. It returns what
// it has changed. mtu is the size of a packet that fits into the tunnel; 0: there is no
// tunnel. When it returns, the routes are in place. They are removed with their ranges.
// While Watch runs, it reads the routes only after the kernel has announced a change.
func (d *Dataplane) EnsureOverlay(ctx context.Context, o Overlay) (changed []Drift, mtu int, err error) {
	device, err := d.node.link(OverlayDevice)
	if err != nil {
		return nil, 0, err
	}
	if len(o.Ranges)+len(o.Direct) == 0 && !o.Native && !o.Encrypted || len(o.Addresses) == 0 {
		return nil, 0, d.removeOverlay(ctx, device, o)
	}
	note := func(kind DriftKind, object, what string) {
		changed = append(changed, Drift{Kind: kind, Object: object, What: what})
	}
	between, err := d.findUnderlay(ctx, &o)
	if err != nil {
		return nil, 0, err
	}
	if mtu = between.tunnelMTU; o.Encrypted {
		mtu = max(encryptedMTU(mtu), 1280)
	}
	now := routeCheck{overlay: o, underlay: between, changeCount: d.hostChanges.count.Load(), at: time.Now()}
	compare := device == nil || !d.hostChanges.watching.Load() || !d.lastRouteCheck.stillValid(&now)
	if compare {
		d.lastRouteCheck = routeCheck{}
	}
	direct, err := d.routeDirectly(ctx, &o, between, compare)
	changed = append(changed, direct...)
	if err != nil {
		return changed, 0, err
	}
	// The programs come first: with encryption they drop what has no tunnel.
	if err := d.attachNative(between); err != nil {
		return changed, mtu, err
	}
	object := "interface " + OverlayDevice
	if device != nil && !d.isOverlay(device, o) {
		note(DriftInterface, object, "was a different device")
		if err := d.node.handle.LinkDel(device); err != nil {
			return changed, mtu, fmt.Errorf("%s: replace: %w", object, err)
		}
		device = nil
	}
	if device == nil {
		if len(changed) == len(direct) {
			note(DriftInterface, object, "was missing")
		}
		if device, err = d.makeOverlay(o, mtu); err != nil {
			return changed, mtu, err
		}
	}
	if d.configuredOverlay != device.Attrs().Index {
		if err := d.configureOverlay(device, o); err != nil {
			return changed, mtu, err
		}
		d.configuredOverlay = device.Attrs().Index
	}
	// udev gives each new interface the host's settings, some time after it has appeared.
	settings, err := d.node.sysctlDrift(d.overlaySysctls(o))
	if err == nil && len(settings) > 0 {
		changed, err = append(changed, settings...), d.configureOverlay(device, o)
	}
	if err != nil {
		return changed, mtu, err
	}
	if device.Attrs().MTU != mtu {
		note(DriftInterface, object, fmt.Sprintf("had MTU %d, want %d", device.Attrs().MTU, mtu))
		if err := d.node.handle.LinkSetMTU(device, mtu); err != nil {
			return changed, mtu, fmt.Errorf("%s: MTU %d: %w", object, mtu, err)
		}
	}
	if what, err := d.attachOverlay(device, o); err != nil {
		return changed, mtu, fmt.Errorf("%s: %w", object, err)
	} else if what != "" {
		note(DriftLink, object, what)
	}
	if device.Attrs().Flags&net.FlagUp == 0 {
		compare = true // its routes went with it, and the kernel's message may not have arrived yet
		if err := d.claimPort(o, func() error { return d.node.handle.LinkSetUp(device) }); err != nil {
			return changed, mtu, fmt.Errorf("%s: up: %w", object, err)
		}
	}
	if err := d.addressOverlay(device, o.Gateway4); err != nil {
		return changed, mtu, err
	}
	if compare || len(changed) > 0 { // a repaired device may have lost its routes
		routes, err := d.routeOverlay(ctx, device, o)
		if changed = append(changed, routes...); err != nil {
			d.lastRouteCheck = routeCheck{}
			return changed, mtu, err
		}
	}
	if compare {
		d.lastRouteCheck = now
	}
	marked, err := d.routeMarked(ctx, device, o)
	if err != nil {
		d.lastRouteCheck = routeCheck{}
	}
	if len(o.Ranges) == 0 {
		mtu = between.mtu
	}
	// Without its address the node still has the tunnel, so that no packet takes the default route when the network comes up.
	return append(changed, marked...), mtu, errors.Join(err, between.missing)
}

// Routed returns the map that has an address of the node for each routed container.
func (d *Dataplane) Routed() Map[abi.IPCacheLPMKey, abi.Addr] {
	return NewKernelMap[abi.IPCacheLPMKey, abi.Addr]("routed", d.objs.Maps()["routed"])
}

// Seals returns the map that says which packets between nodes may not be in clear text.
func (d *Dataplane) Seals() Map[abi.IPCacheLPMKey, datapath.Seal] {
	return NewKernelMap[abi.IPCacheLPMKey, datapath.Seal]("seals", d.objs.Maps()["seals"])
}

// Blocked returns the map with the addresses of nodes that the tunnel does not reach.
func (d *Dataplane) Blocked() Map[abi.Addr, uint8] {
	return NewKernelMap[abi.Addr, uint8]("blocked", d.objs.Maps()["blocked"])
}

// removeOverlay removes the tunnel. Before that, it makes sure that no packets are sent
// there any more.
func (d *Dataplane) removeOverlay(ctx context.Context, device netlink.Link, o Overlay) error {
	d.lastRouteCheck = routeCheck{}
	if _, err := d.routeDirectly(ctx, &Overlay{}, underlay{}, true); err != nil {
		return err
	}
	if _, err := d.routeMarked(ctx, nil, Overlay{Gateway4: o.Gateway4, Gateway6: o.Gateway6}); err != nil {
		return err
	}
	if have, err := d.objs.GetOverlay(); err != nil || have != (abi.Overlay{}) {
		if err := errors.Join(err, d.objs.SetOverlay(abi.Overlay{})); err != nil {
			return err
		}
		d.objs.BumpAllGenerations()
	}
	if device == nil || !ownerOf(d.config).madeOverlay(device) {
		return nil
	}
	if err := d.node.handle.LinkDel(device); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("interface %s: remove: %w", OverlayDevice, err)
	}
	return d.releaseDeadLinks()
}

// madeOverlay reports whether the agent made this device for packets to other nodes.
func (o owner) madeOverlay(l netlink.Link) bool {
	return l.Type() == "vxlan" && l.Attrs().Name == OverlayDevice && l.Attrs().Group == o.group
}

// isOverlay reports whether a device has the settings that makeOverlay would use, except
// for the MTU.
func (d *Dataplane) isOverlay(l netlink.Link, o Overlay) bool {
	v, ok := l.(*netlink.Vxlan)
	return ok && v.FlowBased && v.Port == int(o.Port) && bytes.Equal(v.HardwareAddr, abi.OverlayMAC[:]) && ownerOf(d.config).madeOverlay(l)
}

// claimPort calls use, which needs the tunnel's port; see [vxlanport.Claim.Do].
func (d *Dataplane) claimPort(o Overlay, use func() error) error {
	claim := vxlanport.Claim{Handle: d.node.handle, Device: OverlayDevice, Port: int(o.Port), Replace: o.ReplaceOthers, Logger: d.log}
	return d.node.do(func() error { return claim.Do(use) })
}

func (d *Dataplane) makeOverlay(o Overlay, mtu int) (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.HardwareAddr, attrs.Group = OverlayDevice, mtu, abi.OverlayMAC[:], ownerOf(d.config).group
	err := d.claimPort(o, func() error {
		return d.node.handle.LinkAdd(&netlink.Vxlan{LinkAttrs: attrs, FlowBased: true, Port: int(o.Port)})
	})
	if err != nil {
		return nil, fmt.Errorf("interface %s: create: %w", OverlayDevice, err)
	}
	l, err := d.node.link(OverlayDevice)
	if err == nil && l == nil {
		err = fmt.Errorf("interface %s: %w: something removed it right after its creation", OverlayDevice, ErrNoInterface)
	}
	return l, err
}

// configureOverlay applies the settings that a device cannot get at its creation. An earlier agent may have died
// before it did so, or may have run without IPv6.
func (d *Dataplane) configureOverlay(l netlink.Link, o Overlay) error {
	if l.Attrs().RawFlags&unix.IFF_NOARP == 0 {
		if err := d.node.handle.LinkSetARPOff(l); err != nil {
			return fmt.Errorf("interface %s: no ARP: %w", OverlayDevice, err)
		}
	}
	return d.node.setSysctls(d.overlaySysctls(o))
}

// overlaySysctls returns the settings of the device. The programs check that each node uses
// only its own addresses. If the host checks source addresses as well, it must accept that
// another node's own address has a route through another interface.
func (d *Dataplane) overlaySysctls(o Overlay) (out []sysctl) {
	if o.Gateway4.IsValid() {
		dir := "ipv4/conf/" + OverlayDevice + "/"
		out = append(out, sysctl{dir + "rp_filter", "2"}, sysctl{dir + "forwarding", "1"}, sysctl{dir + "accept_redirects", "0"}, sysctl{dir + "send_redirects", "0"})
	}
	return append(out, ipv6Sysctls(d.node, OverlayDevice, o.Gateway6.IsValid(), true)...)
}

// addressOverlay adds an address of this node to the device. Without an address, rp_filter
// drops packets that other nodes send from their own addresses, because these have a route
// through another interface.
func (d *Dataplane) addressOverlay(l netlink.Link, gateway netip.Addr) error {
	if !gateway.IsValid() {
		return nil
	}
	err := d.node.handle.AddrReplace(l, &netlink.Addr{IPNet: netlink.NewIPNet(gateway.AsSlice()), Scope: unix.RT_SCOPE_LINK})
	if err != nil {
		return fmt.Errorf("interface %s: address %s: %w", OverlayDevice, gateway, err)
	}
	return nil
}

// framing returns what the programs may do without the host's network stack.
func (o *Overlay) framing() (f abi.Framing) {
	if o.Encrypted {
		f.Encrypted = espReqid
	}
	if i := slices.IndexFunc(o.Addresses, netip.Addr.Is4); i >= 0 {
		f.IPv4 = o.Addresses[i].As4()
	}
	return f
}

// attachOverlay attaches the programs and returns what it had to repair.
func (d *Dataplane) attachOverlay(l netlink.Link, o Overlay) (what string, err error) {
	want := abi.Overlay{Ifindex: uint32(l.Attrs().Index), EnableIPv4: slices.ContainsFunc(o.Addresses, netip.Addr.Is4)}
	binary.BigEndian.PutUint16(want.PortBE[:], o.Port)
	if o.AcceptNative || o.Native {
		want.Native |= abi.NativeTakes
	}
	if o.Native {
		want.Native |= abi.NativeSends
	}
	have, err := d.objs.GetOverlay()
	if err == nil {
		_, ipv6 := sourceOf(o.Addresses)
		err = errors.Join(d.objs.SetFraming(o.framing()), d.objs.SetTunnelSource(ipv6))
	}
	if err != nil {
		return "", err
	}
	d.pins.Lock()
	defer d.pins.Unlock()
	err = d.node.do(func() error {
		attached, err := d.objs.OverlayAttached(int(want.Ifindex))
		if err != nil || attached && have == want && d.overlayAttached {
			return err
		}
		if what = "had no programs"; attached {
			what = "had other programs"
		}
		return d.objs.AttachOverlay(want)
	})
	if err != nil || what == "" {
		return "", err
	}
	d.overlayAttached = true
	if have != want {
		d.objs.BumpAllGenerations()
	}
	return what, d.notePins()
}

// routeOverlay adds and removes routes through the device, so that they match the ranges.
func (d *Dataplane) routeOverlay(ctx context.Context, l netlink.Link, o Overlay) (changed []Drift, err error) {
	index := l.Attrs().Index
	have, err := d.node.routes(ctx, netlink.FAMILY_ALL, &netlink.Route{LinkIndex: index}, netlink.RT_FILTER_OIF)
	if err != nil {
		return nil, fmt.Errorf("routes between nodes: %w", err)
	}
	missing := make(map[netip.Prefix]netip.Addr)
	for _, r := range o.Ranges {
		source := o.Gateway4
		if r.Addr().Is6() {
			source = o.Gateway6
		}
		if source.IsValid() {
			missing[r.Masked()] = source
		}
	}
	note := func(r netip.Prefix, what string) {
		changed = append(changed, Drift{Kind: DriftRoute, Object: "range " + r.String(), What: what})
	}
	for _, r := range have {
		if r.Dst == nil || r.Type != unix.RTN_UNICAST || r.Protocol != unix.RTPROT_STATIC {
			continue
		}
		ones, _ := r.Dst.Mask.Size()
		to := netip.PrefixFrom(addrOf(r.Dst.IP), ones)
		if source, ok := missing[to]; ok && addrOf(r.Src) == source && r.Gw.Equal(overlayHop[to.Addr().Is4()]) {
			delete(missing, to)
		} else if !ok {
			if err := d.node.handle.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
				return changed, fmt.Errorf("range %s: remove route: %w", to, err)
			}
			note(to, "had a route, but belongs to no other node")
		}
	}
	for to, source := range missing {
		r := &netlink.Route{
			LinkIndex: index, Dst: &net.IPNet{IP: to.Addr().AsSlice(), Mask: net.CIDRMask(to.Bits(), to.Addr().BitLen())},
			Gw: overlayHop[to.Addr().Is4()], Flags: int(netlink.FLAG_ONLINK), Src: source.AsSlice(), Protocol: unix.RTPROT_STATIC,
		}
		if err := d.node.handle.RouteReplace(r); err != nil {
			return changed, fmt.Errorf("range %s: route through %s: %w", to, OverlayDevice, err)
		}
		note(to, "had no route")
	}
	return changed, nil
}
