package iface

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

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// vethPairs is the mode in which each container gets a veth pair. The programs are on its host side.
type vethPairs struct{ *Set }

var _ nodeMode = vethPairs{}

// claim also removes what IPVLAN has left on the node, but only when no container uses it.
func (v vethPairs) claim(ctx context.Context) error {
	l, err := v.node.Link(kernel.NodeSlave)
	if err != nil || l == nil || !v.node.Owner.MadeSlave(l) {
		return err
	}
	names, err := (&ipvlanSlaves{Set: v.Set}).list(ctx)
	if err != nil {
		return err
	}
	if len(names) > 0 {
		return fmt.Errorf("%w: %d containers have IPVLAN slaves; disconnect them before the agent starts without IPVLAN",
			ErrOtherMode, len(names))
	}
	return v.RemoveNodeSlave()
}

func (vethPairs) setupNode(context.Context, []netip.Addr, []netip.Prefix) ([]datapath.Drift, error) {
	return nil, nil
}

func (vethPairs) checkAdoption() error { return nil }

func (v vethPairs) ensure(ctx context.Context, s datapath.InterfaceSpec) (int, error) {
	return ensureInterface(ctx, v.node.Namespace, v.node.Owner, s, func(ifindex int) error {
		return v.node.WithPins(func() error { return expedited(func() error { return v.node.Guard.Attach(ifindex) }) })
	})
}

func (v vethPairs) activate(ctx context.Context, s datapath.InterfaceSpec) error {
	return activatePair(ctx, v.node.Namespace, v.node.Owner.GatewayMAC[:], s)
}

func (v vethPairs) remove(_ context.Context, hostName string) error {
	if err := expedited(func() error { return removeInterface(v.node, hostName) }); err != nil {
		return err
	}
	if err := v.node.WithPins(v.node.PruneLinks); err != nil {
		return fmt.Errorf("interface %s: %w", hostName, err)
	}
	return nil
}

func (v vethPairs) reattach(hostName string) (ifindex int, err error) {
	host, err := v.node.Link(hostName)
	switch {
	case err != nil:
		return 0, err
	case host == nil:
		return 0, fmt.Errorf("interface %s: %w", hostName, datapath.ErrNoInterface)
	case !v.node.Owner.IsHostSide(host):
		return 0, fmt.Errorf("interface %s: %w", hostName, ErrForeignInterface)
	}
	ifindex = host.Attrs().Index
	if err := v.node.Do(func() error { return v.node.Guard.Attach(ifindex) }); err != nil {
		return 0, fmt.Errorf("interface %s: attach programs: %w", hostName, err)
	}
	return ifindex, nil
}

