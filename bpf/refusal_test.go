package bpf

import (
	"errors"
	"net/netip"
	"testing"
	"unsafe"

	"github.com/cilium/ebpf/ringbuf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
)

// wantRefusal checks that there is one event, for a client that has dialled an address.
func wantRefusal(t *testing.T, events []abi.Event, reason abi.Reason, client netip.Addr, dialled netip.AddrPort) {
	t.Helper()
	if len(events) != 1 {
		t.Errorf("%s to %s: %d events, want 1: %+v", reason, dialled, len(events), events)
		return
	}
	e := events[0]
	got := [...]any{e.Type, e.Reason, e.Src.Addr(), record.End(e.Dst, e.DstPortBE)}
	if want := [...]any{abi.EventDrop, reason, client, dialled}; got != want {
		t.Errorf("the event is %v, want %v", got, want)
	}
}

func TestARefusedClientOutsideLeavesAnEvent(t *testing.T) {
	w := newTestbed(t, smallSizes())
	at, in, _ := w.uplink()
	families(t, func(t *testing.T, v family) {
		w.serve(v, v.cidr)
		w.put(w.o.Maps()["service_ips"], abi.AddrFrom(v.cidr), true)
		nodePort, restricted := netip.AddrPortFrom(v.host, 30082), netip.AddrPortFrom(v.cidr, 83)
		local := netip.AddrPortFrom(v.cidr, 84)
		for _, protocol := range []uint8{tcp, udp} {
			putService(t, w.o, abi.ScopeOutside, protocol, nodePort, abi.FrontendValue{Set: 82}, 0)
		}
		putService(t, w.o, abi.ScopeOutside, tcp, restricted, abi.FrontendValue{Set: 83, Flags: abi.FrontendRanges}, 0)
		putService(t, w.o, abi.ScopeOutside, tcp, local, abi.FrontendValue{Set: 84, Flags: abi.FrontendElsewhere}, 0)
		send := func(to netip.AddrPort, protocol, flags uint8) []abi.Event {
			w.forget()
			f := frame{srcMAC: askerMAC, dstMAC: at.mac, src: v.outside, dst: to.Addr(), srcPort: 40000, dstPort: to.Port()}
			f.proto, f.flags = protocol, flags
			return w.run(in, at, f).events
		}
		balancer, otherPort := netip.AddrPortFrom(v.cidr, 30081), netip.AddrPortFrom(v.cidr, 81)
		wantRefusal(t, send(nodePort, tcp, syn), abi.NoBackend, v.outside, nodePort)
		wantRefusal(t, send(nodePort, udp, 0), abi.NoBackend, v.outside, nodePort)
		wantRefusal(t, send(balancer, tcp, syn), abi.NoBackend, v.outside, balancer)
		wantRefusal(t, send(local, tcp, syn), abi.NoBackend, v.outside, local)
		wantRefusal(t, send(restricted, tcp, syn), abi.OutsideRange, v.outside, restricted)
		wantRefusal(t, send(otherPort, tcp, syn), abi.NoService, v.outside, otherPort)
		wantRefusal(t, send(otherPort, tcp, ack), abi.ConnectionLost, v.outside, otherPort)
		if events := send(otherPort, tcp, fin|ack); len(events) != 0 {
			t.Errorf("a client that closes has events: %+v", events)
		}
	})
}

