package bpf

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// BenchmarkPacket measures one run of a program on one packet. The time includes the
// kernel's test function (about 38 ns). The ipcache has 100k addresses, and conntrack as
// many flows.
func BenchmarkPacket(b *testing.B) {
	const n = 100_000
	sizes := smallSizes()
	sizes["ipcache"], sizes["ct4"], sizes["ct6"] = 131072, 262144, 131072
	w := newTestbed(b, sizes)
	fill(b, w, n)
	// The packet keeps the changes of the previous run. So a's MAC address is the one that
	// delivery writes as the source.
	w.a.mac, w.a.value.MAC = gateway, gateway
	w.enforce(&w.a, abi.Egress, allow(abi.ClassPod, tcp, 80), allow(abi.ClassPod, udp, 80), allow(abi.ClassPod, sctp, 80))
	w.enforce(&w.b, abi.Ingress, allow(abi.ClassPod, tcp, 80), allow(abi.ClassPod, udp, 80), allow(abi.ClassPod, sctp, 80))

	for _, bb := range []struct {
		name      string
		prog      *ebpf.Program
		p         pod
		f         frame
		counted   abi.Reason
		direction abi.Direction
	}{
		{"IPv4/established", w.o.FromContainer, w.a, frame{src: w.a.v4, dst: w.b.v4, proto: tcp, dstPort: 80, flags: ack}, abi.Forwarded, abi.Ingress},
		{"IPv6/established", w.o.FromContainer, w.a, frame{src: w.a.v6, dst: w.b.v6, proto: tcp, dstPort: 80, flags: ack}, abi.Forwarded, abi.Ingress},
		{"IPv4/UDP", w.o.FromContainer, w.a, frame{src: w.a.v4, dst: w.b.v4, proto: udp, dstPort: 80}, abi.Forwarded, abi.Ingress},
		{"IPv4/to-container", w.o.ToContainer, w.b, frame{src: remote4, dst: w.b.v4, proto: tcp, dstPort: 80, flags: ack}, abi.Forwarded, abi.Ingress},
		{"IPv4/SCTP", w.o.FromContainer, w.a, frame{src: w.a.v4, dst: w.b.v4, proto: sctp, dstPort: 80}, abi.Forwarded, abi.Ingress},
		{"IPv6/hop-by-hop", w.o.FromContainer, w.a, frame{src: w.a.v6, dst: w.b.v6, proto: tcp, dstPort: 80, flags: ack, next: hopByHop, options: ext(tcp)}, abi.Forwarded, abi.Ingress},
		// A SYN on a flow that had a RST opens it again, each time.
		{"IPv4/reopened", w.o.FromContainer, w.a, frame{src: w.a.v4, dst: w.b.v4, proto: tcp, srcPort: 9, dstPort: 80, flags: syn | rst}, abi.Forwarded, abi.Ingress},
		{"IPv4/denied", w.o.FromContainer, w.a, frame{src: w.a.v4, dst: w.b.v4, proto: tcp, srcPort: 8, dstPort: 81, flags: syn}, abi.PolicyDefaultDeny, abi.Egress},
	} {
		b.Run(bb.name, func(b *testing.B) {
			f := bb.f
			f.srcMAC, f.dstMAC = bb.p.mac, gateway
			before := w.counters()[counterName(bb.counted, bb.direction)]
			data := append(f.bytes(), make([]byte, 64)...)
			var took time.Duration
			err := w.ns.Do(func() (err error) {
				opts := &ebpf.RunOptions{Data: data, Repeat: uint32(b.N), Context: skbContext{Ifindex: bb.p.ifindex}}
				start := time.Now()
				_, err = bb.prog.Run(opts)
				took = time.Since(start)
				return err
			})
			if err != nil {
				b.Fatal(err)
			}
			if c := w.counters(); c[counterName(bb.counted, bb.direction)]-before < uint64(b.N) {
				b.Fatalf("the packets took another path than the name says: %v", c)
			}
			b.ReportMetric(float64(took.Nanoseconds())/float64(b.N), "ns/packet")
		})
	}
}