// list includes adopted interfaces, because they have the programs.
func (v vethPairs) list(ctx context.Context) ([]string, error) {
	attached, err := v.node.Attached()
	if err != nil {
		return nil, err
	}
	links, err := v.node.Links(ctx)
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	us := v.node.Owner
	var names []string
	for _, l := range links {
		if us.MadePair(l) || slices.Contains(attached, l.Attrs().Index) {
			names = append(names, l.Attrs().Name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// ensureInterface creates the veth pair and configures everything, but does not set the
// container side up. It reuses what a crashed agent left. It calls attach with the
// interface number of the host side. If the pair is new, both sides are still down then.
func ensureInterface(
	ctx context.Context, node *netspace.Namespace, by kernel.Owner, s datapath.InterfaceSpec, attach func(ifindex int) error,
) (int, error) {
	s, err := withDefaults(s)
	if err != nil {
		return 0, err
	}
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	pod, err := netspace.Open(s.NetnsPath)
	if err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	defer pod.Close()
	if err := checkContainer(ctx, node, pod, s); err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}

	host, isNew, err := ensurePair(node, pod, by, s)
	if err != nil {
		return 0, err
	}
	ifindex := host.Attrs().Index
	if err := node.SetSysctls(hostSysctls(node, s)); err != nil {
		return 0, err
	}
	if err := attach(ifindex); err != nil {
		return 0, fmt.Errorf("interface %s: attach programs: %w", s.HostName, err)
	}
	if err := prepareContainer(ctx, pod, s, isNew); err != nil {
		return 0, fmt.Errorf("interface %s: container side %s: %w", s.HostName, s.ContainerName, err)
	}
	if err := node.Handle.LinkSetUp(host); err != nil {
		return 0, fmt.Errorf("interface %s: up: %w", s.HostName, err)
	}
	if !isNew {
		if err := removeOldRoutes(ctx, node, host, s); err != nil {
			return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
		}
	}
	if err := hostRoutes(ctx, node, host, s); err != nil {
		return 0, fmt.Errorf("interface %s: %w", s.HostName, err)
	}
	return ifindex, nil
}

// ensurePair finds the pair or creates a new one. A host side with our name and the
// gateway's MAC address is ours. If its other side is missing, it is removed.
func ensurePair(node, pod *netspace.Namespace, by kernel.Owner, s datapath.InterfaceSpec) (host netlink.Link, isNew bool, err error) {
	host, err = node.Link(s.HostName)
	if err != nil {
		return nil, false, err
	}
	peer, err := pod.Link(s.ContainerName)
	if err != nil {
		return nil, false, err
	}
	if host != nil && !by.IsHostSide(host) {
		return nil, false, fmt.Errorf("interface %s: %w; remove or rename it", s.HostName, ErrForeignInterface)
	}
	if host != nil && !arePair(host, peer) {
		if err := node.Handle.LinkDel(host); err != nil {
			return nil, false, fmt.Errorf("interface %s: remove what is left of an earlier one: %w", s.HostName, err)
		}
		host = nil
	}
	if host == nil && peer != nil {
		return nil, false, fmt.Errorf("interface %s in network namespace %s: %w: remove it or choose another name for the container's interface",
			s.ContainerName, s.NetnsPath, ErrForeignInterface)
	}
	if host == nil {
		host, err = CreatePair(node, pod, by, s)
		return host, true, err
	}
	return host, false, repairPair(node, pod, host, peer, s)
}

// CreatePair creates both sides in one request, each in its namespace, with its name and
// MAC address, and down.
func CreatePair(node, pod *netspace.Namespace, by kernel.Owner, s datapath.InterfaceSpec) (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.HardwareAddr, attrs.Group = s.HostName, s.MTU, by.GatewayMAC[:], by.Group
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerHardwareAddr, veth.PeerMTU = s.ContainerName, s.MAC[:], uint32(s.MTU)
	veth.PeerNamespace = netlink.NsFd(pod.File.Fd())
	if err := node.Handle.LinkAdd(veth); err != nil {
		return nil, fmt.Errorf("interface %s: create with %s in %s: %w", s.HostName, s.ContainerName, s.NetnsPath, err)
	}
	host, err := node.NewLink(s.HostName)
	if err != nil {
		return nil, err
	}
	peer, err := pod.NewLink(s.ContainerName)
	if err != nil {
		return nil, fmt.Errorf("network namespace %s: %w", s.NetnsPath, err)
	}
	for _, side := range []side{{node, host}, {pod, peer}} {
		// ipv6Sysctls sets this too. But a write to the sysctl spins on rtnl_trylock while other interfaces change,
		// whereas this call sleeps. If it fails, the sysctl still sets the mode.
		_ = side.ns.Handle.LinkSetIP6AddrGenMode(side.l, netspace.AddrGenNone) // only an optimisation
	}
	return host, setPairGSO(node, pod, host, peer, s)
}

// side is one side of a pair.
type side struct {
	ns *netspace.Namespace
	l  netlink.Link
}

// repairPair sets MAC address, MTU and packet sizes of an existing pair.
func repairPair(node, pod *netspace.Namespace, host, peer netlink.Link, s datapath.InterfaceSpec) error {
	if !bytes.Equal(peer.Attrs().HardwareAddr, s.MAC[:]) {
		if err := pod.Handle.LinkSetHardwareAddr(peer, s.MAC[:]); err != nil {
			return fmt.Errorf("interface %s in %s: MAC: %w", s.ContainerName, s.NetnsPath, err)
		}
	}
	if err := setPairGSO(node, pod, host, peer, s); err != nil {
		return err
	}
	if s.MTU == 0 {
		return nil
	}
	mtu := linkMTU(s.MTU, host, peer)
	for _, side := range []side{{node, host}, {pod, peer}} {
		if side.l.Attrs().MTU != mtu {
			if err := side.ns.Handle.LinkSetMTU(side.l, mtu); err != nil {
				return fmt.Errorf("interface %s in %s: MTU %d: %w", side.l.Attrs().Name, side.ns.Path, mtu, err)
			}
		}
	}
	return nil
}

// hostSysctls returns the settings of the host side. The host must not answer ARP for others, and must not learn
// routes there. Any rp_filter works, since the host's route to the container leads through this interface.
func hostSysctls(node *netspace.Namespace, s datapath.InterfaceSpec) []netspace.Sysctl {
	var out []netspace.Sysctl
	if s.IPv4.IsValid() {
		dir := "ipv4/conf/" + s.HostName + "/"
		out = append(out, netspace.Want(dir+"forwarding", "1"), netspace.Want(dir+"proxy_arp", "0"),
			netspace.Want(dir+"accept_redirects", "0"), netspace.Want(dir+"send_redirects", "0"))
	}
	return append(out, node.IPv6Sysctls(s.HostName, s.IPv6.IsValid(), true)...)
}

// hostRoutes adds the routes and neighbour entries from the host to the container. The
// gateway address is their source, and the host need not ask for the container's MAC
// address.
func hostRoutes(ctx context.Context, node *netspace.Namespace, host netlink.Link, s datapath.InterfaceSpec) error {
	ifindex := host.Attrs().Index
	// An earlier container with this address may still have its interface. All host sides have the same MAC address.
	routes := netspace.RouteWriter{Node: node, IsOwn: func(r netlink.Route) bool {
		l, err := node.Handle.LinkByIndex(r.LinkIndex)
		if r.LinkIndex != 0 && errors.As(err, &netlink.LinkNotFoundError{}) {
			return true // the route has gone with its interface
		}
		return r.LinkIndex == ifindex || (err == nil && bytes.Equal(l.Attrs().HardwareAddr, host.Attrs().HardwareAddr))
	}}
	for _, f := range familiesOf(s) {
		route := &netlink.Route{LinkIndex: ifindex, Dst: netspace.HostNet(f.addr), Src: f.gateway.AsSlice(), Scope: netlink.SCOPE_LINK}
		if _, err := routes.Put(ctx, route); errors.Is(err, netspace.ErrForeignRoute) {
			return fmt.Errorf("route to %s: %w", f.addr, err)
		} else if err != nil {
			return fmt.Errorf("route to %s from %s: %w; does the node have the gateway's address?", f.addr, f.gateway, err)
		}
		neigh := &netlink.Neigh{LinkIndex: ifindex, Family: f.netlink, State: netlink.NUD_PERMANENT, IP: f.addr.AsSlice(), HardwareAddr: s.MAC[:]}
		if err := node.Handle.NeighSet(neigh); err != nil {
			return fmt.Errorf("neighbour %s: %w", f.addr, err)
		}
	}
	return nil
}

// removeOldRoutes removes routes and neighbour entries for earlier addresses.
func removeOldRoutes(ctx context.Context, node *netspace.Namespace, host netlink.Link, s datapath.InterfaceSpec) error {
	wanted := func(ip net.IP) bool {
		a, ok := netip.AddrFromSlice(ip)
		return ok && (a.Unmap() == s.IPv4 || a == s.IPv6)
	}
	routes, err := node.Routes(ctx, netlink.FAMILY_ALL, &netlink.Route{LinkIndex: host.Attrs().Index}, netlink.RT_FILTER_OIF)
	if err != nil {
		return fmt.Errorf("routes: %w", err)
	}
	for _, r := range routes {
		isOwn := r.Protocol == unix.RTPROT_BOOT && r.Src != nil && netspace.PrefixOf(r.Dst).IsSingleIP() // as from hostRoutes
		if !isOwn || wanted(r.Dst.IP) {
			continue
		}
		if err := node.Handle.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove route to %s: %w", r.Dst, err)
		}
	}
	neighbours, err := node.Neighbours(ctx, host.Attrs().Index, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("neighbours: %w", err)
	}
	for _, n := range neighbours {
		if n.State != netlink.NUD_PERMANENT || wanted(n.IP) {
			continue
		}
		if err := node.Handle.NeighDel(&n); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("remove neighbour %s: %w", n.IP, err)
		}
	}
	return nil
}

// removeInterface removes the pair, and with it its routes and neighbour entries. It works even if
// the container's namespace no longer exists.
func removeInterface(node *kernel.Node, hostName string) error {
	host, err := node.Link(hostName)
	if err != nil || host == nil {
		return err
	}
	if !node.Owner.IsHostSide(host) {
		return fmt.Errorf("interface %s: %w; it stays", hostName, ErrForeignInterface)
	}
	return node.RemoveLink(host)
}
