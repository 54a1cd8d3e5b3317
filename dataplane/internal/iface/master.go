package iface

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
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// setupNode adds what the node needs in addition to the containers' slaves, and returns
// what was missing. These are the programs that mark packets from outside, and the node's
// own slave with the gateway addresses, because containers cannot reach these addresses on
// any other interface.
func (x *ipvlanSlaves) setupNode(ctx context.Context, gateways []netip.Addr, ranges []netip.Prefix) (changed []datapath.Drift, err error) {
	master, err := x.master()
	if err != nil {
		return nil, err
	}
	object := "interface " + kernel.NodeSlave
	note := func(kind datapath.DriftKind, format string, args ...any) {
		changed = append(changed, datapath.Drift{Kind: kind, Object: object, What: fmt.Sprintf(format, args...)})
	}
	h := x.node.Handle
	l, err := x.node.Link(kernel.NodeSlave)
	if err != nil {
		return nil, err
	}
	if l != nil && (!x.node.Owner.MadeSlave(l) || l.Attrs().ParentIndex != master.Attrs().Index) {
		return nil, fmt.Errorf("%s: %w: it is not a slave of %s that this agent made; remove it", object, ErrForeignInterface, x.config.Master)
	}
	if err := x.config.Uplinks.AttachMaster(master.Attrs().Index, l == nil); err != nil {
		return nil, fmt.Errorf("interface %s: attach programs: %w", x.config.Master, err)
	}
	if l == nil {
		note(datapath.DriftInterface, "was missing")
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.ParentIndex, attrs.Group = kernel.NodeSlave, master.Attrs().Index, x.node.Owner.Group
		if err := h.LinkAdd(&netlink.IPVlan{LinkAttrs: attrs, Mode: netlink.IPVLAN_MODE_L3}); err != nil {
			if errors.Is(err, unix.EOPNOTSUPP) { // the kernel does not know this type of interface
				err = fmt.Errorf("%w; install the module ipvlan, or set datapath-mode to veth", err)
			}
			return changed, fmt.Errorf("%s: create IPVLAN slave of %s: %w", object, x.config.Master, err)
		}
		l, err = x.node.NewLink(kernel.NodeSlave)
		if err == nil {
			err = x.node.SetSysctls(x.node.IPv6Sysctls(kernel.NodeSlave, slices.ContainsFunc(gateways, netip.Addr.Is6), false))
		}
		if err != nil {
			return changed, fmt.Errorf("%s: %w", object, err)
		}
	}
	if l.Attrs().Flags&net.FlagUp == 0 {
		if len(changed) == 0 {
			note(datapath.DriftInterface, "was down")
		}
		if err := h.LinkSetUp(l); err != nil {
			return changed, fmt.Errorf("%s: up: %w", object, err)
		}
	}
	return changed, x.routeSlaves(ctx, l, gateways, ranges, note)
}

// routeSlaves adds the addresses of the node's slave, and the routes from the node to its
// containers.
func (x *ipvlanSlaves) routeSlaves(
	ctx context.Context, l netlink.Link, gateways []netip.Addr, ranges []netip.Prefix, note func(datapath.DriftKind, string, ...any),
) error {
	writer := netspace.RouteWriter{Node: x.node.Namespace}
	addrs, err := x.node.Addrs(ctx, l, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("interface %s: addresses: %w", kernel.NodeSlave, err)
	}
	routes, err := x.node.Routes(ctx, netlink.FAMILY_ALL,
		&netlink.Route{Table: abi.SlaveTable, LinkIndex: l.Attrs().Index}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_OIF)
	if err != nil {
		return fmt.Errorf("interface %s: routes: %w", kernel.NodeSlave, err)
	}
	for _, gateway := range gateways {
		if !slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return netspace.AddrOf(a.IP) == gateway }) {
			note(datapath.DriftAddress, "had lost the address %s", gateway)
			if err := x.node.AddAddress(l, netspace.HostAddr(gateway)); err != nil {
				return fmt.Errorf("interface %s: address %s: %w", kernel.NodeSlave, gateway, err)
			}
		}
		family := netlink.FAMILY_V4
		if gateway.Is6() {
			family = netlink.FAMILY_V6
		}
		lost, _, err := x.node.Rules(family).Ensure(ctx, NodeSlaveRule) // in a bad place, the rule still gets the usual one
		if err != nil {
			return fmt.Errorf("node: rule for containers: %w", err)
		}
		if lost {
			note(datapath.DriftRoute, "had lost its routing rule")
		}
		for _, r := range ranges {
			if r.Addr().Is4() != gateway.Is4() ||
				slices.ContainsFunc(routes, func(have netlink.Route) bool { return have.Dst != nil && have.Dst.String() == r.Masked().String() }) {
				continue
			}
			note(datapath.DriftRoute, "had lost the route to %s", r)
			if _, err := writer.Put(ctx, slaveRoute(l, r, gateway)); err != nil {
				return fmt.Errorf("interface %s: route to %s: %w", kernel.NodeSlave, r, err)
			}
		}
	}
	return nil
}

func slaveRoute(l netlink.Link, r netip.Prefix, source netip.Addr) *netlink.Route {
	return &netlink.Route{
		LinkIndex: l.Attrs().Index, Table: abi.SlaveTable, Scope: netlink.SCOPE_LINK, Src: source.AsSlice(), Protocol: unix.RTPROT_STATIC,
		Dst: netspace.IPNet(r.Masked()),
	}
}

// RemoveNodeSlave undoes [ipvlanSlaves.setupNode]. The programs at the master are removed when nothing else
// needs them.
func (set *Set) RemoveNodeSlave() error {
	l, err := set.node.Link(kernel.NodeSlave)
	if err != nil || l == nil || !set.node.Owner.MadeSlave(l) {
		return err
	}
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		if err := set.node.Rules(family).Remove(context.Background(), NodeSlaveRule); err != nil {
			return fmt.Errorf("node: rule for containers: %w", err)
		}
	}
	return set.node.RemoveLink(l)
}

func (x *ipvlanSlaves) claim(ctx context.Context) error {
	pairs, err := vethPairs{x.Set}.list(ctx)
	if err == nil && len(pairs) > 0 {
		err = fmt.Errorf("%w: containers have veth pairs (%s and so on); disconnect them before the agent starts with IPVLAN",
			ErrOtherMode, pairs[0])
	}
	return err
}

// NodeSlaveRule sends the node's own packets to its containers through its slave. It must not match other
// packets: on the way from one namespace to another, the kernel forgets who sent them.
var NodeSlaveRule = netspace.IPRule{Step: netspace.Last, From: "lo", Table: abi.SlaveTable}
