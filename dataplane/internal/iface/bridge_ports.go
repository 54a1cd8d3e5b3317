package iface

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// openedPorts returns the numbers of the interfaces that have kernel.PortAddress.
func openedPorts(ctx context.Context, node *netspace.Namespace) (map[int]bool, error) {
	addrs, err := node.Addrs(ctx, nil, netlink.FAMILY_V4)
	if err != nil {
		return nil, fmt.Errorf("addresses: %w", err)
	}
	opened := map[int]bool{}
	for _, a := range addrs {
		if netspace.AddrOf(a.IP) == kernel.PortAddress {
			opened[a.LinkIndex] = true
		}
	}
	return opened, nil
}

// closePort takes kernel.PortAddress from an interface. A loose filter stays: without an address it works as a strict one.
func closePort(node *netspace.Namespace, index int) error {
	err := node.Handle.AddrDel(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}},
		&netlink.Addr{IPNet: netspace.HostNet(kernel.PortAddress)})
	if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("interface %d: remove address %s: %w", index, kernel.PortAddress, err)
	}
	return nil
}

// openPorts lets packets of adopted containers on a bridge pass rp_filter, and undoes that for all other interfaces.
func (set *Set) openPorts(ctx context.Context, links []netlink.Link) error {
	opened, err := openedPorts(ctx, set.node.Namespace)
	if err != nil {
		return err
	}
	return set.node.Do(func() (errs error) {
		for _, l := range links {
			at := l.Attrs()
			var row abi.EndpointValue
			if at.MasterIndex == 0 || set.node.Objs.Endpoints.Lookup(&abi.EndpointKey{Ifindex: uint32(at.Index)}, &row) != nil {
				if opened[at.Index] {
					errs = errors.Join(errs, closePort(set.node.Namespace, at.Index))
				}
				continue
			}
			filter := netspace.SourceFilter(at.Name)
			if filter == "" || filter == "0" {
				continue
			}
			var err error
			if filter == "1" {
				err = netspace.LooseFilter(at.Name).Set()
			}
			if err == nil && !opened[at.Index] {
				err = set.node.Handle.AddrReplace(l, &netlink.Addr{IPNet: netspace.HostNet(kernel.PortAddress), Scope: unix.RT_SCOPE_HOST})
			}
			if err != nil && !errors.Is(err, unix.ENODEV) && !errors.Is(err, unix.ENOENT) { // its container may just have ended
				errs = errors.Join(errs, fmt.Errorf("interface %s: let packets for the proxy pass rp_filter: %w", at.Name, err))
			}
		}
		return errs
	})
}

// LeftPorts finds the interfaces that still have kernel.PortAddress.
func LeftPorts(ctx context.Context, node *netspace.Namespace) (found []kernel.Leftover, err error) {
	opened, err := openedPorts(ctx, node)
	for index := range opened {
		found = append(found, kernel.Leftover{
			Kind:   "address",
			Name:   fmt.Sprintf("%s on interface %d", kernel.PortAddress, index),
			What:   "remove",
			Remove: func() error { return closePort(node, index) },
		})
	}
	return found, err
}

// ciliumPrefix begins the names of Cilium's own interfaces. The programs send no packet back to these, but to the
// loopback: Cilium's tunnel drops a packet that arrives without a tunnel header.
const ciliumPrefix = "cilium_"

// RefreshDevices updates the map devices. For each interface of the node, except for the
// host sides of containers and Cilium's own, it contains the MAC address at which the host receives packets.
// An interface in a bridge has that of the bridge. It also calls openPorts.
func (set *Set) RefreshDevices(ctx context.Context) error {
	links, err := set.node.Links(ctx)
	if err != nil {
		return fmt.Errorf("devices: %w", err)
	}
	masters := make(map[int]*netlink.LinkAttrs)
	for _, l := range links {
		if l.Type() == "bridge" {
			masters[l.Attrs().Index] = l.Attrs()
		}
	}
	want := make(map[uint32]abi.Device, len(links))
	for _, l := range links {
		a := l.Attrs()
		if master := masters[a.MasterIndex]; master != nil {
			want[uint32(a.Index)] = abi.Device{MAC: [6]byte(master.HardwareAddr)}
			continue
		}
		if len(a.HardwareAddr) == 6 && !set.node.Owner.IsHostSide(l) && !strings.HasPrefix(a.Name, ciliumPrefix) {
			want[uint32(a.Index)] = abi.Device{MAC: [6]byte(a.HardwareAddr)}
		}
	}
	opened := set.openPorts(ctx, links)
	_, err = bpfmap.SyncPartly("devices", set.node.Objs.Devices, want)
	return errors.Join(opened, err)
}
