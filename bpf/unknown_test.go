package bpf

import (
	"math"
	"net/netip"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

// skbOrigin is struct __sk_buff with the fields that say where a packet comes from.
type skbOrigin struct {
	_                       [2]uint32
	Mark                    uint32
	_                       [6]uint32
	IngressIfindex, Ifindex uint32
	_                       [37]uint32
}

// TestClientOfUnknownAddress: a client whose address was lost might be in a range that rules keep out.
func TestClientOfUnknownAddress(t *testing.T) {
	const tunnel, uplink, markClient = 900, 901, 0x300
	w := newTestbed(t, smallSizes())
	if err := w.o.SetOverlay(abi.Overlay{Ifindex: tunnel}); err != nil {
		t.Fatal(err)
	}
	families(t, func(t *testing.T, v family) {
		node, own, other := netip.MustParseAddr("192.0.2.2"), abi.PolicyExcludesIPv4, abi.PolicyExcludesIPv6
		if v.host.Is6() {
			node, own, other = netip.MustParseAddr("2001:db8:77::2"), other, own
		}
		forwarded := skbOrigin{Mark: markClient, IngressIfindex: tunnel, Ifindex: w.a.ifindex}
		masqueraded := skbOrigin{IngressIfindex: uplink, Ifindex: w.a.ifindex}
		for i, c := range []struct {
			name  string
			src   netip.Addr
			came  skbOrigin
			told  bool
			flags uint32
			want  abi.Reason
		}{
			{"forwarded without its address", node, forwarded, false, own, abi.ClientUnknown},
			{"masqueraded by this host", v.host, masqueraded, false, own, abi.ClientUnknown},
			{"forwarded with its address", node, forwarded, true, own, abi.Forwarded},
			{"not translated", v.outside, masqueraded, false, own, abi.Forwarded},
			{"no range is kept out", node, forwarded, false, 0, abi.Forwarded},
			{"a range of the other family", node, forwarded, false, other, abi.Forwarded},
			{"audit mode", node, forwarded, false, own | abi.PolicyAudit, abi.Forwarded},
		} {
			w.enforce(&w.a, abi.Ingress, allow(v.world, udp, 53))
			w.a.value.Ingress.Flags |= c.flags
			w.put(w.o.Endpoints, abi.EndpointKey{Ifindex: w.a.ifindex}, w.a.value)
			f := frame{src: c.src, dst: v.of(w.a), proto: udp, srcPort: uint16(50000 + i), dstPort: 53}
			if c.told {
				key, side := record.KeyOf(netip.AddrPortFrom(f.src, f.srcPort), netip.AddrPortFrom(f.dst, f.dstPort), udp)
				forwarded := record.Record{
					Flags: side | record.Unjudged | record.Forwarded, ExpiresSeconds: math.MaxInt32, Service: abi.AddrFrom(v.outside),
				}
				w.put(w.recordsOf(key), key.Bytes(), &forwarded)
			}
			var verdict uint32
			do(t, w.ns, func() (err error) {
				verdict, err = w.o.ToContainer.Run(&ebpf.RunOptions{Data: f.bytes(), Context: c.came})
				return err
			})
			got := abi.Forwarded
			for _, e := range w.events() {
				if e.Type == abi.EventDrop {
					got = e.Reason
				}
			}
			if got != c.want || (verdict == dropped) != (c.want != abi.Forwarded) {
				t.Errorf("%s: verdict %d, %q, want %q", c.name, int32(verdict), got, c.want)
			}
		}
	})
}
