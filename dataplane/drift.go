package dataplane

import (
	"bytes"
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

	"github.com/varve-net/varve/projections"
)

// DriftKind says what kind of object somebody else has changed.
type DriftKind string

// Kinds of drift.
const (
	DriftRow       DriftKind = "row"       // a row of a BPF map
	DriftConfig    DriftKind = "config"    // the settings that all programs read
	DriftLink      DriftKind = "link"      // the link between a program and an interface
	DriftPin       DriftKind = "pin"       // the pin of a map
	DriftInterface DriftKind = "interface" // missing, down, renamed, or with another MAC address
	DriftRoute     DriftKind = "route"     // a route from the host to an endpoint
	DriftNeighbour DriftKind = "neighbour" // an endpoint's neighbour entry on the host
	DriftAddress   DriftKind = "address"   // a gateway address on the loopback
	DriftSysctl    DriftKind = "sysctl"
	DriftFirewall  DriftKind = "firewall" // our own firewall rules, and those in other chains

	DriftEncryption DriftKind = "encryption" // states and policies of IPsec
)

// DriftKinds lists all kinds.
var DriftKinds = []DriftKind{
	DriftRow, DriftConfig, DriftLink, DriftPin, DriftInterface, DriftRoute, DriftNeighbour, DriftAddress, DriftSysctl, DriftFirewall, DriftEncryption,
}

// Drift describes one object in the kernel that was not as this agent had left it.
type Drift struct {
	Kind   DriftKind
	Object string // "policy", "interface vv0a1b tcx ingress"
	What   string // for people
	// Err says why the object could not be repaired; nil: it is repaired.
	Err error
}

// String returns the drift in one line.
func (d Drift) String() string {
	s := string(d.Kind) + " " + strings.TrimPrefix(d.Object, string(d.Kind)+" ") + ": " + d.What
	if d.Err != nil {
		s += ": not repaired: " + d.Err.Error()
	}
	return s
}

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

