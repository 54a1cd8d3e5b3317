package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/projections"
)

// DriftKind says what kind of object somebody else has changed.
type DriftKind = datapath.DriftKind

// Kinds of drift.
const (
	DriftRow       = datapath.DriftRow       // a row of a BPF map
	DriftConfig    = datapath.DriftConfig    // the settings that all programs read
	DriftLink      = datapath.DriftLink      // the link between a program and an interface
	DriftPin       = datapath.DriftPin       // a pin, or the folder of the pins
	DriftInterface = datapath.DriftInterface // missing, down, renamed, or with another MAC address
	DriftRoute     = datapath.DriftRoute     // a route from the host to an endpoint
	DriftNeighbour = datapath.DriftNeighbour // an endpoint's neighbour entry on the host
	DriftAddress   = datapath.DriftAddress   // a gateway address on the loopback
	DriftSysctl    = datapath.DriftSysctl
	DriftFirewall  = datapath.DriftFirewall // our own firewall rules, and those in other chains

	DriftEncryption = datapath.DriftEncryption // states and policies of IPsec
	DriftBGP        = datapath.DriftBGP        // the sessions and routes of the BGP speaker
)

// DriftKinds lists all kinds.
var DriftKinds = datapath.DriftKinds

// Drift describes one object in the kernel that was not as this agent had left it.
type Drift = datapath.Drift

// CheckRows compares a part of the maps with what Sync wrote. Each call compares small maps (some thousand rows)
// completely. Five calls compare every row of all but the largest maps. If it finds differences, it repairs only what
// is urgent. Then the caller must call Sync, which reads the maps again and repairs the rest. Only one call may run at
// a time. t is used to name the rows, and may be nil.
func (d *Dataplane) CheckRows(ctx context.Context, t *projections.Tables) ([]Difference, error) {
	ds, err := d.rows.pass(ctx, t)
	if err != nil {
		err = fmt.Errorf("compare maps: %w", err)
	}
	return ds, err
}

// CheckShared checks and repairs everything that belongs to no endpoint: the pins,
// the settings of the programs, the gateway addresses and forwarding.
func (d *Dataplane) CheckShared(ctx context.Context, s NodeSpec) ([]Drift, error) {
	d.pins.Lock()
	out, unpinned := d.pinDrift()
	uplinks, err := d.uplinkDrift()
	d.pins.Unlock()
	if unpinned != nil {
		out = append(out, Drift{Kind: DriftPin, Object: d.config.PinDir, What: "may lack pins", Err: unpinned})
	}
	if out = append(out, uplinks...); err != nil {
		return out, err
	}
	missing, err := d.mode.setupNode(ctx, s)
	if out = append(out, missing...); err != nil {
		return out, err
	}
	switch have, err := d.objs.GetConfig(); {
	case err != nil:
		return out, err
	case have != d.settings:
		x := Drift{Kind: DriftConfig, Object: "config", What: fmt.Sprintf("has %+v, want %+v", have, d.settings)}
		if x.Err = d.objs.SetConfig(d.settings); x.Err == nil {
			d.objs.BumpAllGenerations()
		}
		out = append(out, x)
	}
	if err := d.followIPVS(); err != nil {
		return out, err
	}
	if s.DNSProxy {
		if err := d.refreshDevices(ctx); err != nil {
			return out, err
		}
		for _, family := range proxyFamilies(s) {
			rules, err := d.node.ensureRules(ctx, family, "rule for the DNS proxy", proxyRules(family)...)
			if out = append(out, rules...); err != nil {
				return out, err
			}
		}
	}
	if s.HostPrefix != "" {
		changed, err := d.ensureRules(s)
		for _, c := range changed {
			out = append(out, Drift{Kind: DriftFirewall, Object: c, What: "had lost rules that containers need"})
		}
		if err != nil {
			out = append(out, Drift{Kind: DriftFirewall, Object: "rules", What: "are not all in place", Err: err})
		}
	}
	if err := d.keepAdvertisements(s); err != nil {
		out = append(out, Drift{Kind: DriftSysctl, Object: "net.ipv6.conf.*.accept_ra", What: "is 1, want 2", Err: err})
	}
	d.retryRecord()
	congestion, err := d.congestionDrift()
	if out = append(out, congestion...); err != nil {
		return out, err
	}
	node, err := d.nodeDrift(ctx, s)
	if err != nil || len(node) == 0 {
		return out, err
	}
	err = d.restoreNode(ctx, s)
	for i := range node {
		node[i].Err = err
	}
	return append(out, node...), nil
}

