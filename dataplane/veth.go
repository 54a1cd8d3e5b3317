package dataplane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// vethPairs is the mode in which each container gets a veth pair. The programs are on its host side.
type vethPairs struct{ d *Dataplane }

var _ nodeMode = vethPairs{}

// claim also removes what IPVLAN has left on the node, but only when no container uses it.
func (v vethPairs) claim(ctx context.Context) error {
	d := v.d
	l, err := d.node.link(NodeSlave)
	if err != nil || l == nil || !ownerOf(d.config).madeSlave(l) {
		return err
	}
	names, err := (&ipvlanSlaves{d: d}).list(ctx)
	if err != nil {
		return err
	}
	if len(names) > 0 {
		return fmt.Errorf("%w: %d containers have IPVLAN slaves; disconnect them before the agent starts without IPVLAN", ErrOtherMode, len(names))
	}
	return d.teardownIPVLAN()
}

func (vethPairs) setupNode(context.Context, NodeSpec) ([]Drift, error) { return nil, nil }

func (vethPairs) uplinks() []int { return nil }

func (vethPairs) checkAdoption() error { return nil }

func (v vethPairs) ensure(ctx context.Context, s InterfaceSpec) (int, error) {
	d := v.d
	return ensureInterface(ctx, d.node, ownerOf(d.config), s, func(ifindex int) error {
		return d.withPins(func() error { return expedited(func() error { return d.guard.Attach(ifindex) }) })
	})
}

func (v vethPairs) activate(ctx context.Context, s InterfaceSpec) error {
	return activateInterface(ctx, v.d.config.GatewayMAC[:], s)
}

func (v vethPairs) remove(_ context.Context, hostName string) error {
	d := v.d
	if err := expedited(func() error {
		_, err := removeInterface(d.node, d.config.GatewayMAC, hostName)
		return err
	}); err != nil {
		return err
	}
	if err := d.withPins(func() error {
		_, err := d.objs.PruneLinks()
		return err
	}); err != nil {
		return fmt.Errorf("interface %s: %w", hostName, err)
	}
	return nil
}

func (v vethPairs) reattach(hostName string) (ifindex int, err error) {
	d := v.d
	host, err := d.node.link(hostName)
	switch {
	case err != nil:
		return 0, err
	case host == nil:
		return 0, fmt.Errorf("interface %s: %w", hostName, ErrNoInterface)
	case !isOurs(host, d.config.GatewayMAC):
		return 0, fmt.Errorf("interface %s: %w", hostName, ErrForeignInterface)
	}
	ifindex = host.Attrs().Index
	if err := d.node.do(func() error { return d.guard.Attach(ifindex) }); err != nil {
		return 0, fmt.Errorf("interface %s: attach programs: %w", hostName, err)
	}
	return ifindex, nil
}

