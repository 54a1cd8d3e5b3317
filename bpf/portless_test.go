package bpf

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

const vrrp = 112

// flag sets the flags of a pod for protocols without ports, in a cluster that has enabled them.
func (w *testbed) flag(p *pod, flags uint16) {
	w.t.Helper()
	p.value.Flags = abi.EndpointPortless | flags
	w.put(w.o.Endpoints, abi.EndpointKey{Ifindex: p.ifindex}, p.value)
}

// TestPortless: protocols without ports pass between endpoints that no policy selects.
func TestPortless(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		ab, ba := v.out(w.a, v.of(w.b), gre, 0, 0, 0), v.out(w.b, v.of(w.a), gre, 0, 0, 0)
		both := []abi.Direction{abi.Egress, abi.Ingress}
		reset := func() {
			w.forget()
			w.policy(&w.b, abi.Ingress, false)
			w.flag(&w.a, 0)
			w.flag(&w.b, 0)
		}

		t.Run("a policy cuts the flow, and its removal opens it", func(t *testing.T) {
			reset()
			w.from(w.a, ab).accepted(t, redirected, both...)
			w.from(w.b, ba).accepted(t, redirected, both...)
			w.flag(&w.b, abi.EndpointSelected)
			w.from(w.a, ab).refused(t, abi.PolicyRevoked, abi.Ingress)
			w.from(w.b, ba).refused(t, abi.PolicyRevoked, abi.Ingress)
			w.flag(&w.b, 0)
			w.from(w.b, ba).accepted(t, redirected, both...)
			w.from(w.a, ab).accepted(t, redirected, both...)
		})
		t.Run("a rule without ports allows nothing", func(t *testing.T) {
			reset()
			w.enforce(&w.b, abi.Ingress, row{class: abi.ClassAny, verdict: abi.VerdictAllow})
			w.flag(&w.b, abi.EndpointSelected)
			w.from(w.a, ab).refused(t, abi.PortlessPolicy, abi.Ingress)
			w.from(w.b, ba).refused(t, abi.PortlessPolicy, abi.Egress)
			w.to(w.b, v.in(v.host, w.b, gre, 0, 0, 0)).refused(t, abi.PortlessPolicy, abi.Ingress)
			w.to(w.b, v.in(v.remote, w.b, gre, 0, 0, 0)).refused(t, abi.PortlessPolicy, abi.Ingress)
		})
		t.Run("isolated by the node", func(t *testing.T) {
			reset()
			w.enforce(&w.b, abi.Ingress)
			w.from(w.a, ab).refused(t, abi.PortlessPolicy, abi.Ingress)
		})
		t.Run("audit mode", func(t *testing.T) {
			for flags, mode := range map[uint16]uint32{abi.EndpointAuditSelected: 0, abi.EndpointSelected: abi.PolicyAudit} {
				reset()
				w.b.value.Ingress.Flags = mode
				w.flag(&w.b, flags)
				r := w.from(w.a, ab)
				if r.verdict != redirected || len(r.events) != 1 || r.counters["policy default deny ingress audited"] != 1 {
					t.Fatalf("flags %d: verdict %d, events %+v, counters %v", flags, r.verdict, r.events, r.counters)
				}
				e := r.events[0]
				audited := e.Type == abi.EventAudited && e.Reason == abi.PortlessPolicy
				if !audited || e.Endpoint != w.b.value.ID || e.Protocol != gre {
					t.Errorf("flags %d: event %+v", flags, e)
				}
			}
		})
		t.Run("spoofed", func(t *testing.T) {
			reset()
			w.from(w.a, ab).accepted(t, redirected, both...)
			w.from(w.a, ba).refused(t, abi.SpoofedMAC, abi.Egress)
			forged := ba
			forged.srcMAC = w.a.mac
			w.from(w.a, forged).refused(t, abi.SpoofedAddress, abi.Egress)
		})
		t.Run("fragments", func(t *testing.T) {
			reset()
			long := ab
			long.payload = make([]byte, 400)
			parts := long.split(7, 0, 128, 256)
			w.from(w.a, parts[0]).accepted(t, redirected, both...)
			w.from(w.a, parts[1]).accepted(t, redirected, both...)
			w.flag(&w.b, abi.EndpointSelected)
			w.from(w.a, parts[2]).refused(t, abi.PolicyRevoked, abi.Ingress)
		})
		t.Run("ICMP errors", func(t *testing.T) {
			reset()
			sent := v.out(w.a, v.remote, gre, 0, 0, 0)
			tooLong := v.in(v.outside, w.a, v.icmp, 0, 0, 0)
			tooLong.icmpType, tooLong.payload = 3, sent.packet()
			w.to(w.a, tooLong).refused(t, abi.ICMPUnsolicited, abi.Ingress)
			w.from(w.a, sent).accepted(t, passed, abi.Egress)
			w.to(w.a, tooLong).accepted(t, passed, abi.Ingress)
		})
	})
}

// TestPortlessAtNodes: a container sends a node nothing that the node might unpack or take for another node's packet.
func TestPortlessAtNodes(t *testing.T) {
	w := newTestbed(t, smallSizes())
	w.flag(&w.a, 0)
	families(t, func(t *testing.T, v family) {
		w.forget()
		w.from(w.a, v.out(w.a, v.host, vrrp, 0, 0, 0)).accepted(t, passed, abi.Egress)
		toHost := v.out(w.a, v.host, gre, 0, 0, 0)
		w.from(w.a, toHost).refused(t, abi.PortlessNode, abi.Egress)
		w.to(w.a, v.in(v.host, w.a, gre, 0, 0, 0)).accepted(t, passed, abi.Ingress)
		w.o.BumpAllGenerations()
		w.from(w.a, toHost).accepted(t, passed, abi.Egress)

		for _, identity := range []uint32{abi.IdentityRemoteNode, abi.IdentityKubeAPIServer, abi.IdentityOtherCluster} {
			w.put(w.o.IPCache, abi.IPCacheKey{Addr: abi.AddrFrom(v.cidr)}, abi.IPCacheValue{Peer: uint64(identity)})
			w.from(w.a, v.out(w.a, v.cidr, vrrp, 0, 0, 0)).refused(t, abi.PortlessNode, abi.Egress)
			w.to(w.a, v.in(v.cidr, w.a, gre, 0, 0, 0)).refused(t, abi.PortlessNode, abi.Ingress)
		}
	})
	linkLocal := frame{srcMAC: w.a.mac, dstMAC: gateway, src: w.a.v6, dst: netip.MustParseAddr("fe80::1"), proto: gre}
	w.from(w.a, linkLocal).refused(t, abi.PortlessNode, abi.Egress)
}

// TestPortlessNumbers: the programs and package policy agree on each protocol.
func TestPortlessNumbers(t *testing.T) {
	w := newTestbed(t, smallSizes())
	w.flag(&w.a, 0)
	families(t, func(t *testing.T, v family) {
		for n := range 256 {
			protocol := uint8(n)
			hasPorts := protocol == tcp || protocol == udp || protocol == sctp
			if hasPorts || protocol == v.icmp {
				continue
			}
			header := v.host.Is6() && policy.IsRefusedHeader(protocol)
			want := policy.IsPortless(protocol) && !header && !policy.CarriesPackets(protocol)
			got, _ := w.send(w.o.FromContainer, w.a, v.out(w.a, v.host, protocol, 0, 0, 0), nil)
			if (got == passed) != want {
				t.Errorf("protocol %d to the host: verdict %d, want that it passes: %t", protocol, got, want)
			}
		}
	})
}
