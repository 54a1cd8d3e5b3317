package hostnet

import (
	"context"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/x/iproute"
)

// proxySysctls are settings with which the node accepts packets for the proxy that are
// addressed to a container. With an early socket lookup, the kernel would find the proxy's
// socket while the answer is still on its way to the container, and then refuse to forward
// the packet (net/ipv4/ip_forward.c). The answer of a server on the node itself comes back
// through the loopback, from an address of the node.
var proxySysctls = []netspace.Sysctl{netspace.Want("ipv4/ip_early_demux", "0"), netspace.Want("ipv4/conf/lo/accept_local", "1")}

// looseLoopback returns the setting that replaces a strict rp_filter on the loopback, if it has one. Packets of
// containers come to the proxy through the loopback.
func looseLoopback(node *netspace.Namespace, s Spec) (settings []netspace.Sysctl, err error) {
	if !s.DNSProxy || !s.Gateway4.IsValid() {
		return nil, nil
	}
	err = node.Do(func() error {
		if netspace.SourceFilter("lo") == "1" {
			settings = []netspace.Sysctl{netspace.LooseFilter("lo")}
		}
		return nil
	})
	return settings, err
}

// proxyFamilies returns the address families that the node uses.
func proxyFamilies(s Spec) (families []int) {
	if s.Gateway4.IsValid() {
		families = append(families, netlink.FAMILY_V4)
	}
	if s.Gateway6.IsValid() {
		families = append(families, netlink.FAMILY_V6)
	}
	return families
}

// proxyMetric tells the route to the proxy from Cilium's, which is in the same table.
const proxyMetric = 'v'

// ProxyRoute treats every address as one of the node.
func ProxyRoute(lo netlink.Link, family int) *netlink.Route {
	all := &net.IPNet{IP: net.IPv4zero.To4(), Mask: net.CIDRMask(0, 32)}
	if family == netlink.FAMILY_V6 {
		all = &net.IPNet{IP: net.IPv6zero, Mask: net.CIDRMask(0, 128)}
	}
	return &netlink.Route{
		LinkIndex: lo.Attrs().Index, Table: abi.ProxyTable, Type: unix.RTN_LOCAL, Scope: netlink.SCOPE_HOST,
		Dst: all, Protocol: iproute.Protocol, Priority: proxyMetric,
	}
}

// setupProxy makes the node deliver packets with the proxy's mark to the proxy.
func setupProxy(ctx context.Context, node *netspace.Namespace, lo netlink.Link, s Spec) error {
	routes := netspace.RouteWriter{Node: node}
	for _, family := range proxyFamilies(s) {
		if _, err := routes.Put(ctx, ProxyRoute(lo, family)); err != nil {
			return fmt.Errorf("node: route to the DNS proxy: %w", err)
		}
		if _, _, err := node.Rules(family).Ensure(ctx, ProxyRules(family)...); err != nil { // RepairProxyRules reports a bad place
			return fmt.Errorf("node: rule for the DNS proxy: %w", err)
		}
	}
	return nil
}

// proxyDrift finds routes and settings of setupProxy that are missing.
func proxyDrift(ctx context.Context, node *netspace.Namespace, lo netlink.Link, s Spec) (out []datapath.Drift, err error) {
	for _, family := range proxyFamilies(s) {
		routes, err := node.Routes(ctx, family, &netlink.Route{Table: abi.ProxyTable, Type: unix.RTN_LOCAL, LinkIndex: lo.Attrs().Index},
			netlink.RT_FILTER_TABLE|netlink.RT_FILTER_TYPE|netlink.RT_FILTER_OIF)
		if err != nil {
			return nil, fmt.Errorf("node: routes to the DNS proxy: %w", err)
		}
		if len(routes) == 0 {
			out = append(out, datapath.Drift{Kind: datapath.DriftRoute, Object: "route to the DNS proxy", What: "is gone"})
		}
	}
	loose, err := looseLoopback(node, s)
	if err != nil {
		return out, err
	}
	sysctls, err := node.SysctlDrift(append(loose, proxySysctls...))
	return append(out, sysctls...), err
}

// RepairProxyRules repairs the routing rules for the proxy, and returns what was wrong.
func (host *Host) RepairProxyRules(ctx context.Context, s Spec) (out []datapath.Drift, err error) {
	for _, family := range proxyFamilies(s) {
		rules, err := host.node.EnsureRules(ctx, family, "rule for the DNS proxy", ProxyRules(family)...)
		out = append(out, rules...)
		if err != nil {
			return out, err
		}
	}
	return out, nil
}

// MarkNotLooped is MARK_NOT_LOOPED of abi.h.
const MarkNotLooped = 0x8

// ProxyRules send packets with the proxy's mark to the table that contains ProxyRoute.
func ProxyRules(family int) []netspace.IPRule {
	lookup := netspace.IPRule{Step: netspace.Lookup, Mark: abi.MarkToProxy, Mask: abi.MarkMask, Table: abi.ProxyTable}
	return append(netspace.SkipSourceCheck(family, abi.MarkToProxy|MarkNotLooped, "lo"), lookup)
}
