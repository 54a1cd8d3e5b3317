package netspace

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/x/netdump"
)

// Internet has addresses of each family that no host has. They are only looked up in the routes. There are several,
// because a site may use or block one of these ranges.
var Internet = [][]net.IP{
	{net.IPv4(203, 0, 113, 1), net.IPv4(198, 51, 100, 1), net.IPv4(192, 88, 99, 1)},
	{net.ParseIP("2000::1"), net.ParseIP("2001:db8:ffff:ffff::1")},
}

// Link finds an interface by its name. If there is none, it returns nil without an error.
func (n *Namespace) Link(name string) (netlink.Link, error) {
	l, err := n.Handle.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("interface %s in %s: %w", name, n.Path, err)
	}
	return l, nil
}

// NewLink is Link for an interface that the caller has just created. The error is ErrNoInterface if it is gone.
func (n *Namespace) NewLink(name string) (netlink.Link, error) {
	l, err := n.Link(name)
	if err == nil && l == nil {
		err = fmt.Errorf("interface %s: %w: something removed it right after its creation", name, datapath.ErrNoInterface)
	}
	return l, err
}

// RemoveLink removes an interface. If it is gone already, that is no error.
func (n *Namespace) RemoveLink(l netlink.Link) error {
	if err := n.Handle.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("interface %s: remove: %w", l.Attrs().Name, err)
	}
	return nil
}

// Links returns all interfaces.
func (n *Namespace) Links(ctx context.Context) ([]netlink.Link, error) {
	return netdump.Whole(ctx, n.Handle.LinkList)
}

// LinksByIndex returns the interfaces of a namespace by their numbers.
func (n *Namespace) LinksByIndex(ctx context.Context) (map[int]netlink.Link, error) {
	links, err := n.Links(ctx)
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	byIndex := make(map[int]netlink.Link, len(links))
	for _, l := range links {
		byIndex[l.Attrs().Index] = l
	}
	return byIndex, nil
}

// Addrs returns the addresses of an interface; nil: those of all.
func (n *Namespace) Addrs(ctx context.Context, l netlink.Link, family int) ([]netlink.Addr, error) {
	return netdump.Whole(ctx, func() ([]netlink.Addr, error) { return n.Handle.AddrList(l, family) })
}

// Neighbours returns the neighbour entries of an interface; 0: those of all.
func (n *Namespace) Neighbours(ctx context.Context, ifindex, family int) ([]netlink.Neigh, error) {
	return netdump.Whole(ctx, func() ([]netlink.Neigh, error) { return n.Handle.NeighList(ifindex, family) })
}

// Routes returns the routes that match filter in the fields of mask. The kernel filters
// them, because a node in a large cluster has thousands of routes to other nodes.
func (n *Namespace) Routes(ctx context.Context, family int, filter *netlink.Route, mask uint64) (all []netlink.Route, err error) {
	n.filtering.Lock()
	defer n.filtering.Unlock()
	if n.strict == nil {
		h, err := netlink.NewHandleAt(netns.NsHandle(n.File.Fd()), unix.NETLINK_ROUTE)
		if err != nil {
			return nil, fmt.Errorf("network namespace %s: netlink: %w", n.Path, err)
		}
		if err := h.SetStrictCheck(true); err != nil {
			h.Close()
			return nil, fmt.Errorf("network namespace %s: netlink: filters: %w", n.Path, err)
		}
		n.strict = h
	}
	for _, f := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		if family != netlink.FAMILY_ALL && family != f {
			continue
		}
		some, err := netdump.Whole(ctx, func() ([]netlink.Route, error) { return n.strict.RouteListFiltered(f, filter, mask) })
		if err != nil && !errors.Is(err, unix.ENOENT) { // ENOENT: the table never had a route
			n.strict.Close() // a part of the answer may still wait in the socket
			n.strict = nil
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// Rules returns the routing rules of a family.
func (n *Namespace) Rules(family int) IPRuleTable {
	return IPRuleTable{Handle: n.Handle, Family: family}
}

// EnsureRules repairs routing rules, and returns what was wrong with them.
func (n *Namespace) EnsureRules(ctx context.Context, family int, object string, rules ...IPRule) (found []datapath.Drift, err error) {
	changed, blocked, err := n.Rules(family).Ensure(ctx, rules...)
	if changed {
		found = append(found, datapath.Drift{Kind: datapath.DriftRoute, Object: object, What: "was missing, or behind a rule of another program"})
	}
	if blocked != nil {
		found = append(found, datapath.Drift{
			Kind:   datapath.DriftRoute,
			Object: object,
			What:   "is behind a rule of another program",
			Err:    blocked,
		})
	}
	return found, err
}

// AddrOf converts an address of package netlink.
func AddrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// PrefixOf converts a prefix of package netlink.
func PrefixOf(n *net.IPNet) netip.Prefix {
	ones, _ := n.Mask.Size()
	return netip.PrefixFrom(AddrOf(n.IP), ones)
}

// IPNet converts a prefix for package netlink.
func IPNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// HostNet returns the prefix that contains only a.
func HostNet(a netip.Addr) *net.IPNet { return IPNet(netip.PrefixFrom(a, a.BitLen())) }

// HostAddr returns a as the address of an interface. It is usable at once, without duplicate address detection.
func HostAddr(a netip.Addr) *netlink.Addr {
	if a.Is6() {
		return &netlink.Addr{IPNet: HostNet(a), Flags: unix.IFA_F_NODAD}
	}
	return &netlink.Addr{IPNet: HostNet(a)}
}
