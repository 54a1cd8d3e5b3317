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
)

func (v vethPairs) suspects(ctx context.Context, all []Bound) (hostNames []string, err error) {
	d := v.d
	s, err := takeSnapshot(ctx, d.node)
	if err != nil {
		return nil, err
	}
	err = d.withPins(func() error {
		for i, b := range all {
			if len(s.drift(d.config.GatewayMAC, b)) > 0 || !d.hasPrograms(b.Ifindex) ||
				d.isDue(i) && slices.ContainsFunc(hostSysctls(d.node, b.InterfaceSpec), sysctlDiffers) {
				hostNames = append(hostNames, b.HostName)
			}
		}
		return nil
	})
	return hostNames, err
}

// sysctlDiffers reports whether a setting has another value in the calling thread's network namespace.
func sysctlDiffers(s sysctl) bool {
	now, err := os.ReadFile(filepath.Join("/proc/sys/net", s.file))
	return err == nil && strings.TrimSpace(string(now)) != s.value
}

func (v vethPairs) repair(ctx context.Context, b Bound) ([]Drift, error) {
	d := v.d
	s, err := takeSnapshot(ctx, d.node)
	if err != nil {
		return nil, err
	}
	host := s.byIndex[b.Ifindex]
	if host == nil {
		return goneInterface(b), nil
	}
	out, err := d.repairPrograms(b)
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
	err = v.restore(ctx, host, b.InterfaceSpec)
	for i := range wrong {
		wrong[i].Err = err
	}
	return append(out, wrong...), nil
}

// restore makes the host side as it should be, except for its programs.
func (v vethPairs) restore(ctx context.Context, host netlink.Link, s InterfaceSpec) error {
	d, h := v.d, v.d.node.handle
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
	links, err := linksByIndex(ctx, n)
	if err != nil {
		return nil, err
	}
	s := &snapshot{byIndex: links, routes: make(map[hop]netip.Addr), neighbours: make(map[hop]string)}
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

// drift returns what is wrong with the host side of an interface, except for programs and
// sysctls.
func (s *snapshot) drift(gatewayMAC [6]byte, b Bound) []Drift {
	object := "interface " + b.HostName
	l := s.byIndex[b.Ifindex]
	if l == nil {
		return []Drift{{Kind: DriftInterface, Object: object, What: "is gone"}}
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
	for _, f := range familiesOf(b.InterfaceSpec) {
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
