package bpf

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

// A node's policy lets probes pass, from and to the gateway of a node in another cluster. It judges all other packets
// of that range.
func TestProbesOfOtherClusters(t *testing.T) {
	w := newTestbed(t, smallSizes())
	at, in, out := w.uplink()
	host := pod{ifindex: 1, value: abi.EndpointValue{Identity: abi.IdentityHost}}
	families(t, func(t *testing.T, v family) {
		w.enforce(&host, abi.Ingress, allow(v.world, tcp, 443))
		w.enforce(&host, abi.Egress, allow(v.world, tcp, 443))
		ranges := map[string]string{"10.77.4.0/22": "10.77.5.1", "10.77.8.0/24": "10.77.8.5"} // with an address of a container
		if v.host.Is6() {
			ranges = map[string]string{"fd77:0:0:4::/64": "fd77:0:0:4::1:0:1", "fd77:0:0:5::100/120": "fd77:0:0:5::102"}
		}
		for text, container := range ranges {
			r := netip.MustParsePrefix(text)
			key := abi.IPCacheLPMKey{PrefixLen: uint32(128 - r.Addr().BitLen() + r.Bits()), Addr: abi.AddrFrom(r.Addr())}
			w.put(w.o.IPCacheLPM, key, abi.IPCacheValue{Peer: uint64(abi.IdentityOtherCluster)})
			w.put(w.o.Maps()["tunnels"], key, abi.Tunnel{Node: 2})
			gateway := r.Addr().Next()
			for _, c := range []struct {
				other netip.Addr
				kind  uint8
				want  uint32
			}{{gateway, v.request, handedOn}, {gateway, 42, dropped}, {netip.MustParseAddr(container), v.request, dropped}} {
				if got := w.run(in, at, v.echo(frame{dstMAC: at.mac, src: c.other, dst: v.host}, c.kind, 7)); got.verdict != c.want {
					t.Errorf("type %d from %s: verdict %d, want %d; %v", c.kind, c.other, int32(got.verdict), int32(c.want), got.counters)
				}
				if got := w.run(out, at, v.echo(frame{dstMAC: at.mac, src: v.host, dst: c.other}, c.kind, 7)); got.verdict != c.want {
					t.Errorf("type %d to %s: verdict %d, want %d; %v", c.kind, c.other, int32(got.verdict), int32(c.want), got.counters)
				}
			}
		}
	})
}
