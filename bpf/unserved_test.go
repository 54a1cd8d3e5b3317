package bpf

import (
	"net/netip"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
)

// A packet for the address of a service never goes on unchanged, unless the host translates its connection.
func TestUnservedAddresses(t *testing.T) {
	w := newTestbed(t, smallSizes())
	at, _, _ := w.uplink()
	uplinks, err := w.o.LoadUplinks(0, false)
	if err != nil {
		t.Fatalf("%+v", err)
	}
	defer uplinks.Close()
	addrs, flows := w.o.Maps()["service_ips"], w.o.Maps()["host_flows"]
	_, sources := uplinks.Masquerade()
	w.put(sources, at.ifindex, abi.UplinkSource{})
	limits := uplinks.collection.Maps["refusals"]
	families(t, func(t *testing.T, v family) {
		w.serve(v, v.cidr)
		w.put(addrs, abi.AddrFrom(v.cidr), true)
		to := func(dst netip.Addr, proto, flags uint8, srcPort, dstPort uint16) frame {
			return frame{srcMAC: askerMAC, dstMAC: at.mac, src: v.outside, dst: dst, proto: proto, srcPort: srcPort, dstPort: dstPort, flags: flags}
		}
		refused := func(f frame) frame { f.dst, f.dstPort = v.host, 0; return f }
		w.put(flows, abi.NATKey{
			Src: abi.AddrFrom(v.outside), Dst: abi.AddrFrom(v.cidr), SrcPortBE: portBE(9), DstPortBE: portBE(81), Protocol: tcp,
		}, true)
		putService(t, w.o, abi.ScopeOutside, sctp, netip.AddrPortFrom(v.cidr, 82), abi.FrontendValue{Set: 82}, 0)
		for _, in := range []*ebpf.Program{uplinks.collection.Programs["uplink_in"], uplinks.collection.Programs["link_in"]} {
			n := &announcer{testbed: w, at: at, in: in}
			lost, probe := to(v.cidr, tcp, ack, 1, 81), to(v.cidr, tcp, syn, 2, 81)
			for name, f := range map[string]frame{
				"lost connection": lost, "SYN": probe, "UDP": to(v.cidr, udp, 0, 3, 81), "no backend": to(v.cidr, tcp, syn, 4, 30081),
			} {
				n.expect(name, f, handedOn, refused(f))
			}
			ping := changed(to(v.cidr, v.icmp, 0, 0, 0), func(f *frame) { f.icmpType = v.request })
			for _, f := range []frame{
				ping, to(v.cidr, tcp, rst, 5, 81), to(v.cidr, sctp, 0, 6, 81), to(v.cidr, sctp, 1, 6, 82), to(v.cidr, gre, 0, 7, 81),
			} {
				w.run(in, at, f).refused(t, abi.NoService, abi.Ingress)
			}
			w.run(in, at, changed(to(v.cidr, sctp, 0, 6, 82), func(f *frame) { f.chunk = 1 })).refused(t, abi.NoBackend, abi.Ingress)
			for name, f := range map[string]frame{"another address": to(v.remote, tcp, syn, 8, 81), "kube-proxy": to(v.cidr, tcp, ack, 9, 81)} {
				n.expect(name, f, handedOn, f)
			}
			w.put(limits, uint32(1), uint64(1)<<62)
			w.run(in, at, probe).refused(t, abi.NoService, abi.Ingress)
			n.expect("a lost connection during a port scan", lost, handedOn, refused(lost))
			var until uint64
			if err := limits.Lookup(uint32(0), &until); err != nil || until == 0 {
				t.Errorf("a refusal does not use up the rate: %v", err)
			}
			w.put(limits, uint32(1), uint64(0))
		}
	})
}
