package iface

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// withDefaults checks s and fills in the defaults.
func withDefaults(s datapath.InterfaceSpec) (datapath.InterfaceSpec, error) {
	if s.ContainerName == "" {
		s.ContainerName = "eth0"
	}
	for field, name := range map[string]string{"HostName": s.HostName, "ContainerName": s.ContainerName} {
		if name == "" || len(name) >= unix.IFNAMSIZ {
			return s, fmt.Errorf("interface %q: %s must have 1 to %d bytes", name, field, unix.IFNAMSIZ-1)
		}
	}
	if s.MAC == [6]byte{} || s.MAC[0]&1 != 0 {
		return s, fmt.Errorf("interface %s: MAC %x must be a unicast address", s.HostName, s.MAC)
	}
	for _, f := range familiesOf(s) {
		if !f.gateway.IsValid() {
			return s, fmt.Errorf("interface %s: address %s has no gateway of its family", s.HostName, f.addr)
		}
	}
	if (s.IPv4.IsValid() && !s.IPv4.Is4()) || (s.IPv6.IsValid() && !s.IPv6.Is6()) ||
		(s.Gateway4.IsValid() && !s.Gateway4.Is4()) || (s.Gateway6.IsValid() && !s.Gateway6.Is6()) {
		return s, fmt.Errorf("interface %s: an address belongs to the wrong family", s.HostName)
	}
	return s, nil
}

// family holds the settings of an interface for one address family.
type family struct {
	addr, gateway netip.Addr
	netlink       int
	all           *net.IPNet // destination of the default route
}

func familiesOf(s datapath.InterfaceSpec) []family {
	var fs []family
	if s.IPv4.IsValid() {
		fs = append(fs, family{s.IPv4, s.Gateway4, netlink.FAMILY_V4, &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}})
	}
	if s.IPv6.IsValid() {
		fs = append(fs, family{s.IPv6, s.Gateway6, netlink.FAMILY_V6, &net.IPNet{IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}})
	}
	return fs
}

func arePair(host, peer netlink.Link) bool {
	isVeth := peer != nil && peer.Type() == "veth"
	return isVeth && host.Attrs().ParentIndex == peer.Attrs().Index && peer.Attrs().ParentIndex == host.Attrs().Index
}

// prepareContainer does everything that is possible before the container side is up. A new
// interface has no old limits or addresses to remove.
func prepareContainer(ctx context.Context, pod *netspace.Namespace, s datapath.InterfaceSpec, isNew bool) error {
	peer, err := pod.Link(s.ContainerName)
	if err != nil {
		return err
	}
	if peer == nil {
		return datapath.ErrNoInterface
	}
	if err := pod.SetSysctls(pod.IPv6Sysctls(s.ContainerName, s.IPv6.IsValid(), false)); err != nil {
		return err
	}
	lo, err := pod.Link("lo")
	if err != nil {
		return err
	}
	if lo != nil {
		if err := pod.Handle.LinkSetUp(lo); err != nil {
			return fmt.Errorf("loopback up: %w", err)
		}
	}
	if !isNew || s.IngressRate > 0 || s.EgressRate > 0 {
		if err := limitInterface(pod, peer, s); err != nil {
			return err
		}
	}
	if !isNew {
		if err := removeOldAddresses(ctx, pod, peer, s); err != nil {
			return err
		}
	}
	for _, f := range familiesOf(s) {
		if err := pod.Handle.AddrReplace(peer, netspace.HostAddr(f.addr)); err != nil {
			return fmt.Errorf("address %s: %w", f.addr, err)
		}
	}
	if isNew {
		return nil
	}
	return limitRoutes(ctx, pod, peer, s)
}

func removeOldAddresses(ctx context.Context, pod *netspace.Namespace, peer netlink.Link, s datapath.InterfaceSpec) error {
	want := make(map[netip.Addr]bool)
	for _, f := range familiesOf(s) {
		want[f.addr] = true
	}
	addrs, err := pod.Addrs(ctx, peer, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("addresses: %w", err)
	}
	for _, a := range addrs {
		if ip, ok := netip.AddrFromSlice(a.IP); ok && !want[ip.Unmap()] {
			if err := pod.Handle.AddrDel(peer, &a); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
				return fmt.Errorf("remove address %s: %w", a.IPNet, err)
			}
		}
	}
	return nil
}

// activateInterface sets the container side up and adds its routes. The gateway gets a
// permanent neighbour entry: then the first packet need not wait for ARP, and the kernel
// does not send packets the slow way while it checks an old entry. gatewayMAC is nil for
// an IPVLAN slave, which has no neighbours.
func activateInterface(ctx context.Context, gatewayMAC net.HardwareAddr, s datapath.InterfaceSpec) error {
	s, err := withDefaults(s)
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	pod, err := netspace.Open(s.NetnsPath)
	if err != nil {
		return fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	defer pod.Close()
	peer, err := pod.Link(s.ContainerName)
	if err == nil && peer == nil {
		err = fmt.Errorf("interface %s in network namespace %s: %w; call EnsureInterface first",
			s.ContainerName, s.NetnsPath, datapath.ErrNoInterface)
	}
	if err != nil {
		return err
	}
	if err := pod.Handle.LinkSetUp(peer); err != nil {
		return fmt.Errorf("interface %s in %s: up: %w", s.ContainerName, s.NetnsPath, err)
	}
	if err := noOtherDefault(ctx, pod, s); err != nil {
		return fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	index := peer.Attrs().Index
	for _, f := range familiesOf(s) {
		mtu, err := wantedRouteMTU(ctx, pod, peer, s, f)
		if err != nil {
			return fmt.Errorf("interface %s in %s: %w", s.ContainerName, s.NetnsPath, err)
		}
		onLink, byGateway := containerRoutes(peer, f, mtu)
		if err := pod.Handle.RouteReplace(onLink); err != nil {
			return fmt.Errorf("interface %s in %s: route to gateway %s: %w", s.ContainerName, s.NetnsPath, f.gateway, err)
		}
		if err := pod.Handle.RouteReplace(byGateway); err != nil {
			return fmt.Errorf("interface %s in %s: default route through %s: %w", s.ContainerName, s.NetnsPath, f.gateway, err)
		}
		if gatewayMAC == nil {
			continue
		}
		neigh := &netlink.Neigh{
			LinkIndex:    index,
			Family:       f.netlink,
			State:        netlink.NUD_PERMANENT,
			IP:           f.gateway.AsSlice(),
			HardwareAddr: gatewayMAC,
		}
		if err := pod.Handle.NeighSet(neigh); err != nil {
			return fmt.Errorf("interface %s in %s: neighbour %s: %w", s.ContainerName, s.NetnsPath, f.gateway, err)
		}
	}
	return nil
}

// setContainerCongestionControl sets the algorithm of a container that is not connected yet. A later choice of the
// container stays. A new namespace inherits from the machine's first one, which need not be the node's.
func (set *Set) setContainerCongestionControl(s datapath.InterfaceSpec) error {
	if set.config.Congestion == (netspace.Sysctl{}) || s.Adopted {
		return nil
	}
	s, err := withDefaults(s)
	if err != nil {
		return err
	}
	pod, err := netspace.Open(s.NetnsPath)
	if err != nil {
		return fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	defer pod.Close()
	if l, err := pod.Link(s.ContainerName); err != nil || l != nil {
		return err
	}
	if same, err := set.node.Is(pod); err != nil || same { // checkContainer refuses it
		return err
	}
	return pod.SetSysctls([]netspace.Sysctl{set.config.Congestion})
}
