package bpf

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/abi"
)

// TestFrames: the programs open a frame of another node. But if nodes encrypt, they leave
// one in clear text to the host's network stack, which may have to drop it.
func TestFrames(t *testing.T) {
	w := newTestbed(t, smallSizes())
	at, in, _ := w.uplink()
	node, far := netip.MustParseAddr("192.0.2.2"), mac{2, 0, 0, 0, 0, 0xf}
	do(t, w.ns, func() error {
		l, err := netlink.LinkByIndex(int(at.ifindex))
		if err != nil {
			return err
		}
		peer, err := netlink.LinkByIndex(int(w.a.ifindex))
		return errors.Join(err, os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0), netlink.LinkSetUp(l), netlink.LinkSetUp(peer),
			addAddr(l, host4), netlink.RouteAdd(&netlink.Route{LinkIndex: l.Attrs().Index, Dst: whole(node), Scope: netlink.SCOPE_LINK}),
			netlink.NeighSet(&netlink.Neigh{LinkIndex: l.Attrs().Index, IP: node.AsSlice(), HardwareAddr: net.HardwareAddr(far[:]), State: netlink.NUD_PERMANENT}))
	})
	tunnels := w.o.Maps()["tunnels"]
	w.put(tunnels, abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(node)}, abi.Tunnel{Node: 2, IPv4: node.As4(), Flags: abi.TunnelNode})
	w.put(tunnels, abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(remote4)}, abi.Tunnel{Node: 2, IPv4: node.As4()})
	if err := w.o.SetOverlay(abi.Overlay{Ifindex: w.b.ifindex, PortBE: portBE(8472), EnableIPv4: true}); err != nil {
		t.Fatal(err)
	}
	inner := frame{dstMAC: abi.OverlayMAC, src: remote4, dst: w.a.v4, proto: tcp, srcPort: 40000, dstPort: 80, flags: syn}
	outer := frame{
		srcMAC: far, dstMAC: at.mac, src: node, dst: host4, proto: udp, srcPort: 50000, dstPort: 8472,
		payload: slices.Concat([]byte{8, 0, 0, 0, 0, 0, 0, 0}, inner.bytes()),
		edit:    func(b []byte) { b[40], b[41] = 0, 0 }, // no UDP checksum
	}
	for encrypted, want := range map[uint32]uint32{0: redirected, 1: handedOn} {
		if err := w.o.SetFraming(abi.Framing{IPv4: host4.As4(), Encrypted: encrypted}); err != nil {
			t.Fatal(err)
		}
		if r := w.run(in, at, outer); r.verdict != want {
			t.Errorf("encrypted %d: verdict %d, want %d; %v", encrypted, int32(r.verdict), int32(want), r.counters)
		}
	}
}
