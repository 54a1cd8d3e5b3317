package uplink

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/x/netdump"
)

// Device is an interface to clients on other machines.
type Device struct {
	Name            string
	Index           int
	HasDefaultRoute bool
	Addrs           []netip.Addr // addresses of the host on it; first the node's own
}

// Find returns the interfaces to clients on other machines that entries select. nodeAddrs are the node's own addresses.
func Find(node *netspace.Namespace, entries []string, nodeAddrs []netip.Addr, containerPrefix string) (devices []Device, err error) {
	links, err := node.Links(context.Background())
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	byRoute := map[int]bool{}
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		routes, err := netdump.Whole(context.Background(), func() ([]netlink.Route, error) { return node.Handle.RouteList(nil, family) })
		if err != nil {
			return nil, fmt.Errorf("routes: %w", err)
		}
		for _, r := range routes {
			if r.Dst != nil && !r.Dst.IP.IsUnspecified() {
				continue
			}
			byRoute[r.LinkIndex] = true
			for _, hop := range r.MultiPath {
				byRoute[hop.LinkIndex] = true
			}
		}
	}
	addrs, err := node.Addrs(context.Background(), nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("addresses: %w", err)
	}
	own, others, addressed := map[int][]netip.Addr{}, map[int][]netip.Addr{}, map[int]bool{}
	slices.SortStableFunc(addrs, func(a, b netlink.Addr) int { return cmp.Compare(sourceRank(a), sourceRank(b)) })
	for _, a := range addrs {
		addr := netspace.AddrOf(a.IP)
		switch {
		case slices.Contains(nodeAddrs, addr):
			own[a.LinkIndex] = append(own[a.LinkIndex], addr)
		case addr.IsGlobalUnicast():
			others[a.LinkIndex] = append(others[a.LinkIndex], addr)
		}
		if (addr.Is4() && addr != kernel.PortAddress) || addr.IsGlobalUnicast() {
			addressed[a.LinkIndex] = true
		}
	}
	for _, l := range links {
		at := l.Attrs()
		if !kernel.LeadsOutside(l, containerPrefix) {
			continue
		}
		u := Device{Name: at.Name, Index: at.Index, HasDefaultRoute: byRoute[at.Index], Addrs: append(own[at.Index], others[at.Index]...)}
		if isDevice(entries, at, addressed[at.Index] || u.HasDefaultRoute) {
			devices = append(devices, u)
		}
	}
	return devices, nil
}

// isDevice reports whether the entries of the setting `devices` select an interface. routed says that it has an address
// or a default route. As in Cilium, an alternative name counts if no entry matches the name.
func isDevice(entries []string, link *netlink.LinkAttrs, routed bool) bool {
	isPort := link.MasterIndex != 0 && !routed // the host gets its packets from the bridge or bond
	for _, name := range append([]string{link.Name}, link.AltNames...) {
		for _, entry := range entries {
			entry, excludes := strings.CutPrefix(entry, "!")
			prefix, isPattern := strings.CutSuffix(entry, "+")
			matchesPattern := isPattern && strings.HasPrefix(name, prefix)
			patternApplies := excludes || !isPort
			if entry == name || (matchesPattern && patternApplies) {
				return !excludes
			}
		}
	}
	return routed && !slices.ContainsFunc(entries, func(entry string) bool { return !strings.HasPrefix(entry, "!") })
}
