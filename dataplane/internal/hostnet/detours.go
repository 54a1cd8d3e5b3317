package hostnet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/internal/x/netdump"
)

// detourPriority is that of the rules for detours. They only must come before the main table.
const detourPriority = 32700

// RouteDetours gives the sockets a route whose peer was a container of this node. That address is unreachable now, and
// Linux needs a route before netfilter can change the destination.
func RouteDetours(ctx context.Context, node *netspace.Namespace, s Spec, detours []netfilter.Detour) error {
	lo, err := node.Link("lo")
	if err != nil || lo == nil {
		return err
	}
	var errs []error
	for _, family := range proxyFamilies(s) {
		unused, err := detourRules(ctx, node, family)
		if err != nil {
			return err
		}
		for _, d := range detours {
			peer := d.Peer.Addr()
			isOwn := slices.ContainsFunc(s.Ranges, func(r netip.Prefix) bool { return r.Contains(peer) })
			isRoutedAgain := d.Backend.Addr() != peer
			if !isOwn || !isRoutedAgain || peer.Is4() != (family == netlink.FAMILY_V4) {
				continue
			}
			key := netip.AddrPortFrom(peer, d.Port)
			if unused[key] == nil {
				_, err := (&netspace.RouteWriter{Node: node}).Put(ctx, ProxyRoute(lo, family))
				errs = append(errs, err, addDetourRule(node, family, key))
			}
			delete(unused, key)
		}
		for _, r := range unused {
			errs = append(errs, node.Handle.RuleDel(r))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("routing rules for UDP sockets: %w", err)
	}
	return nil
}

// addDetourRule adds the rule for a key of detourRules.
func addDetourRule(node *netspace.Namespace, family int, key netip.AddrPort) error {
	r := netlink.NewRule()
	r.Family = family
	r.Priority = detourPriority
	r.Table = abi.ProxyTable
	r.IifName = "lo"
	r.Dst = netspace.HostNet(key.Addr())
	r.IPProto = unix.IPPROTO_UDP
	r.Sport = netlink.NewRulePortRange(key.Port(), key.Port())
	r.Protocol = unix.RTPROT_KERNEL // systemd-networkd deletes all other rules that it has not made
	if err := node.Handle.RuleAdd(r); !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}

// detourRules returns the rules of RouteDetours by the peer's address and the socket's port.
func detourRules(ctx context.Context, node *netspace.Namespace, family int) (map[netip.AddrPort]*netlink.Rule, error) {
	all, err := netdump.Whole(ctx, func() ([]netlink.Rule, error) { return node.Handle.RuleList(family) })
	if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) {
		return nil, fmt.Errorf("routing rules: %w", err)
	}
	own := map[netip.AddrPort]*netlink.Rule{}
	for _, r := range all {
		hasPlace := r.Priority == detourPriority && r.Table == abi.ProxyTable
		if hasPlace && r.Dst != nil && r.Sport != nil {
			own[netip.AddrPortFrom(netspace.AddrOf(r.Dst.IP), r.Sport.Start)] = &r
		}
	}
	return own, nil
}