// CheckShared checks and repairs everything that belongs to no endpoint: the pins of the
// maps, the settings of the programs, the gateway addresses and forwarding.
func (d *Dataplane) CheckShared(ctx context.Context, s NodeSpec) ([]Drift, error) {
	var out []Drift
	d.pins.Lock()
	for _, f := range d.guard.RepairMapPins() {
		out = append(out, Drift{Kind: DriftPin, Object: f.Object, What: f.What, Err: f.Err})
	}
	uplinks, err := d.uplinkDrift()
	d.pins.Unlock()
	if out = append(out, uplinks...); err != nil {
		return out, err
	}
	if d.config.Master != "" {
		missing, err := d.setupIPVLAN(ctx, s)
		if out = append(out, missing...); err != nil {
			return out, err
		}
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
	var settings []sysctl
	if s.Gateway4.IsValid() {
		settings = append(append(settings, sysctl{"ipv4/ip_forward", "1"}), uplinkForwarding(d.node)...)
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

// Bound is an interface as it should be, with the interface number of its host side.
type Bound struct {
	InterfaceSpec
	Ifindex int
}

// SuspectInterfaces returns the HostName of the interfaces whose host side is not as it
// should be. It changes nothing. Somebody may be creating or removing one of them, so the
// caller must check that before RepairInterface. It checks sysctls only on a fifth of the
// interfaces at each call. Only one call may run at a time.
func (d *Dataplane) SuspectInterfaces(ctx context.Context, all []Bound) ([]string, error) {
	if d.config.Master != "" {
		return d.suspectSlaves(ctx, all)
	}
	s, err := takeSnapshot(ctx, d.node)
	if err != nil {
		return nil, err
	}
	var suspects []string
	d.driftPass++
	err = d.node.do(func() error {
		d.pins.Lock()
		defer d.pins.Unlock()
		for i, b := range all {
			bad := len(s.drift(d.config.GatewayMAC, b)) > 0
			if !bad {
				sound, err := d.guard.IsIntact(b.Ifindex)
				bad = err != nil || !sound
			}
			if !bad && (i+d.driftPass)%sweepPasses == 0 {
				for _, c := range hostSysctls(d.node, b.InterfaceSpec) {
					now, err := os.ReadFile(filepath.Join("/proc/sys/net", c.file))
					bad = bad || err == nil && strings.TrimSpace(string(now)) != c.value
				}
			}
			if bad {
				suspects = append(suspects, b.HostName)
			}
		}
		return d.guard.CloseStaleLinks()
	})
	return suspects, err
}

// RepairInterface repairs the host side of an interface, beginning with the programs, and
// returns what was wrong. For a missing interface, it returns only one Drift, with
// ErrNoInterface. Then the caller must find out whether it can be created again.
func (d *Dataplane) RepairInterface(ctx context.Context, b Bound) ([]Drift, error) {
	if d.config.Master != "" {
		return d.slaveDrift(ctx, b, true)
	}
	s, err := takeSnapshot(ctx, d.node)
	if err != nil {
		return nil, err
	}
	host := s.byIndex[b.Ifindex]
	if host == nil {
		return []Drift{{Kind: DriftInterface, Object: "interface " + b.HostName, What: "is gone", Err: ErrNoInterface}}, nil
	}
	var out []Drift
	err = d.node.do(func() error {
		d.pins.Lock()
		defer d.pins.Unlock()
		found, err := d.guard.RepairInterface(b.Ifindex)
		for _, f := range found {
			out = append(out, Drift{Kind: DriftLink, Object: "interface " + b.HostName + " " + f.Object, What: f.What, Err: f.Err})
		}
		return err
	})
	if err != nil {
		return out, err
	}
	wrong := s.drift(d.config.GatewayMAC, b)
	sysctls, err := d.node.sysctlDrift(hostSysctls(d.node, b.InterfaceSpec))
	if err != nil {
		return out, err
	}
	if wrong = append(wrong, sysctls...); len(wrong) == 0 {
		return out, nil
	}
	err = d.restoreInterface(ctx, host, b.InterfaceSpec)
	for i := range wrong {
		wrong[i].Err = err
	}
	return append(out, wrong...), nil
}

func (d *Dataplane) restoreInterface(ctx context.Context, host netlink.Link, s InterfaceSpec) error {
	h := d.node.handle
	if host.Attrs().Name != s.HostName {
		if err := h.LinkSetName(host, s.HostName); err != nil {
			return fmt.Errorf("rename: %w", err)
		}
	}
	if !bytes.Equal(host.Attrs().HardwareAddr, d.config.GatewayMAC[:]) {
		if err := h.LinkSetHardwareAddr(host, d.config.GatewayMAC[:]); err != nil {
			return fmt.Errorf("MAC: %w", err)
		}
	}
	if err := d.node.setSysctls(hostSysctls(d.node, s)); err != nil {
		return err
	}
	if host.Attrs().Flags&net.FlagUp == 0 {
		if err := h.LinkSetUp(host); err != nil {
			return fmt.Errorf("up: %w", err)
		}
	}
	return errors.Join(removeOldRoutes(ctx, d.node, host, s), hostRoutes(d.node, host, s))
}

// snapshot contains the host's interfaces, and its routes and neighbour entries for
// endpoints.
type snapshot struct {
	byIndex    map[int]netlink.Link
	routes     map[hop]netip.Addr // value: the source address
	neighbours map[hop]string     // value: the MAC address
}

// hop is an address with the interface through which it is reached.
type hop struct {
	ifindex int
	addr    netip.Addr
}

func takeSnapshot(ctx context.Context, n *namespace) (*snapshot, error) {
	s := &snapshot{byIndex: make(map[int]netlink.Link), routes: make(map[hop]netip.Addr), neighbours: make(map[hop]string)}
	links, err := dump(ctx, n.handle.LinkList)
	if err != nil {
		return nil, fmt.Errorf("interfaces: %w", err)
	}
	for _, l := range links {
		s.byIndex[l.Attrs().Index] = l
	}
	routes, err := n.routes(ctx, netlink.FAMILY_ALL, &netlink.Route{Protocol: unix.RTPROT_BOOT}, netlink.RT_FILTER_PROTOCOL)
	if err != nil {
		return nil, fmt.Errorf("routes: %w", err)
	}
	for _, r := range routes {
		if r.Dst == nil || r.Type != unix.RTN_UNICAST {
			continue
		}
		if ones, bits := r.Dst.Mask.Size(); ones == bits {
			src, _ := netip.AddrFromSlice(r.Src)
			s.routes[hop{r.LinkIndex, addrOf(r.Dst.IP)}] = src.Unmap()
		}
	}
	neighbours, err := dump(ctx, func() ([]netlink.Neigh, error) { return n.handle.NeighList(0, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("neighbours: %w", err)
	}
	for _, e := range neighbours {
		if e.State == netlink.NUD_PERMANENT {
			s.neighbours[hop{e.LinkIndex, addrOf(e.IP)}] = string(e.HardwareAddr)
		}
	}
	return s, nil
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// drift returns what is wrong with the host side of an interface, except for programs and
// sysctls.
func (s *snapshot) drift(gatewayMAC [6]byte, b Bound) []Drift {
	object := "interface " + b.HostName
	l := s.byIndex[b.Ifindex]
	if l == nil {
		return []Drift{{Kind: DriftInterface, Object: object, What: "is gone"}}
	}
	if b.Adopted {
		return nil // its owner decides how it should be
	}
	var out []Drift
	wrong := func(kind DriftKind, format string, args ...any) {
		out = append(out, Drift{Kind: kind, Object: object, What: fmt.Sprintf(format, args...)})
	}
	if name := l.Attrs().Name; name != b.HostName {
		wrong(DriftInterface, "is named %s", name)
	}
	if mac := l.Attrs().HardwareAddr; !bytes.Equal(mac, gatewayMAC[:]) {
		wrong(DriftInterface, "has MAC %s, want %s", mac, net.HardwareAddr(gatewayMAC[:]))
	}
	if l.Attrs().Flags&net.FlagUp == 0 {
		wrong(DriftInterface, "is down")
	}
	for _, f := range b.families() {
		at := hop{b.Ifindex, f.addr}
		switch src, ok := s.routes[at]; {
		case !ok:
			wrong(DriftRoute, "has no route to %s", f.addr)
		case src != f.gateway:
			wrong(DriftRoute, "has a route to %s from %s, want from %s", f.addr, src, f.gateway)
		}
		switch mac, ok := s.neighbours[at]; {
		case !ok:
			wrong(DriftNeighbour, "has no permanent neighbour %s", f.addr)
		case mac != string(b.MAC[:]):
			wrong(DriftNeighbour, "has neighbour %s at %s, want %s", f.addr, net.HardwareAddr(mac), net.HardwareAddr(b.MAC[:]))
		}
	}
	return out
}
