package othernet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/x/iproute"
	"github.com/varve-net/varve/internal/x/netdump"
)

const (
	pluginBridge = "cni0"
	// ipipDevice is the kernel's own device for IPIP, which Calico uses. It cannot be deleted.
	ipipDevice = "tunl0"
	// calicoProtocol is the protocol of the routes that Calico's Felix makes.
	calicoProtocol = 80
	// calicoBlockBits is the number of host bits in a block of Calico, by default.
	calicoBlockBits = 6
)

// Route is a route that varve has not made.
type Route struct {
	netlink.Route
	To     netip.Prefix
	Device string   // empty: none, or several
	Owner  *Network // nil: not known
}

// String returns the route in the words of ip(8).
func (r Route) String() string { return iproute.Words(r.Route, r.Device) }

// HasGateway reports whether the route leads to a router.
func (r Route) HasGateway() bool { return r.Gw != nil || r.Via != nil || len(r.MultiPath) > 0 }

// Address is an address of the machine.
type Address struct {
	netip.Addr
	Device string
	Owner  *Network // nil: not known
}

func prefixOf(n *net.IPNet) netip.Prefix { //nolint:forbidigo // netlink has this type
	p, _ := netip.ParsePrefix(n.String()) // an invalid prefix overlaps nothing
	return p
}

// ip returns the command ip for the family of an address.
func ip(a netip.Addr) string {
	if a.Is6() {
		return "ip -6"
	}
	return "ip"
}

