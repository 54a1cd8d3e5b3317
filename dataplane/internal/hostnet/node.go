// Package hostnet sets up the host's own network for containers: gateways, routes, forwarding and congestion control.
package hostnet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/internal/x/iproute"
)

// Config holds the settings of a Host.
type Config struct {
	// BBR makes BBR the congestion control of the node. With BBRHostOnly, new containers get CUBIC.
	BBR, BBRHostOnly bool
}

// Host makes the node a router for its containers. It records what it changes, so that Leftovers can undo that.
type Host struct {
	node   *kernel.Node
	config Config

	unsavedRecord    atomic.Pointer[[]byte]           // the content of the record while the disk has no room for it
	beforeForwarding atomic.Pointer[beforeForwarding] // nil: the host forwards IPv6 by itself, or not at all

	transitMu sync.Mutex
	transit   transitRecord // zero before the first call of Transit
}

// New returns the host of a node. It changes nothing yet.
func New(node *kernel.Node, c Config) *Host { return &Host{node: node, config: c} }

// Setup makes the host match s. It can be repeated.
func (host *Host) Setup(ctx context.Context, s Spec) error {
	return errors.Join(host.removeOldRanges(s), host.restoreNode(ctx, s), host.setCongestionControl())
}

func (host *Host) restoreNode(ctx context.Context, s Spec) error {
	settings, err := nodeSysctls(ctx, host.node.Namespace, s)
	if err == nil {
		err = host.claimForwarding(s)
	}
	if err == nil {
		err = host.keepAdvertisements(s)
	}
	if err == nil {
		err = host.recordHostChanges(s, settings)
	}
	if err != nil {
		return err
	}
	return setupNode(ctx, host.node.Namespace, s, settings)
}

// Spec describes what the node itself needs. If an address is zero, the family is not
// used.
type Spec struct {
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
	// Trial are the limits that do not hold yet.
	Trial netfilter.Limits
}

// Gateways returns the valid gateways of s.
func Gateways(s Spec) []netip.Addr {
	var out []netip.Addr
	for _, g := range []netip.Addr{s.Gateway4, s.Gateway6} {
		if g.IsValid() {
			out = append(out, g)
		}
	}
	return out
}

func setupNode(ctx context.Context, node *netspace.Namespace, s Spec, settings []netspace.Sysctl) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if (s.Gateway4.IsValid() && !s.Gateway4.Is4()) || (s.Gateway6.IsValid() && !s.Gateway6.Is6()) {
		return fmt.Errorf("node: gateways %s and %s: must be IPv4 and IPv6, in this order", s.Gateway4, s.Gateway6)
	}
	lo, err := node.Link("lo")
	if err == nil && lo == nil {
		err = datapath.ErrNoInterface
	}
	if err != nil {
		return fmt.Errorf("node: loopback: %w", err)
	}
	if err := node.Handle.LinkSetUp(lo); err != nil {
		return fmt.Errorf("node: loopback up: %w", err)
	}
	var noIPv6 error // IPv4 must go on
	for _, g := range Gateways(s) {
		if err := node.AddAddress(lo, netspace.HostAddr(g)); g.Is6() && errors.Is(err, unix.EACCES) {
			noIPv6 = fmt.Errorf("node: gateway %s on loopback: %w: IPv6 is switched off; run `sysctl net.ipv6.conf.all.disable_ipv6=0`, "+
				"or restart the agent without IPv6", g, err)
			s.Gateway6 = netip.Addr{}
		} else if err != nil {
			return fmt.Errorf("node: gateway %s on loopback: %w", g, err)
		}
	}
	routes := netspace.RouteWriter{Node: node, IsOwn: iproute.IsUnreachable}
	for _, r := range s.Ranges {
		if r.Addr().Is6() && noIPv6 != nil {
			continue
		}
		if _, err := routes.Put(ctx, unreachable(r)); err != nil {
			return fmt.Errorf("node: range %s: %w", r, err)
		}
	}
	if s.DNSProxy {
		if err := setupProxy(ctx, node, lo, s); err != nil {
			return err
		}
	}
	return errors.Join(noIPv6, node.SetSysctls(settings))
}

// removeOldRanges removes what an earlier agent added to the host for ranges that the node no longer
// has. While the host has an address of such a range, a cluster that uses the range cannot
// be connected. Containers with old addresses keep them.
func (host *Host) removeOldRanges(s Spec) error {
	if host.node.HostRecord == "" {
		return nil
	}
	record, err := host.loadRecord()
	if err != nil {
		return err
	}
	for _, g := range record.Gateways {
		if slices.Contains(Gateways(s), g) {
			continue
		}
		for _, name := range []string{"lo", datapath.OverlayDevice} {
			l, err := host.node.Link(name)
			if err == nil && l != nil {
				err = host.node.Handle.AddrDel(l, &netlink.Addr{IPNet: netspace.HostNet(g)})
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
		route := unreachable(r)
		route.Protocol = unix.RTPROT_UNSPEC // any
		if err := host.node.Handle.RouteDel(route); err != nil && !errors.Is(err, unix.ESRCH) && !lacksIPv6(err) {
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
		Dst:  netspace.IPNet(r),
		Type: unix.RTN_UNREACHABLE, Priority: iproute.UnreachableMetric, Protocol: iproute.Protocol,
	}
}

// nodeSysctls returns the settings that make the node a router and let it receive packets
// for the DNS proxy.
func nodeSysctls(ctx context.Context, node *netspace.Namespace, s Spec) (settings []netspace.Sysctl, err error) {
	settings, err = looseLoopback(node, s)
	if err != nil {
		return nil, err
	}
	halfClosed, err := halfClosedLifetime(node)
	if err != nil {
		return nil, err
	}
	settings = append(settings, halfClosed...)
	if s.DNSProxy {
		settings = append(settings, proxySysctls...)
	}
	if s.Gateway4.IsValid() {
		settings = append(settings, netspace.Want("ipv4/ip_forward", "1"))
	}
	if s.Gateway6.IsValid() {
		settings = append(settings, netspace.Want(forwarding6, "1"))
	}
	uplinks, err := uplinkForwarding(ctx, node, s)
	return append(settings, uplinks...), err
}
