package dataplane

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/model/datapath"
)

// InterfaceSpec describes an endpoint's interface as it should be. If an address is zero,
// the endpoint has none of that family.
type InterfaceSpec = datapath.InterfaceSpec

// withDefaults checks s and fills in the defaults.
func withDefaults(s InterfaceSpec) (InterfaceSpec, error) {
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
	if s.IPv4.IsValid() && !s.IPv4.Is4() || s.IPv6.IsValid() && !s.IPv6.Is6() || s.Gateway4.IsValid() && !s.Gateway4.Is4() || s.Gateway6.IsValid() && !s.Gateway6.Is6() {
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

func familiesOf(s InterfaceSpec) []family {
	var fs []family
	if s.IPv4.IsValid() {
		fs = append(fs, family{s.IPv4, s.Gateway4, netlink.FAMILY_V4, &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}})
	}
	if s.IPv6.IsValid() {
		fs = append(fs, family{s.IPv6, s.Gateway6, netlink.FAMILY_V6, &net.IPNet{IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}})
	}
	return fs
}

// owner marks the host sides that one agent makes. An interface has both marks from its
// creation on, so they are there even if a crash follows at once.
type owner struct {
	gatewayMAC [6]byte // shows that an agent made it
	group      uint32  // shows which agent; not 0, which is the kernel's default
}

// ownerOf returns the owner for a directory of pins. Two agents in one network namespace
// have different directories.
func ownerOf(c Config) owner {
	sum := sha256.Sum256([]byte(filepath.Clean(c.PinDir)))
	return owner{gatewayMAC: c.GatewayMAC, group: binary.BigEndian.Uint32(sum[:])>>1 | 1<<30}
}

// made reports whether this agent made the host side l.
func (o owner) made(l netlink.Link) bool {
	return isOurs(l, o.gatewayMAC) && l.Attrs().Group == o.group
}

func isOurs(l netlink.Link, gatewayMAC [6]byte) bool {
	return l.Type() == "veth" && bytes.Equal(l.Attrs().HardwareAddr, gatewayMAC[:])
}

func arePair(host, peer netlink.Link) bool {
	return peer != nil && peer.Type() == "veth" &&
		host.Attrs().ParentIndex == peer.Attrs().Index && peer.Attrs().ParentIndex == host.Attrs().Index
}

// addrGenNone is IN6_ADDR_GEN_MODE_NONE: the kernel adds no addresses to the interface by
// itself.
const addrGenNone = 1

// ipv6Sysctls returns settings that prevent the kernel from adding addresses to an
// interface by itself.
func ipv6Sysctls(n *namespace, name string, enabled, forwarding bool) []sysctl {
	dir := "ipv6/conf/" + name + "/"
	if !n.hasSysctl(dir + "disable_ipv6") {
		return nil // the kernel has no IPv6; if IPv6 is needed, adding the address will fail
	}
	if !enabled {
		// Setting disable_ipv6 for all interfaces would switch IPv6 on here.
		return []sysctl{{dir + "disable_ipv6", "1"}, {dir + "accept_ra", "0"}}
	}
	f := "0"
	if forwarding {
		f = "1"
	}
	return []sysctl{
		{dir + "disable_ipv6", "0"},
		{dir + "addr_gen_mode", strconv.Itoa(addrGenNone)},
		{dir + "accept_dad", "0"}, {dir + "dad_transmits", "0"},
		{dir + "accept_ra", "0"}, {dir + "autoconf", "0"},
		{dir + "accept_redirects", "0"}, {dir + "proxy_ndp", "0"}, {dir + "forwarding", f},
	}
}

// prepareContainer does everything that is possible before the container side is up. A new
// interface has no old limits or addresses to remove.
func prepareContainer(ctx context.Context, pod *namespace, s InterfaceSpec, isNew bool) error {
	peer, err := pod.link(s.ContainerName)
	if err != nil {
		return err
	}
	if peer == nil {
		return ErrNoInterface
	}
	if err := pod.setSysctls(ipv6Sysctls(pod, s.ContainerName, s.IPv6.IsValid(), false)); err != nil {
		return err
	}
	lo, err := pod.link("lo")
	if err != nil {
		return err
	}
	if lo != nil {
		if err := pod.handle.LinkSetUp(lo); err != nil {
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
		a := &netlink.Addr{IPNet: hostPrefixNet(f.addr)}
		if f.addr.Is6() {
			a.Flags = unix.IFA_F_NODAD
		}
		if err := pod.handle.AddrReplace(peer, a); err != nil {
			return fmt.Errorf("address %s: %w", f.addr, err)
		}
	}
	return nil
}

func removeOldAddresses(ctx context.Context, pod *namespace, peer netlink.Link, s InterfaceSpec) error {
	want := make(map[netip.Addr]bool)
	for _, f := range familiesOf(s) {
		want[f.addr] = true
	}
	addrs, err := dump(ctx, func() ([]netlink.Addr, error) { return pod.handle.AddrList(peer, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("addresses: %w", err)
	}
	for _, a := range addrs {
		if ip, ok := netip.AddrFromSlice(a.IP); ok && !want[ip.Unmap()] {
			if err := pod.handle.AddrDel(peer, &a); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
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
func activateInterface(ctx context.Context, gatewayMAC net.HardwareAddr, s InterfaceSpec) error {
	s, err := withDefaults(s)
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	pod, err := openNamespace(s.NetnsPath)
	if err != nil {
		return fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	defer pod.close()
	peer, err := pod.link(s.ContainerName)
	if err == nil && peer == nil {
		err = fmt.Errorf("interface %s in network namespace %s: %w; call EnsureInterface first", s.ContainerName, s.NetnsPath, ErrNoInterface)
	}
	if err != nil {
		return err
	}
	if err := pod.handle.LinkSetUp(peer); err != nil {
		return fmt.Errorf("interface %s in %s: up: %w", s.ContainerName, s.NetnsPath, err)
	}
	if err := noOtherDefault(ctx, pod, s); err != nil {
		return fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	index := peer.Attrs().Index
	for _, f := range familiesOf(s) {
		onLink := &netlink.Route{LinkIndex: index, Dst: hostPrefixNet(f.gateway), Src: f.addr.AsSlice(), Scope: netlink.SCOPE_LINK}
		if err := pod.handle.RouteReplace(onLink); err != nil {
			return fmt.Errorf("interface %s in %s: route to gateway %s: %w", s.ContainerName, s.NetnsPath, f.gateway, err)
		}
		byGateway := &netlink.Route{LinkIndex: index, Dst: f.all, Gw: f.gateway.AsSlice(), Src: f.addr.AsSlice()}
		if err := pod.handle.RouteReplace(byGateway); err != nil {
			return fmt.Errorf("interface %s in %s: default route through %s: %w", s.ContainerName, s.NetnsPath, f.gateway, err)
		}
		if gatewayMAC == nil {
			continue
		}
		neigh := &netlink.Neigh{LinkIndex: index, Family: f.netlink, State: netlink.NUD_PERMANENT, IP: f.gateway.AsSlice(), HardwareAddr: gatewayMAC}
		if err := pod.handle.NeighSet(neigh); err != nil {
			return fmt.Errorf("interface %s in %s: neighbour %s: %w", s.ContainerName, s.NetnsPath, f.gateway, err)
		}
	}
	return nil
}

// hostPrefixNet returns the prefix that contains only a.
func hostPrefixNet(a netip.Addr) *net.IPNet {
	return &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(a.BitLen(), a.BitLen())}
}
