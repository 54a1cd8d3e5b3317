package iface

import (
	"fmt"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// These are the largest sizes of a TCP packet before segmentation: the kernel's GSO_LEGACY_MAX_SIZE, and the usual size
// for BIG TCP, which the measurements used.
const (
	legacyPacket = 65536
	bigPacket    = 196608
)

// setPairGSO sets the sizes for sending and merging on both sides of a pair. Both get the
// same, because programs and redirect_peer pass packets of any size.
func setPairGSO(node, pod *netspace.Namespace, host, peer netlink.Link, s datapath.InterfaceSpec) error {
	for _, side := range []side{{node, host}, {pod, peer}} {
		if err := setLinkGSO(side.ns.Handle, side.l, s.BigTCP4, s.BigTCP6); err != nil {
			return fmt.Errorf("interface %s in %s: %w", side.l.Attrs().Name, side.ns.Path, err)
		}
	}
	return nil
}

// setLinkGSO sets the sizes that differ.
func setLinkGSO(h *netlink.Handle, l netlink.Link, ipv4, ipv6 bool) error {
	want := func(big bool) uint32 {
		if big {
			return bigPacket
		}
		return legacyPacket
	}
	a := l.Attrs()
	if ipv4 && a.GSOIPv4MaxSize == 0 {
		return ErrNoBigTCP
	}
	// Set the size for IPv6 first: if it is not a big one, the kernel also applies it to
	// IPv4.
	written := false
	for _, f := range []struct {
		name string
		have uint32
		want uint32
		set  func(netlink.Link, int) error
	}{
		{"gso_max_size", a.GSOMaxSize, want(ipv6), h.LinkSetGSOMaxSize},
		{"gro_max_size", a.GROMaxSize, want(ipv6), h.LinkSetGROMaxSize},
		{"gso_ipv4_max_size", a.GSOIPv4MaxSize, want(ipv4), h.LinkSetGSOIPv4MaxSize},
		{"gro_ipv4_max_size", a.GROIPv4MaxSize, want(ipv4), h.LinkSetGROIPv4MaxSize},
	} {
		if f.have == f.want && !written || f.have == 0 { // 0: the kernel does not have this setting
			continue
		}
		written = true
		if err := f.set(l, int(f.want)); err != nil {
			return fmt.Errorf("%s %d: %w", f.name, f.want, err)
		}
	}
	return nil
}

// CheckBigTCP returns ErrNoBigTCP if the kernel lacks BIG TCP for IPv4, and ipv4 asks for it.
func (set *Set) CheckBigTCP(ipv4 bool) error {
	lo, err := set.node.Link("lo")
	if err != nil || lo == nil {
		return fmt.Errorf("interface lo: %w", err)
	}
	if ipv4 && lo.Attrs().GSOIPv4MaxSize == 0 {
		return ErrNoBigTCP
	}
	return nil
}