func (s *survey) findDevicesAndRoutes(ctx context.Context) error {
	names := map[int]string{}
	for _, l := range s.links {
		names[l.Attrs().Index] = l.Attrs().Name
	}
	if err := s.readRoutes(ctx, names); err != nil {
		return err
	}
	addrs, err := netdump.Whole(ctx, func() ([]netlink.Addr, error) { return s.handle.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("addresses: %w", err)
	}
	for _, a := range addrs {
		if a.IP.IsGlobalUnicast() && !s.IsOwnDevice(names[a.LinkIndex]) {
			s.Addresses = append(s.Addresses, Address{Addr: prefixOf(a.IPNet).Addr(), Device: names[a.LinkIndex]})
		}
	}
	owners := s.findDevices(names)
	for i, a := range s.Addresses {
		s.Addresses[i].Owner = owners[a.Device]
		s.addToDevice(owners[a.Device], a.Device, netip.PrefixFrom(a.Addr, a.BitLen()))
	}
	ciliumCIDRs := s.ciliumPodCIDRs()
	for i, r := range s.Routes {
		s.Routes[i].Owner = owners[r.Device]
		s.addToDevice(owners[r.Device], r.Device, r.To)
		if owners[r.Device] == nil {
			s.Routes[i].Owner = s.findOwner(r, ciliumCIDRs)
		}
	}
	return nil
}

func (s *survey) readRoutes(ctx context.Context, names map[int]string) error {
	routes, err := netdump.Whole(ctx, func() ([]netlink.Route, error) { return s.handle.RouteList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("routes: %w", err)
	}
	for _, listed := range routes {
		r := Route{Route: listed, To: prefixOf(listed.Dst), Device: names[listed.LinkIndex]}
		switch {
		case iproute.IsUnreachable(listed):
			s.OwnCIDRs = append(s.OwnCIDRs, r.To)
		case iproute.IsNative(listed), s.IsOwnDevice(r.Device), !r.To.IsValid(), r.To.Addr().IsLinkLocalUnicast():
		default:
			s.Routes = append(s.Routes, r)
		}
	}
	return nil
}

// findDevices notes the interfaces of the networks, and returns their owners by name.
func (s *survey) findDevices(names map[int]string) map[string]*Network {
	owners := map[string]*Network{}
	remove := func(n *Network, name string, commands ...string) {
		owners[name] = n
		s.add(n, Object{Kind: DeviceKind, Name: "interface " + name, Commands: commands})
	}
	bridged, hasBridge := 0, false
	for _, l := range s.links {
		name := l.Attrs().Name
		switch {
		case ofDevice(name) != nil:
			remove(ofDevice(name), name, "ip link delete "+name)
		case ofContainer(name) != nil:
			owners[name] = ofContainer(name)
			s.of(owners[name]).Containers++
		case name == pluginBridge:
			hasBridge = true
		case names[l.Attrs().MasterIndex] == pluginBridge:
			bridged++
		}
	}
	if hasBridge {
		owner := Bridge
		if s.found[Flannel] != nil {
			owner = Flannel
		}
		remove(owner, pluginBridge, "ip link delete "+pluginBridge)
		s.of(owner).Containers += bridged
	}
	isCalicos := func(r Route) bool {
		return r.Protocol == calicoProtocol || (r.Protocol == unix.RTPROT_BIRD && r.Device == ipipDevice)
	}
	if slices.ContainsFunc(s.Routes, isCalicos) {
		s.of(Calico)
	}
	usesIPIP := slices.ContainsFunc(s.Addresses, func(a Address) bool { return a.Device == ipipDevice }) ||
		slices.ContainsFunc(s.Routes, func(r Route) bool { return r.Device == ipipDevice })
	if s.found[Calico] != nil && usesIPIP {
		remove(Calico, ipipDevice, "ip link set "+ipipDevice+" down", "ip address flush dev "+ipipDevice)
	}
	return owners
}

// addToDevice notes a CIDR that an interface of a network has or routes.
func (s *survey) addToDevice(n *Network, device string, cidr netip.Prefix) {
	if n != nil && ofContainer(device) == nil && cidr.Bits() > 0 {
		s.add(n, Object{Kind: DeviceKind, Name: "interface " + device, Covers: []netip.Prefix{cidr}})
	}
}

// findOwner notes a route through an interface of the host, or through none, if a network has made it.
// ciliumCIDRs are the pod CIDRs that Cilium had on this node.
func (s *survey) findOwner(r Route, ciliumCIDRs []netip.Prefix) *Network {
	o := Object{Kind: RouteKind, Name: "routes", Covers: []netip.Prefix{r.To}}
	isRouted := func(cidr netip.Prefix) bool { return slices.ContainsFunc(s.Routed, cidr.Overlaps) }
	isBlock := r.Type == unix.RTN_BLACKHOLE || r.To.Bits() == r.To.Addr().BitLen()-calicoBlockBits
	switch {
	case r.Protocol == calicoProtocol:
		o.Commands = []string{fmt.Sprint(ip(r.To.Addr()), " route flush proto ", calicoProtocol)}
		s.add(Calico, o)
		return Calico
	case isCiliumNodeRoute(r, ciliumCIDRs):
		o.Commands = []string{fmt.Sprintf("%s route del %s proto kernel", ip(r.To.Addr()), r)}
		s.add(Cilium, o)
		return Cilium
	case r.Protocol == unix.RTPROT_BIRD && s.found[Calico] != nil:
		if isBlock && !isRouted(r.To) {
			o.Commands = []string{"ip route del " + r.String()}
			s.add(Calico, o)
			return Calico
		}
	case r.Protocol == unix.RTPROT_BOOT && s.found[Flannel] != nil && r.Device != "": // of the backend host-gw
		for _, cidr := range s.found[Flannel].CIDRs {
			if cidr.Bits() <= r.To.Bits() && cidr.Overlaps(r.To) && !isRouted(cidr) {
				o.Commands = []string{fmt.Sprintf("%s route flush root %s dev %s proto boot", ip(cidr.Addr()), cidr, r.Device)}
				s.add(Flannel, o)
				return Flannel
			}
		}
	}
	return nil
}

// findCiliumRules finds the routing rules of Cilium's proxy and IPsec. varve has the same rule to the proxy, at another
// priority.
func (s *survey) findCiliumRules(ctx context.Context) error {
	const toProxyPriority, fromProxyTable, ipsecTable = 9, 2005, 200
	const fromIngressProxy, fromEgressProxy = 0xa00, 0xb00 // marks
	for i, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		rules, err := netdump.Whole(ctx, func() ([]netlink.Rule, error) { return s.handle.RuleList(family) })
		if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) {
			return fmt.Errorf("routing rules: %w", err)
		}
		for _, r := range slices.Backward(rules) {
			fromProxy := r.Table == fromProxyTable && (r.Mark == fromIngressProxy || r.Mark == fromEgressProxy)
			decrypted := r.Table == ipsecTable && r.Mark == ciliumMarkDecrypt
			toProxy := r.Table == abi.ProxyTable && r.Priority == toProxyPriority && s.found[Cilium] != nil
			if fromProxy || toProxy || decrypted {
				// The mark tells the two rules from the proxy apart.
				command := fmt.Sprintf("%s rule del pref %d fwmark %#x/%#x lookup %d",
					[...]string{"ip", "ip -6"}[i], r.Priority, r.Mark, ciliumMarkMask, r.Table)
				s.add(Cilium, Object{Kind: RuleKind, Name: "routing rules", Commands: []string{command}, Idle: toProxy})
			}
		}
	}
	return nil
}
