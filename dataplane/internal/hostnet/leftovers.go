package hostnet

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/internal/x/iproute"
	"github.com/varve-net/varve/internal/x/netdump"
)

// LeftRoutes finds the agent's routing rules and routes, which it recognises by their form,
// and the gateway addresses, which are in the record. others returns further rules of a family.
func LeftRoutes(
	ctx context.Context, node *netspace.Namespace, record Record, others func(family int) []netspace.IPRule,
) (found []kernel.Leftover, err error) {
	lo, err := node.Link("lo")
	if err != nil || lo == nil {
		return nil, err
	}
	for i, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		name := [...]string{"IPv4", "IPv6"}[i]
		table := node.Rules(family)
		rules, err := table.Find(ctx, slices.Concat(ProxyRules(family), others(family))...)
		if err != nil {
			return nil, err
		}
		for _, r := range slices.Backward(rules) { // a Skip rule shows whose the Lookup rule after it is
			found = append(found, kernel.Leftover{Kind: "rule", Name: name + " " + r.String(), What: "remove", Remove: func() error {
				return table.Remove(context.WithoutCancel(ctx), r)
			}})
		}
		detours, err := detourRules(ctx, node, family)
		if err != nil {
			return nil, err
		}
		for to, r := range detours {
			found = append(found, kernel.Leftover{Kind: "rule", Name: to.String(), What: "remove", Remove: func() error {
				return node.Handle.RuleDel(r)
			}})
		}
		routes, err := netdump.Whole(ctx, func() ([]netlink.Route, error) {
			return node.Handle.RouteListFiltered(family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
		})
		if err != nil {
			return nil, fmt.Errorf("routes: %w", err)
		}
		for _, r := range routes {
			toProxy := r.Type == unix.RTN_LOCAL && r.Table == abi.ProxyTable
			isOwn := r.Priority == proxyMetric || r.Protocol == unix.RTPROT_STATIC // Cilium's route to its proxy has neither
			if (toProxy && isOwn) || iproute.IsUnreachable(r) {
				found = append(found, kernel.Leftover{
					Kind:   "route",
					Name:   fmt.Sprintf("%s table %d", r.Dst, r.Table),
					What:   "remove",
					Remove: func() error { return node.Handle.RouteDel(&r) },
				})
			}
		}
	}
	addrs, err := node.Addrs(ctx, lo, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("addresses: %w", err)
	}
	for _, a := range addrs {
		address := netspace.PrefixOf(a.IPNet)
		if address.IsSingleIP() && slices.Contains(record.Gateways, address.Addr()) {
			found = append(found, kernel.Leftover{Kind: "address", Name: address.Addr().String() + " on lo", What: "remove", Remove: func() error {
				return node.Handle.AddrDel(lo, &a)
			}})
		}
	}
	return found, nil
}

// forwards are the settings that make the node a router.
var forwards = regexp.MustCompile(`/(ip_forward|forwarding|accept_ra)$`)

// LeftSysctls finds the settings that still have the value from the agent. Forwarding stays
// enabled if another program has added rules for forwarded packets, because it probably needs
// forwarding.
func LeftSysctls(node *netspace.Namespace, rules netfilter.Config, record Record) (found []kernel.Leftover, err error) {
	by4, by6, err := needForwarding(node, rules, record)
	if err != nil {
		return nil, err
	}
	changed, err := inheritedAcceptRA(node, rules.Interfaces, record)
	if err != nil {
		return nil, err
	}
	// Disable forwarding before the setting for router advertisements is restored.
	changed = append(changed, record.Sysctls...)
	if i := slices.IndexFunc(changed, func(s oldSysctl) bool { return s.File == forwarding6 }); i >= 0 {
		changed = slices.Concat(changed[:i], changed[i+1:], changed[i:i+1])
	}
	err = node.Do(func() error {
		for _, s := range slices.Backward(changed) {
			if netspace.ReadSysctl(s.File) != s.Set {
				continue // it no longer exists, or somebody else has changed it
			}
			l := kernel.Leftover{
				Kind: "sysctl",
				Name: "net." + strings.ReplaceAll(s.File, "/", "."),
				What: fmt.Sprintf("set from %s back to %s", s.Set, s.Was),
				Remove: func() error {
					old := []netspace.Sysctl{netspace.Want(s.File, s.Was)}
					for file, value := range s.Also {
						old = append(old, netspace.Want(file, value))
					}
					return node.SetIfPresent(old)
				},
			}
			others := by4
			if strings.HasPrefix(s.File, "ipv6/") {
				others = by6
			}
			if others != "" && forwards.MatchString(s.File) {
				l.What, l.Remove = fmt.Sprintf("stays %s: %s also has rules for forwarded packets", s.Set, others), nil
			}
			found = append(found, l)
		}
		return nil
	})
	return found, err
}
