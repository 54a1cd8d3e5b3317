package hostnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// Repair compares the host with s, repairs it, and returns what was wrong.
func (host *Host) Repair(ctx context.Context, s Spec) (out []datapath.Drift, err error) {
	if err := host.keepAdvertisements(s); err != nil {
		out = append(out, datapath.Drift{Kind: datapath.DriftSysctl, Object: "net.ipv6.conf.*.accept_ra", What: "is 1, want 2", Err: err})
	}
	host.retryRecord()
	congestion, err := host.congestionDrift()
	out = append(out, congestion...)
	if err != nil {
		return out, err
	}
	node, err := host.nodeDrift(ctx, s)
	if err != nil || len(node) == 0 {
		return out, err
	}
	err = host.restoreNode(ctx, s)
	for i := range node {
		node[i].Err = err
	}
	return append(out, node...), nil
}

func (host *Host) nodeDrift(ctx context.Context, s Spec) ([]datapath.Drift, error) {
	var out []datapath.Drift
	lo, err := host.node.Link("lo")
	if err != nil || lo == nil {
		return nil, errors.Join(err, errors.New("node: no loopback"))
	}
	if lo.Attrs().Flags&net.FlagUp == 0 {
		out = append(out, datapath.Drift{Kind: datapath.DriftInterface, Object: "interface lo", What: "is down"})
	}
	addrs, err := host.node.Addrs(ctx, lo, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("node: addresses: %w", err)
	}
	have := make(map[netip.Addr]bool)
	for _, a := range addrs {
		if ip, ok := netip.AddrFromSlice(a.IP); ok {
			have[ip.Unmap()] = true
		}
	}
	for _, g := range Gateways(s) {
		if !have[g] {
			out = append(out, datapath.Drift{Kind: datapath.DriftAddress, Object: "gateway " + g.String(), What: "is not on the loopback"})
		}
	}
	if len(s.Ranges) > 0 {
		routes, err := host.node.Routes(ctx, netlink.FAMILY_ALL, &netlink.Route{Type: unix.RTN_UNREACHABLE}, netlink.RT_FILTER_TYPE)
		if err != nil {
			return nil, fmt.Errorf("node: routes: %w", err)
		}
		for _, r := range s.Ranges {
			if !slices.ContainsFunc(routes, func(have netlink.Route) bool { return isRange(have, r) }) {
				out = append(out, datapath.Drift{
					Kind:   datapath.DriftRoute,
					Object: "range " + r.String(),
					What:   "has no route that makes free addresses unreachable",
				})
			}
		}
	}
	settings, err := uplinkForwarding(ctx, host.node.Namespace, s)
	if err != nil {
		return out, err
	}
	if s.Gateway4.IsValid() {
		settings = append(settings, netspace.Want("ipv4/ip_forward", "1"))
	}
	if s.Gateway6.IsValid() {
		settings = append(settings, netspace.Want("ipv6/conf/all/forwarding", "1"))
	}
	if s.DNSProxy {
		proxy, err := proxyDrift(ctx, host.node.Namespace, lo, s)
		out = append(out, proxy...)
		if err != nil {
			return out, err
		}
	}
	sysctls, err := host.node.SysctlDrift(settings)
	return append(out, sysctls...), err
}

func isRange(have netlink.Route, r netip.Prefix) bool {
	want := unreachable(r)
	return have.Dst != nil && have.Dst.String() == want.Dst.String() && have.Priority == want.Priority
}