func TestARefusedContainerLeavesAnEvent(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		w.serve(v, v.cidr)
		service, backend := netip.AddrPortFrom(serviceOf(v), 80), netip.AddrPortFrom(v.of(w.b), 8080)
		leaving := netip.AddrPortFrom(v.outside, 8080)
		putService(t, w.o, abi.ScopeInside, tcp, service, abi.FrontendValue{Set: 91}, 0, leaving)
		w.from(w.a, v.out(w.a, service.Addr(), tcp, 40000, 80, syn))
		row := abi.BackendKey{Set: 91, Addr: abi.AddrFrom(leaving.Addr()), PortBE: portBE(leaving.Port()), Protocol: tcp}
		if err := w.o.Maps()["backends"].Delete(row); err != nil {
			t.Fatal(err)
		}
		lost := w.from(w.a, v.out(w.a, service.Addr(), tcp, 40000, 80, ack))
		wantRefusal(t, lost.events, abi.ConnectionLost, v.of(w.a), service)

		// SCTP cannot change its port, so its flow to the backend leaves none for the service.
		putService(t, w.o, abi.ScopeInside, sctp, service, abi.FrontendValue{Set: 90}, abi.BackendHere, backend)
		initiate := func(to netip.AddrPort) result {
			return w.from(w.a, changed(v.out(w.a, to.Addr(), sctp, 40000, to.Port(), 0), func(f *frame) { f.chunk = 1 }))
		}
		initiate(backend)
		wantRefusal(t, initiate(service).events, abi.NATFull, v.of(w.a), service)
	})
}

// readReports returns the records of a ring buffer that were not read yet.
func readReports(t testing.TB, ring *ringbuf.Reader) (reports []abi.Report) {
	t.Helper()
	for ring.AvailableBytes() > 0 {
		got, err := ring.Read()
		if err != nil {
			t.Fatal(err)
		}
		var report abi.Report
		size := int(unsafe.Sizeof(report))
		if len(got.RawSample) != size {
			t.Fatalf("event of %d bytes, want %d", len(got.RawSample), size)
		}
		copy(unsafe.Slice((*byte)(unsafe.Pointer(&report)), size), got.RawSample)
		reports = append(reports, report)
	}
	return reports
}

func TestARefusedSocketLeavesAnEvent(t *testing.T) {
	w := newServiceWorld(t)
	ring, err := ringbuf.NewReader(w.o.Events)
	if err != nil {
		t.Fatal(err)
	}
	defer ring.Close()
	sockets, err := w.o.LoadSockets()
	if err != nil {
		t.Fatal(err)
	}
	defer sockets.Close()
	config, err := w.o.GetServiceConfig()
	w.check(err)
	config.Source4, config.Source6 = abi.AddrFrom(host4), abi.AddrFrom(host6)
	netns := config.Netns
	pod4, pod6 := netip.MustParseAddr("10.1.0.7"), netip.MustParseAddr("fd00::7")
	w.check(w.o.Endpoints.Put(abi.EndpointKey{Ifindex: 7}, abi.EndpointValue{ID: 11, Identity: 257, IPv4: pod4.As4(), IPv6: pod6.As16()}))

	wantEvents := func(peer uint32, client4, client6 netip.Addr) {
		t.Helper()
		w.check(w.o.SetServiceConfig(config))
		for service, client := range map[netip.Addr]netip.Addr{service4: client4, service6: client6} {
			for network, protocol := range map[string]uint8{"tcp": tcp, "udp": udp} {
				at := netip.AddrPortFrom(service, 80)
				w.serve(protocol, 80, at, abi.FrontendValue{})
				_, err := w.dial(network, at.String())
				if !errors.Is(err, unix.ECONNREFUSED) && !errors.Is(err, unix.EPERM) {
					t.Fatalf("%s to %s: %v", network, at, err)
				}
				var events []abi.Event
				for _, report := range readReports(t, ring) {
					events = append(events, report.Event)
					if e := report.Event; e.SrcPeer != uint64(peer) || e.Protocol != protocol {
						t.Errorf("%s to %s: peer %d and protocol %d, want peer %d", network, at, e.SrcPeer, e.Protocol, peer)
					}
				}
				wantRefusal(t, events, abi.NoBackend, client, at)
			}
		}
	}
	wantEvents(abi.IdentityHost, host4, host6)
	config.Netns = netns + 1 // so the namespace is no longer that of the node
	wantEvents(abi.IdentityUnmanaged, netip.IPv4Unspecified(), netip.IPv6Unspecified())
	w.check(sockets.Maps()["containers"].Put(netns, uint32(7)))
	wantEvents(257, pod4, pod6)
}