// list includes adopted interfaces, because they have the programs.
func (v vethPairs) list(ctx context.Context) ([]string, error) {
	d := v.d
	var attached []int
	if err := d.node.do(func() (err error) {
		attached, err = d.objs.Attached()
		return err
	}); err != nil {
		return nil, err
	}
	links, err := dump(ctx, func() ([]netlink.Link, error) { return d.node.handle.LinkList() })
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	us := ownerOf(d.config)
	var names []string
	for _, l := range links {
		if us.made(l) || slices.Contains(attached, l.Attrs().Index) {
			names = append(names, l.Attrs().Name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// ensureInterface creates the veth pair and configures everything, but does not set the
// container side up. It reuses what a crashed agent left. It calls attach with the
// interface number of the host side. If the pair is new, both sides are still down then.
func ensureInterface(ctx context.Context, node *namespace, by owner, s InterfaceSpec, attach func(ifindex int) error) (int, error) {
	s, err := withDefaults(s)
	if err != nil {
		return 0, err
	}
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	pod, err := openNamespace(s.NetnsPath)
	if err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	defer pod.close()
	if err := checkContainer(ctx, node, pod, s); err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}

	host, isNew, err := ensurePair(node, pod, by, s)
	if err != nil {
		return 0, err
	}
	ifindex := host.Attrs().Index
	if err := node.setSysctls(hostSysctls(node, s)); err != nil {
		return 0, err
	}
	if err := attach(ifindex); err != nil {
		return 0, fmt.Errorf("interface %s: attach programs: %w", s.HostName, err)
	}
	if err := prepareContainer(ctx, pod, s, isNew); err != nil {
		return 0, fmt.Errorf("interface %s: container side %s: %w", s.HostName, s.ContainerName, err)
	}
	if err := node.handle.LinkSetUp(host); err != nil {
		return 0, fmt.Errorf("interface %s: up: %w", s.HostName, err)
	}
	if !isNew {
		if err := removeOldRoutes(ctx, node, host, s); err != nil {
			return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
		}
	}
	if err := hostRoutes(node, host, s); err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	return ifindex, nil
}

// ensurePair finds the pair or creates a new one. A host side with our name and the
// gateway's MAC address is ours. If its other side is missing, it is removed.
func ensurePair(node, pod *namespace, by owner, s InterfaceSpec) (host netlink.Link, isNew bool, err error) {
	if host, err = node.link(s.HostName); err != nil {
		return nil, false, err
	}
	peer, err := pod.link(s.ContainerName)
	if err != nil {
		return nil, false, err
	}
	if host != nil && !isOurs(host, by.gatewayMAC) {
		return nil, false, fmt.Errorf("interface %s: %w; remove or rename it", s.HostName, ErrForeignInterface)
	}
	if host != nil && !arePair(host, peer) {
		if err := node.handle.LinkDel(host); err != nil {
			return nil, false, fmt.Errorf("interface %s: remove what is left of an earlier one: %w", s.HostName, err)
		}
		host = nil
	}
	if host == nil && peer != nil {
		return nil, false, fmt.Errorf("interface %s in network namespace %s: %w: remove it or choose another name for the container's interface",
			s.ContainerName, s.NetnsPath, ErrForeignInterface)
	}
	if host == nil {
		host, err = createPair(node, pod, by, s)
		return host, true, err
	}
	return host, false, repairPair(node, pod, host, peer, s)
}

// createPair creates both sides in one request, each in its namespace, with its name and
// MAC address, and down.
func createPair(node, pod *namespace, by owner, s InterfaceSpec) (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.HardwareAddr, attrs.Group = s.HostName, s.MTU, by.gatewayMAC[:], by.group
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerHardwareAddr, veth.PeerMTU = s.ContainerName, s.MAC[:], uint32(s.MTU)
	veth.PeerNamespace = netlink.NsFd(pod.file.Fd())
	if err := node.handle.LinkAdd(veth); err != nil {
		return nil, fmt.Errorf("interface %s: create with %s in %s: %w", s.HostName, s.ContainerName, s.NetnsPath, err)
	}
	host, err := node.link(s.HostName)
	if err == nil && host == nil {
		err = fmt.Errorf("interface %s: %w: something removed it right after its creation", s.HostName, ErrNoInterface)
	}
	if err != nil {
		return nil, err
	}
	peer, err := pod.link(s.ContainerName)
	if err == nil && peer == nil {
		err = fmt.Errorf("interface %s in %s: %w: something removed it right after its creation", s.ContainerName, s.NetnsPath, ErrNoInterface)
	}
	if err != nil {
		return nil, err
	}
	for _, side := range []struct {
		ns *namespace
		l  netlink.Link
	}{{node, host}, {pod, peer}} {
		// ipv6Sysctls sets this too. But a write to the sysctl spins on rtnl_trylock while other interfaces change,
		// whereas this call sleeps. If it fails, the sysctl still sets the mode.
		_ = side.ns.handle.LinkSetIP6AddrGenMode(side.l, addrGenNone)
	}
	return host, setPairGSO(node, pod, host, peer, s)
}

// repairPair sets MAC address, MTU and packet sizes of an existing pair.
func repairPair(node, pod *namespace, host, peer netlink.Link, s InterfaceSpec) error {
	if !bytes.Equal(peer.Attrs().HardwareAddr, s.MAC[:]) {
		if err := pod.handle.LinkSetHardwareAddr(peer, s.MAC[:]); err != nil {
			return fmt.Errorf("interface %s in %s: MAC: %w", s.ContainerName, s.NetnsPath, err)
		}
	}
	if err := setPairGSO(node, pod, host, peer, s); err != nil {
		return err
	}
	if s.MTU == 0 {
		return nil
	}
	for _, side := range []struct {
		ns *namespace
		l  netlink.Link
	}{{node, host}, {pod, peer}} {
		if side.l.Attrs().MTU != s.MTU {
			if err := side.ns.handle.LinkSetMTU(side.l, s.MTU); err != nil {
				return fmt.Errorf("interface %s in %s: MTU %d: %w", side.l.Attrs().Name, side.ns.path, s.MTU, err)
			}
		}
	}
	return nil
}

// hostSysctls returns the settings of the host side. The host must not answer ARP for others, and must not learn
// routes there. Any rp_filter works, since the host's route to the container leads through this interface.
func hostSysctls(node *namespace, s InterfaceSpec) []sysctl {
	var out []sysctl
	if s.IPv4.IsValid() {
		dir := "ipv4/conf/" + s.HostName + "/"
		out = append(out, sysctl{dir + "forwarding", "1"}, sysctl{dir + "proxy_arp", "0"},
			sysctl{dir + "accept_redirects", "0"}, sysctl{dir + "send_redirects", "0"})
	}
	return append(out, ipv6Sysctls(node, s.HostName, s.IPv6.IsValid(), true)...)
}

// hostRoutes adds the routes and neighbour entries from the host to the container. The
// gateway address is their source, and the host need not ask for the container's MAC
// address.
func hostRoutes(node *namespace, host netlink.Link, s InterfaceSpec) error {
	ifindex := host.Attrs().Index
	for _, f := range familiesOf(s) {
		route := &netlink.Route{LinkIndex: ifindex, Dst: hostPrefixNet(f.addr), Src: f.gateway.AsSlice(), Scope: netlink.SCOPE_LINK}
		if err := node.handle.RouteReplace(route); err != nil {
			return fmt.Errorf("route to %s from %s: %w; does the node have the gateway's address?", f.addr, f.gateway, err)
		}
		neigh := &netlink.Neigh{LinkIndex: ifindex, Family: f.netlink, State: netlink.NUD_PERMANENT, IP: f.addr.AsSlice(), HardwareAddr: s.MAC[:]}
		if err := node.handle.NeighSet(neigh); err != nil {
			return fmt.Errorf("neighbour %s: %w", f.addr, err)
		}
	}
	return nil
}

// removeOldRoutes removes routes and neighbour entries for earlier addresses.
func removeOldRoutes(ctx context.Context, node *namespace, host netlink.Link, s InterfaceSpec) error {
	wanted := func(ip net.IP) bool {
		a, ok := netip.AddrFromSlice(ip)
		return ok && (a.Unmap() == s.IPv4 || a == s.IPv6)
	}
	routes, err := node.routes(ctx, netlink.FAMILY_ALL, &netlink.Route{LinkIndex: host.Attrs().Index}, netlink.RT_FILTER_OIF)
	if err != nil {
		return fmt.Errorf("routes: %w", err)
	}
	for _, r := range routes {
		if r.Protocol == unix.RTPROT_KERNEL || r.Dst != nil && wanted(r.Dst.IP) {
			continue
		}
		if err := node.handle.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove route to %s: %w", r.Dst, err)
		}
	}
	neighbours, err := dump(ctx, func() ([]netlink.Neigh, error) {
		return node.handle.NeighList(host.Attrs().Index, netlink.FAMILY_ALL)
	})
	if err != nil {
		return fmt.Errorf("neighbours: %w", err)
	}
	for _, n := range neighbours {
		if n.State != netlink.NUD_PERMANENT || wanted(n.IP) {
			continue
		}
		if err := node.handle.NeighDel(&n); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("remove neighbour %s: %w", n.IP, err)
		}
	}
	return nil
}

// removeInterface removes the pair, and with it its routes and neighbour entries. It
// returns the interface number of the host side, or 0 if there was none. It works even if
// the container's namespace no longer exists.
func removeInterface(node *namespace, gatewayMAC [6]byte, hostName string) (int, error) {
	host, err := node.link(hostName)
	if err != nil || host == nil {
		return 0, err
	}
	if !isOurs(host, gatewayMAC) {
		return 0, fmt.Errorf("interface %s: %w; it stays", hostName, ErrForeignInterface)
	}
	if err := node.handle.LinkDel(host); err != nil && !errors.Is(err, unix.ENODEV) {
		return 0, fmt.Errorf("interface %s: remove: %w", hostName, err)
	}
	return host.Attrs().Index, nil
}
