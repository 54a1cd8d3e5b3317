package iface

import (
	"bytes"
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

func (v vethPairs) suspects(ctx context.Context, all []datapath.Bound) (hostNames []string, err error) {
	s, err := takeSnapshot(ctx, v.node.Namespace)
	if err != nil {
		return nil, err
	}
	err = v.node.WithPins(func() error {
		for i, b := range all {
			drifted := len(s.drift(v.node.Owner.GatewayMAC, b)) > 0 || !v.hasPrograms(b.Ifindex)
			if drifted || (v.isDue(i) && slices.ContainsFunc(hostSysctls(v.node.Namespace, b.InterfaceSpec), sysctlDiffers)) {
				hostNames = append(hostNames, b.HostName)
			}
		}
		return nil
	})
	return hostNames, err
}

// sysctlDiffers reports whether a setting has another value in the calling thread's network namespace.
func sysctlDiffers(s netspace.Sysctl) bool {
	now := netspace.ReadSysctl(s.File)
	return now != "" && now != s.Value
}

func (v vethPairs) repair(ctx context.Context, b datapath.Bound) ([]datapath.Drift, error) {
	s, err := takeSnapshot(ctx, v.node.Namespace)
	if err != nil {
		return nil, err
	}
	host := s.byIndex[b.Ifindex]
	if host == nil {
		return goneInterface(b), nil
	}
	out, err := v.repairPrograms(b)
	if err != nil {
		return out, err
	}
	wrong := s.drift(v.node.Owner.GatewayMAC, b)
	sysctls, err := v.node.SysctlDrift(hostSysctls(v.node.Namespace, b.InterfaceSpec))
	if err != nil {
		return out, err
	}
	wrong = append(wrong, sysctls...)
	if len(wrong) == 0 {
		return out, nil
	}
	err = v.restore(ctx, host, b.InterfaceSpec)
	for i := range wrong {
		wrong[i].Err = err
	}
	return append(out, wrong...), nil
}

// restore makes the host side as it should be, except for its programs.
func (v vethPairs) restore(ctx context.Context, host netlink.Link, s datapath.InterfaceSpec) error {
	h := v.node.Handle
	if host.Attrs().Name != s.HostName {
		if err := h.LinkSetName(host, s.HostName); err != nil {
			return fmt.Errorf("rename: %w", err)
		}
	}
	if !bytes.Equal(host.Attrs().HardwareAddr, v.node.Owner.GatewayMAC[:]) {
		if err := h.LinkSetHardwareAddr(host, v.node.Owner.GatewayMAC[:]); err != nil {
			return fmt.Errorf("MAC: %w", err)
		}
	}
	if err := v.node.SetSysctls(hostSysctls(v.node.Namespace, s)); err != nil {
		return err
	}
	if host.Attrs().Flags&net.FlagUp == 0 {
		if err := h.LinkSetUp(host); err != nil {
			return fmt.Errorf("up: %w", err)
		}
	}
	return errors.Join(removeOldRoutes(ctx, v.node.Namespace, host, s), hostRoutes(ctx, v.node.Namespace, host, s))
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

func takeSnapshot(ctx context.Context, n *netspace.Namespace) (*snapshot, error) {
	links, err := n.LinksByIndex(ctx)
	if err != nil {
		return nil, err
	}
	s := &snapshot{byIndex: links, routes: make(map[hop]netip.Addr), neighbours: make(map[hop]string)}
	routes, err := n.Routes(ctx, netlink.FAMILY_ALL, &netlink.Route{Protocol: unix.RTPROT_BOOT}, netlink.RT_FILTER_PROTOCOL)
	if err != nil {
		return nil, fmt.Errorf("routes: %w", err)
	}
	for _, r := range routes {
		if r.Dst == nil || r.Type != unix.RTN_UNICAST {
			continue
		}
		if ones, bits := r.Dst.Mask.Size(); ones == bits {
			src, _ := netip.AddrFromSlice(r.Src)
			s.routes[hop{r.LinkIndex, netspace.AddrOf(r.Dst.IP)}] = src.Unmap()
		}
	}
	neighbours, err := n.Neighbours(ctx, 0, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("neighbours: %w", err)
	}
	for _, e := range neighbours {
		if e.State == netlink.NUD_PERMANENT {
			s.neighbours[hop{e.LinkIndex, netspace.AddrOf(e.IP)}] = string(e.HardwareAddr)
		}
	}
	return s, nil
}

// drift returns what is wrong with the host side of an interface, except for programs and
// sysctls.
func (s *snapshot) drift(gatewayMAC [6]byte, b datapath.Bound) []datapath.Drift {
	object := "interface " + b.HostName
	l := s.byIndex[b.Ifindex]
	if l == nil {
		return []datapath.Drift{{Kind: datapath.DriftInterface, Object: object, What: "is gone"}}
	}
	var out []datapath.Drift
	wrong := func(kind datapath.DriftKind, format string, args ...any) {
		out = append(out, datapath.Drift{Kind: kind, Object: object, What: fmt.Sprintf(format, args...)})
	}
	if name := l.Attrs().Name; name != b.HostName {
		wrong(datapath.DriftInterface, "is named %s", name)
	}
	if mac := l.Attrs().HardwareAddr; !bytes.Equal(mac, gatewayMAC[:]) {
		wrong(datapath.DriftInterface, "has MAC %s, want %s", mac, net.HardwareAddr(gatewayMAC[:]))
	}
	if l.Attrs().Flags&net.FlagUp == 0 {
		wrong(datapath.DriftInterface, "is down")
	}
	for _, f := range familiesOf(b.InterfaceSpec) {
		at := hop{b.Ifindex, f.addr}
		switch src, ok := s.routes[at]; {
		case !ok:
			wrong(datapath.DriftRoute, "has no route to %s", f.addr)
		case src != f.gateway:
			wrong(datapath.DriftRoute, "has a route to %s from %s, want from %s", f.addr, src, f.gateway)
		}
		switch mac, ok := s.neighbours[at]; {
		case !ok:
			wrong(datapath.DriftNeighbour, "has no permanent neighbour %s", f.addr)
		case mac != string(b.MAC[:]):
			wrong(datapath.DriftNeighbour, "has neighbour %s at %s, want %s", f.addr, net.HardwareAddr(mac), net.HardwareAddr(b.MAC[:]))
		}
	}
	return out
}
