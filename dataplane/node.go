package dataplane

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane/netfilter"
)

// NodeSpec describes what the node itself needs. If an address is zero, the family is not
// used.
type NodeSpec struct {
	// Gateway4 and Gateway6 are the node's own addresses for its containers. They are on
	// the loopback, because all host sides need them.
	Gateway4, Gateway6 netip.Addr
	// Ranges are the ranges of the endpoints' addresses. If no endpoint has an address of a
	// range, packets to it are rejected and do not leave the node.
	Ranges []netip.Prefix
	// DNSProxy lets the programs deliver packets to the DNS proxy.
	DNSProxy bool
	// HostPrefix is the prefix of the names of all host sides. With it, rules are added to
	// the host's firewall that let the packets of endpoints pass. Empty: the firewall is
	// not changed.
	HostPrefix string
	// LeaveHostFirewall adds rules only to varve's own table, not to the chains of other firewalls.
	LeaveHostFirewall bool
	// Masquerade applies to packets that leave the cluster.
	Masquerade []netfilter.Masquerade
	// ClusterPort is the TCP port at which agents accept connections from other nodes; 0: none.
	ClusterPort uint16
	Encrypted   netfilter.Encrypted
}

func (s NodeSpec) gateways() []netip.Addr {
	var out []netip.Addr
	for _, g := range []netip.Addr{s.Gateway4, s.Gateway6} {
		if g.IsValid() {
			out = append(out, g)
		}
	}
	return out
}

func setupNode(ctx context.Context, node *namespace, s NodeSpec, settings []sysctl) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if s.Gateway4.IsValid() && !s.Gateway4.Is4() || s.Gateway6.IsValid() && !s.Gateway6.Is6() {
		return fmt.Errorf("node: gateways %s and %s: must be IPv4 and IPv6, in this order", s.Gateway4, s.Gateway6)
	}
	lo, err := node.link("lo")
	if err == nil && lo == nil {
		err = ErrNoInterface
	}
	if err != nil {
		return fmt.Errorf("node: loopback: %w", err)
	}
	if err := node.handle.LinkSetUp(lo); err != nil {
		return fmt.Errorf("node: loopback up: %w", err)
	}
	var noIPv6 error // IPv4 must go on
	for _, g := range s.gateways() {
		a := &netlink.Addr{IPNet: hostPrefixNet(g)}
		if g.Is6() {
			a.Flags = unix.IFA_F_NODAD
		}
		if err := node.handle.AddrReplace(lo, a); g.Is6() && errors.Is(err, unix.EACCES) {
			noIPv6 = fmt.Errorf("node: gateway %s on loopback: %w: IPv6 is switched off; run `sysctl net.ipv6.conf.all.disable_ipv6=0`, "+
				"or restart the agent without IPv6", g, err)
			s.Gateway6 = netip.Addr{}
		} else if err != nil {
			return fmt.Errorf("node: gateway %s on loopback: %w", g, err)
		}
	}
	for _, r := range s.Ranges {
		if r.Addr().Is6() && noIPv6 != nil {
			continue
		}
		if err := node.handle.RouteReplace(unreachable(r)); err != nil {
			return fmt.Errorf("node: range %s: %w", r, err)
		}
	}
	if s.DNSProxy {
		if err := setupProxy(ctx, node, lo, s); err != nil {
			return err
		}
	}
	return errors.Join(noIPv6, node.setSysctls(settings))
}

// removeOldRanges removes what an earlier agent added to the host for ranges that the node no longer
// has. While the host has an address of such a range, a cluster that uses the range cannot
// be connected. Containers with old addresses keep them.
func (d *Dataplane) removeOldRanges(s NodeSpec) error {
	if d.config.HostRecord == "" {
		return nil
	}
	record, err := d.loadRecord()
	if err != nil {
		return err
	}
	for _, g := range record.Gateways {
		if slices.Contains(s.gateways(), g) {
			continue
		}
		for _, name := range []string{"lo", OverlayDevice} {
			l, err := d.node.link(name)
			if err == nil && l != nil {
				err = d.node.handle.AddrDel(l, &netlink.Addr{IPNet: hostPrefixNet(g)})
			}
			if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) && !lacksIPv6(err) {
				return fmt.Errorf("node: gateway %s of an earlier range on %s: %w", g, name, err)
			}
		}
	}
	for _, r := range record.Ranges {
		if slices.Contains(s.Ranges, r) {
			continue
		}
		if err := d.node.handle.RouteDel(unreachable(r)); err != nil && !errors.Is(err, unix.ESRCH) && !lacksIPv6(err) {
			return fmt.Errorf("node: earlier range %s: %w", r, err)
		}
	}
	return nil
}

// lacksIPv6 reports whether the kernel has refused a request because it, or the interface, has no IPv6.
func lacksIPv6(err error) bool {
	return errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENXIO)
}

// unreachable returns the route for the unused addresses of a range. Every other route for
// the same range is preferred.
func unreachable(r netip.Prefix) *netlink.Route {
	return &netlink.Route{
		Dst:  &net.IPNet{IP: r.Addr().AsSlice(), Mask: net.CIDRMask(r.Bits(), r.Addr().BitLen())},
		Type: unix.RTN_UNREACHABLE, Priority: math.MaxInt32, Protocol: unix.RTPROT_STATIC,
	}
}

// nodeSysctls returns the settings that make the node a router and let it receive packets
// for the DNS proxy.
func nodeSysctls(ctx context.Context, node *namespace, s NodeSpec) (settings []sysctl, err error) {
	if settings, err = looseLoopback(node, s); err != nil {
		return nil, err
	}
	if s.DNSProxy {
		settings = append(settings, proxySysctls...)
	}
	if s.Gateway4.IsValid() {
		settings = append(settings, sysctl{"ipv4/ip_forward", "1"})
	}
	if s.Gateway6.IsValid() {
		settings = append(settings, sysctl{forwarding6, "1"})
	}
	uplinks, err := uplinkForwarding(ctx, node, s)
	return append(settings, uplinks...), err
}

// hasSysctl reports whether the file exists in the namespace.
func (n *namespace) hasSysctl(file string) bool {
	return n.do(func() error {
		_, err := os.Stat(filepath.Join("/proc/sys/net", file))
		return err
	}) == nil
}