func (d *Dataplane) nodeDrift(ctx context.Context, s NodeSpec) ([]Drift, error) {
	var out []Drift
	lo, err := d.node.link("lo")
	if err != nil || lo == nil {
		return nil, errors.Join(err, errors.New("node: no loopback"))
	}
	if lo.Attrs().Flags&net.FlagUp == 0 {
		out = append(out, Drift{Kind: DriftInterface, Object: "interface lo", What: "is down"})
	}
	addrs, err := dump(ctx, func() ([]netlink.Addr, error) { return d.node.handle.AddrList(lo, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("node: addresses: %w", err)
	}
	have := make(map[netip.Addr]bool)
	for _, a := range addrs {
		if ip, ok := netip.AddrFromSlice(a.IP); ok {
			have[ip.Unmap()] = true
		}
	}
	for _, g := range s.gateways() {
		if !have[g] {
			out = append(out, Drift{Kind: DriftAddress, Object: "gateway " + g.String(), What: "is not on the loopback"})
		}
	}
	if len(s.Ranges) > 0 {
		routes, err := d.node.routes(ctx, netlink.FAMILY_ALL, &netlink.Route{Type: unix.RTN_UNREACHABLE}, netlink.RT_FILTER_TYPE)
		if err != nil {
			return nil, fmt.Errorf("node: routes: %w", err)
		}
		for _, r := range s.Ranges {
			if !slices.ContainsFunc(routes, func(have netlink.Route) bool { return isRange(have, r) }) {
				out = append(out, Drift{Kind: DriftRoute, Object: "range " + r.String(), What: "has no route that makes free addresses unreachable"})
			}
		}
	}
	settings, err := uplinkForwarding(ctx, d.node, s)
	if err != nil {
		return out, err
	}
	if s.Gateway4.IsValid() {
		settings = append(settings, sysctl{"ipv4/ip_forward", "1"})
	}
	if s.Gateway6.IsValid() {
		settings = append(settings, sysctl{"ipv6/conf/all/forwarding", "1"})
	}
	if s.DNSProxy {
		proxy, err := proxyDrift(ctx, d.node, lo, s)
		if out = append(out, proxy...); err != nil {
			return out, err
		}
	}
	sysctls, err := d.node.sysctlDrift(settings)
	return append(out, sysctls...), err
}

func isRange(have netlink.Route, r netip.Prefix) bool {
	want := unreachable(r)
	return have.Dst != nil && have.Dst.String() == want.Dst.String() && have.Priority == want.Priority
}

// sysctlDrift compares settings with their values. It reads them all on one thread.
func (n *namespace) sysctlDrift(settings []sysctl) (out []Drift, err error) {
	if len(settings) == 0 {
		return nil, nil
	}
	err = n.do(func() error {
		for _, s := range settings {
			now, err := os.ReadFile(filepath.Join("/proc/sys/net", s.file))
			if value := strings.TrimSpace(string(now)); err == nil && value != s.value {
				out = append(out, Drift{
					Kind: DriftSysctl, Object: "net." + strings.ReplaceAll(s.file, "/", "."), What: fmt.Sprintf("is %s, want %s", value, s.value),
				})
			}
		}
		return nil
	})
	return out, err
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}
