package bpf

import (
	"net"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
	"github.com/varve-net/varve/internal/testkit/testns"
)

func reportNewFlows(c *abi.Config) { c.NewFlowEvents = true }

// wantDialled checks the first event about a backend. A client that has dialled the backend itself has no service.
func wantDialled(t *testing.T, reports []abi.Report, kind abi.EventType, backend, dialled netip.AddrPort) {
	t.Helper()
	for _, r := range reports {
		if record.End(r.Event.Dst, r.Event.DstPortBE) != backend {
			continue
		}
		want := abi.Dialled{Addr: abi.AddrFrom(dialled.Addr()), PortBE: portBE(dialled.Port())}
		if dialled == backend {
			want = abi.Dialled{}
		}
		if r.Event.Type != kind || r.Dialled != want {
			t.Errorf("to %s: type %d with %s, want type %d", dialled, r.Event.Type, record.End(r.Dialled.Addr, r.Dialled.PortBE), kind)
		}
		return
	}
	t.Errorf("to %s: no event has the backend: %+v", dialled, reports)
}

// Two services have the same backend, and the client uses one port for all.
func TestAnEventHasTheServiceOfItsPacket(t *testing.T) {
	w := newTestbed(t, smallSizes())
	w.config(reportNewFlows)
	families(t, func(t *testing.T, v family) {
		w.serve(v, v.cidr)
		backend := netip.AddrPortFrom(v.of(w.b), 8080)
		first, second := netip.AddrPortFrom(serviceOf(v), 80), netip.AddrPortFrom(serviceOf(v).Next(), 81)
		putService(t, w.o, abi.ScopeInside, tcp, first, abi.FrontendValue{Set: 90}, abi.BackendHere, backend)
		putService(t, w.o, abi.ScopeInside, tcp, second, abi.FrontendValue{Set: 91}, abi.BackendHere, backend)
		for kind, denied := range map[abi.EventType]bool{abi.EventNewFlow: false, abi.EventDrop: true} {
			w.forget()
			w.policy(&w.b, abi.Ingress, denied)
			for _, to := range []netip.AddrPort{first, second, backend} {
				w.send(w.o.FromContainer, w.a, v.out(w.a, to.Addr(), tcp, 40000, to.Port(), syn), nil)
				wantDialled(t, w.reports(), kind, backend, to)
			}
		}
	})
}

func TestWireAnEventHasTheServiceOfItsSocket(t *testing.T) {
	n := newNode(t)
	n.config(reportNewFlows)
	cgroup, err := testns.NewCgroup()
	if err != nil {
		t.Fatal(err)
	}
	sockets, err := n.o.LoadSockets()
	if err != nil {
		t.Fatal(err)
	}
	defer sockets.Close()
	w := &serviceWorld{t: t, o: n.o, ns: n.pods[0], cgroup: cgroup}
	defer func() { w.check(cgroup.Close()) }()
	w.check(sockets.Attach(cgroup.Path()))
	defer func() { w.check(n.o.DetachSockets()) }()
	w.check(n.o.SetServiceConfig(abi.ServiceConfig{Flags: abi.ServicesSockets}))
	families(t, func(t *testing.T, v family) {
		backend := echoes(t, n.pods[1], v.of(n.b))
		first, second := netip.AddrPortFrom(serviceOf(v), 80), netip.AddrPortFrom(serviceOf(v).Next(), 81)
		for network, protocol := range map[string]uint8{"tcp": tcp, "udp": udp} {
			w.serve(protocol, 90, first, abi.FrontendValue{}, backend)
			w.serve(protocol, 91, second, abi.FrontendValue{}, backend)
			for _, to := range []netip.AddrPort{first, second, backend} {
				var conn net.Conn
				conn, err = w.dial(network, to.String())
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close() // later, so that the next one has another port
				w.check(says(conn))
				wantDialled(t, n.reports(), abi.EventNewFlow, backend, to)
			}
		}
	})
}

func TestWireAnEventHasTheServiceOfAClientOutside(t *testing.T) {
	n := newNode(t)
	n.config(reportNewFlows)
	outside := n.serveOutside(t, 50000)
	families(t, func(t *testing.T, v family) {
		backend, service := echoes(t, n.pods[1], v.of(n.b)), netip.AddrPortFrom(here[v.host.Is6()], 30080)
		putService(t, n.o, abi.ScopeOutside, tcp, service, abi.FrontendValue{Set: 90}, abi.BackendHere, backend)
		conn, err := dial(outside, service)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		wantDialled(t, n.reports(), abi.EventNewFlow, backend, service)
	})
}
