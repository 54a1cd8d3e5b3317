package hostnet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/netdump"
)

// PeerAddresses returns the addresses at the other end of each interface that leads into another network namespace,
// such as a container's veth pair. Each has the name of the host's end. It leaves out the interfaces whose name begins
// with ownPrefix. It needs neither the files nor the processes of these namespaces.
func PeerAddresses(ctx context.Context, ownPrefix string) (map[netip.Addr]string, error) {
	links, err := netdump.Whole(ctx, netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("the host's interfaces: %w", err)
	}
	socket, err := nl.GetNetlinkSocketAt(netns.None(), netns.None(), unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	defer socket.Close()
	// Without this option, the kernel ignores the namespace and the interface of a request.
	if err := unix.SetsockoptInt(socket.GetFd(), unix.SOL_NETLINK, unix.NETLINK_GET_STRICT_CHK, 1); err != nil {
		return nil, fmt.Errorf("netlink: strict checks: %w", err)
	}
	sockets := map[int]*nl.SocketHandle{unix.NETLINK_ROUTE: {Socket: socket}}
	found := map[netip.Addr]string{}
	for _, l := range links {
		link := l.Attrs()
		isPair := l.Type() == "veth" || l.Type() == "netkit"
		if !isPair || link.NetNsID < 0 || strings.HasPrefix(link.Name, ownPrefix) {
			continue
		}
		for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
			addrs, err := netdump.Whole(ctx, func() ([]netip.Addr, error) { return addressesOfPeer(sockets, link, family) })
			if err != nil {
				return nil, fmt.Errorf("the addresses behind %s: %w", link.Name, err)
			}
			for _, a := range addrs {
				found[a] = link.Name
			}
		}
	}
	return found, nil
}

func addressesOfPeer(sockets map[int]*nl.SocketHandle, link *netlink.LinkAttrs, family int) (addrs []netip.Addr, err error) {
	header := nl.NewIfAddrmsg(family)
	header.Index = uint32(link.ParentIndex)
	request := nl.NewNetlinkRequest(unix.RTM_GETADDR, unix.NLM_F_DUMP)
	request.Sockets = sockets
	request.AddData(header)
	request.AddData(nl.NewRtAttr(unix.IFA_TARGET_NETNSID, nl.Uint32Attr(uint32(link.NetNsID))))
	messages, err := request.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWADDR)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENODEV) { // the namespace or its interface has just gone
		return nil, nil
	}
	if errors.Is(err, unix.EACCES) { // this machine is an unprivileged container itself, and the link leads out of it
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, m := range messages {
		attributes, err := nl.ParseRouteAttrAsMap(m[unix.SizeofIfAddrmsg:])
		if err != nil {
			return nil, err
		}
		own, ok := attributes[unix.IFA_LOCAL]
		if !ok { // with IFA_LOCAL, this one would be the remote end of a point-to-point link
			own = attributes[unix.IFA_ADDRESS]
		}
		if a, _ := netip.AddrFromSlice(own.Value); a.IsGlobalUnicast() {
			addrs = append(addrs, a)
		}
	}
	return addrs, nil
}

// RoutedApart reports whether the host has a route for a that is more specific than the range around a.
func RoutedApart(a netip.Addr, around netip.Prefix) bool {
	routes, err := netlink.RouteGetWithOptions(a.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
	if err != nil || len(routes) == 0 {
		return errors.Is(err, unix.EINVAL) // a blackhole; the route of varve's own range gives EHOSTUNREACH
	}
	if routes[0].Dst == nil {
		return false
	}
	bits, _ := routes[0].Dst.Mask.Size()
	return bits > around.Bits()
}

// HasAddress reports whether the network namespace of a file has an address that others could reach.
func HasAddress(ctx context.Context, file string) (bool, error) {
	namespace, err := netns.GetFromPath(file)
	if err != nil {
		return false, err
	}
	defer namespace.Close()
	h, err := netlink.NewHandleAt(namespace, unix.NETLINK_ROUTE)
	if err != nil {
		return false, err
	}
	defer h.Close()
	addrs, err := netdump.Whole(ctx, func() ([]netlink.Addr, error) { return h.AddrList(nil, netlink.FAMILY_ALL) })
	for _, a := range addrs {
		if a.IP.IsGlobalUnicast() {
			return true, nil
		}
	}
	return false, err
}
