package bpf

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

// synWith returns a SYN with these options, padded to whole words.
func synWith(src, dst netip.Addr, port uint16, options []byte) frame {
	options = append(options, make([]byte, -len(options)&3)...)
	f := frame{src: src, dst: dst, proto: tcp, srcPort: port, dstPort: 80, flags: syn, payload: options}
	f.edit = func(b []byte) {
		header := b[len(b)-20-len(options):]
		header[12] = byte(len(header) / 4 << 4)
		clear(header[16:18])
		binary.BigEndian.PutUint16(header[16:], f.l4Checksum(header))
	}
	return f
}

// A container's SYN enters the tunnel with an MSS that fits, wherever the option is, and with a right checksum.
func TestMSSIsClampedInTheTunnel(t *testing.T) {
	const tunnelMTU = 1230
	w := newTestbed(t, smallSizes())
	node := netip.MustParseAddr("192.0.2.2")
	for _, a := range []netip.Addr{remote4, remote6} {
		w.put(w.o.Maps()["tunnels"], abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(a)}, abi.Tunnel{Node: 2, IPv4: node.As4()})
	}
	if err := w.o.SetOverlay(abi.Overlay{Ifindex: w.b.ifindex, PortBE: portBE(8472), EnableIPv4: true}); err != nil {
		t.Fatal(err)
	}
	if err := w.o.SetTunnelMTU(tunnelMTU); err != nil {
		t.Fatal(err)
	}
	mss := func(n uint16) []byte { return append([]byte{2, 4}, be16(n)...) }
	port := uint16(40000)
	for _, c := range []struct {
		name    string
		before  []byte // other options
		mss     uint16
		lowered bool
	}{
		{"first", nil, 1460, true},
		{"after others", []byte{1, 1, 4, 2}, 1460, true},
		{"at an odd offset", []byte{3, 3, 7}, 1460, true},
		{"last of 40 bytes", bytes.Repeat([]byte{1}, 36), 1460, true},
		{"small already", nil, 536, false},
		{"after the end of the list", []byte{0, 0, 0, 0}, 1460, false},
		{"after an option of size 0", []byte{9, 0}, 1460, false},
		{"inside another option", []byte{9, 6}, 1460, false},
	} {
		for _, ends := range []struct {
			src, dst netip.Addr
			headers  uint16
		}{{w.a.v4, remote4, 40}, {w.a.v6, remote6, 60}} {
			port++
			wantMSS := c.mss
			if c.lowered {
				wantMSS = tunnelMTU - ends.headers
			}
			sent := synWith(ends.src, ends.dst, port, slices.Concat(c.before, mss(c.mss)))
			sent.srcMAC = w.a.mac
			want := synWith(ends.src, ends.dst, port, slices.Concat(c.before, mss(wantMSS))).packet()
			r := w.from(w.a, sent)
			if r.verdict != redirected || !bytes.Equal(r.out[14:], want) {
				t.Errorf("%s, to %s: verdict %d\n got %x\nwant %x", c.name, ends.dst, r.verdict, r.out[14:], want)
			}
		}
	}
}
