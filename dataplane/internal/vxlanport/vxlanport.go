// Package vxlanport gets the tunnel's UDP port from VXLAN devices that another network has left (ADR 67). The
// kernel lets varve's device share its port with no other.
package vxlanport

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/cniconf"
)

// Claim describes the port that a device needs.
type Claim struct {
	Handle *netlink.Handle
	Device string // varve's own
	Port   int
	// Replace says that varve takes the place of the machine's container network.
	Replace bool
	Logger  *slog.Logger
}

// Do calls use, which makes the device or sets it up. If other devices have the port, Do removes them and calls use
// again, or returns an error that names them. It removes a device that nothing uses, and with Replace that of
// another container network. The calling thread must be in the network namespace of Handle.
func (c Claim) Do(use func() error) error {
	refused := use()
	if !errors.Is(refused, unix.EEXIST) && !errors.Is(refused, unix.EADDRINUSE) {
		return refused
	}
	links, err := c.Handle.LinkList()
	if err != nil {
		return errors.Join(refused, fmt.Errorf("interfaces: %w", err))
	}
	var others []*netlink.Vxlan
	for _, l := range links {
		v, ok := l.(*netlink.Vxlan)
		sharesPort := ok && v.Port == c.Port && v.Name != c.Device
		if sharesPort && (v.FlowBased || v.RawFlags&unix.IFF_UP != 0) {
			others = append(others, v)
		}
	}
	if len(others) == 0 {
		return fmt.Errorf("%w: another program may have UDP port %d (`ss -uap sport = :%[2]d`); stop it, or give all nodes another --tunnel-port",
			refused, c.Port)
	}
	for _, v := range others {
		if (!c.Replace || !cniconf.IsNetworkTunnel(v.Name)) && !c.isUnused(v) {
			return fmt.Errorf("%w: the VXLAN device %s has UDP port %d; if its network is gone, remove it (`ip link delete %[2]s`), "+
				"or else give all nodes another --tunnel-port", refused, v.Name, c.Port)
		}
	}
	for _, v := range others {
		if err := c.Handle.LinkDel(v); err != nil && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("the VXLAN device %s has UDP port %d: remove: %w", v.Name, c.Port, err)
		}
		c.Logger.Warn("removed a VXLAN device that another network had left on the tunnel's port", "device", v.Name, "port", c.Port)
	}
	return use()
}

// isUnused reports whether a device is certain to carry no traffic. A device in external mode has no peers of its
// own: it needs a switch, a route, an address or a program.
func (c Claim) isUnused(v *netlink.Vxlan) bool {
	hasXDP := v.Xdp != nil && v.Xdp.Attached
	if !v.FlowBased || v.MasterIndex != 0 || hasXDP {
		return false
	}
	// An address has a route too. The kernel gives every interface some for IPv6.
	routes, err := c.Handle.RouteListFiltered(netlink.FAMILY_ALL,
		&netlink.Route{LinkIndex: v.Index}, netlink.RT_FILTER_OIF|netlink.RT_FILTER_TABLE)
	if err != nil || slices.ContainsFunc(routes, func(r netlink.Route) bool {
		isAutomatic := r.Dst != nil && (r.Dst.IP.IsLinkLocalUnicast() || r.Dst.IP.IsMulticast())
		return r.Family != netlink.FAMILY_V6 || !isAutomatic
	}) {
		return false
	}
	qdiscs, err := c.Handle.QdiscList(v)
	if err != nil || slices.ContainsFunc(qdiscs, func(q netlink.Qdisc) bool { return q.Attrs().Parent == netlink.HANDLE_INGRESS }) {
		return false
	}
	for _, hook := range []ebpf.AttachType{ebpf.AttachTCXIngress, ebpf.AttachTCXEgress} {
		attached, err := link.QueryPrograms(link.QueryOptions{Target: v.Index, Attach: hook})
		failed := err != nil && !errors.Is(err, unix.EINVAL) // EINVAL: a kernel without TCX
		if failed || (err == nil && len(attached.Programs) > 0) {
			return false
		}
	}
	return true
}