// fill adds n addresses to the ipcache and n flows to ct4.
func fill(b *testing.B, w *testbed, n int) {
	b.Helper()
	keys, values := make([]abi.IPCacheKey, n), make([]abi.IPCacheValue, n)
	flows, states := make([]abi.CT4Key, n), make([]abi.CTValue, n)
	for i := range n {
		var a [4]byte
		binary.BigEndian.PutUint32(a[:], 0x0a020000+uint32(i))
		keys[i].Addr = abi.AddrFrom(netip.AddrFrom4(a))
		values[i].Peer = uint64(1000 + i)
		flows[i] = abi.CT4Key{Addr: [2][4]byte{w.a.v4.As4(), a}, PortBE: [2][2]byte{{1, 1}, {0, 80}}, Protocol: tcp}
		states[i].ExpiresSeconds = 1 << 30
	}
	if _, err := w.o.IPCache.BatchUpdate(keys, values, nil); err != nil {
		b.Fatal(err)
	}
	if _, err := w.o.CT4.BatchUpdate(flows, states, nil); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkFragment measures a fragment. It sends datagrams of three fragments, each packet
// by itself, and uses the kernel's statistics of the programs.
func BenchmarkFragment(b *testing.B) {
	w := newTestbed(b, smallSizes())
	stats, err := ebpf.EnableStats(uint32(unix.BPF_STATS_RUN_TIME))
	if err != nil {
		b.Fatal(err)
	}
	defer stats.Close()
	datagram := frame{srcMAC: w.a.mac, dstMAC: gateway, src: w.a.v4, dst: w.b.v4, proto: udp, dstPort: 80, payload: make([]byte, 600)}
	fragments := datagram.split(1, 0, 200, 400)
	before, err := w.o.FromContainer.Stats()
	if err != nil {
		b.Fatal(err)
	}
	err = w.ns.Do(func() error {
		for i := range b.N {
			opts := &ebpf.RunOptions{Data: fragments[i%3].bytes(), Context: skbContext{Ifindex: w.a.ifindex}}
			if _, err := w.o.FromContainer.Run(opts); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		b.Fatal(err)
	}
	after, err := w.o.FromContainer.Stats()
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64((after.Runtime-before.Runtime).Nanoseconds())/float64(after.RunCount-before.RunCount), "ns/packet")
}

// BenchmarkOpen measures the first packet of a flow on unused ports. There are 100k other
// flows. It sends each packet by itself, and uses the kernel's statistics of the programs.
func BenchmarkOpen(b *testing.B) {
	sizes := smallSizes()
	sizes["ipcache"], sizes["ct4"], sizes["events"] = 131072, 262144, 1<<20
	w := newTestbed(b, sizes)
	fill(b, w, 100_000)
	w.enforce(&w.a, abi.Egress, row{abi.ClassPod, udp, 80, 15, abi.VerdictAllow})
	w.enforce(&w.b, abi.Ingress, row{abi.ClassPod, udp, 80, 15, abi.VerdictAllow})
	stats, err := ebpf.EnableStats(uint32(unix.BPF_STATS_RUN_TIME))
	if err != nil {
		b.Fatal(err)
	}
	defer stats.Close()
	for dstPort, event := range map[uint16]bool{80: false, 81: true} {
		b.Run(fmt.Sprintf("event=%t", event), func(b *testing.B) {
			had := w.flows()
			w.config(func(c *abi.Config) { c.NewFlowEvents = event })
			f := frame{srcMAC: w.a.mac, dstMAC: gateway, src: w.a.v4, dst: w.b.v4, proto: udp, dstPort: dstPort}
			data := f.bytes()
			opts := &ebpf.RunOptions{Data: data, Context: skbContext{Ifindex: w.a.ifindex}}
			before, err := w.o.FromContainer.Stats()
			if err != nil {
				b.Fatal(err)
			}
			err = w.ns.Do(func() error {
				if err := onOneCPU(); err != nil {
					return err
				}
				for i := range b.N {
					binary.BigEndian.PutUint16(data[34:], uint16(i))
					if _, err := w.o.FromContainer.Run(opts); err != nil {
						return err
					}
				}
				return nil
			})
			if err != nil {
				b.Fatal(err)
			}
			after, err := w.o.FromContainer.Stats()
			if err != nil {
				b.Fatal(err)
			}
			if n := w.flows() - had; n < b.N-1 { // the first run has already opened one
				b.Fatalf("%d flows of %d packets", n, b.N)
			}
			b.ReportMetric(float64((after.Runtime-before.Runtime).Nanoseconds())/float64(after.RunCount-before.RunCount), "ns/packet")
		})
	}
}
