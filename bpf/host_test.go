package bpf

import (
	"math"
	"net/netip"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/abi"
)

// handedOn is TC_ACT_UNSPEC: the next program of the hook decides.
const handedOn = math.MaxUint32

// uplink returns an interface to the outside, with its programs.
func (w *testbed) uplink() (at pod, in, out *ebpf.Program) {
	w.t.Helper()
	uplinks, err := w.o.LoadUplinks(0, true)
	if err != nil {
		w.t.Fatalf("%+v", err)
	}
	w.t.Cleanup(uplinks.Close)
	err = w.ns.Do(func() error {
		l, err := netlink.LinkByName("a-pod") // no container uses it in this namespace
		if err == nil {
			at.ifindex, at.mac = uint32(l.Attrs().Index), mac(l.Attrs().HardwareAddr)
		}
		return err
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return at, uplinks.collection.Programs["uplink_in"], uplinks.collection.Programs["uplink_out"]
}

// serve makes a service reachable from outside at one port of this node, with a backend on
// another node. The next port, at the address of the load balancer, has no backend.
func (w *testbed) serve(v family, balancer netip.Addr) {
	w.t.Helper()
	if err := w.o.SetServiceConfig(abi.ServiceConfig{
		Flags: abi.ServicesPackets, NodePortMin: 30000, NodePortMax: 32767, NATPortMin: 50000, NATPortMax: 60000,
		Source4: abi.AddrFrom(host4), Source6: abi.AddrFrom(host6),
	}); err != nil {
		w.t.Fatal(err)
	}
	w.put(w.o.Maps()["node_addresses"], abi.IPCacheKey{Addr: abi.AddrFrom(v.host)}, abi.NodeAddress{})
	for set, at := range map[uint64]netip.AddrPort{80: netip.AddrPortFrom(v.host, 30080), 81: netip.AddrPortFrom(balancer, 30081)} {
		key := abi.FrontendKey{Addr: abi.AddrFrom(at.Addr()), PortBE: portBE(at.Port()), Protocol: tcp, Scope: abi.ScopeOutside}
		w.put(w.o.Maps()["frontends"], key, abi.FrontendValue{Set: set})
	}
	backend := abi.BackendKey{Set: 80, Addr: abi.AddrFrom(v.remote), PortBE: portBE(80), Protocol: tcp}
	w.put(w.o.Maps()["backends"], backend, abi.BackendValue{})
	w.put(w.o.Maps()["slots"], abi.SlotKey{Set: 80}, abi.SlotValue{Addr: backend.Addr, PortBE: backend.PortBE})
	w.put(w.o.Maps()["sets"], uint64(80), abi.SetValue{Count: 1})
}

// TestPolicyOfTheNode: the node's own policy judges new connections to and from the node.
// It does not judge existing connections, forwarded packets, and packets that the cluster
// needs.
func TestPolicyOfTheNode(t *testing.T) {
	w := newTestbed(t, smallSizes())
	at, in, out := w.uplink()
	if err := w.o.SetKeptOpen(abi.KeptOpen{ClusterBE: portBE(4747), TunnelBE: portBE(8472)}); err != nil {
		t.Fatal(err)
	}
	families(t, func(t *testing.T, v family) {
		balancer := v.cidr
		w.serve(v, balancer)
		w.forget()
		host := pod{ifindex: 1, value: abi.EndpointValue{Identity: abi.IdentityHost}}
		w.enforce(&host, abi.Ingress, allow(v.world, tcp, 443), allow(v.world, udp, 443))
		w.enforce(&host, abi.Egress, allow(v.world, tcp, 53))
		to := func(dst netip.Addr, proto uint8, port uint16, flags uint8) frame {
			return frame{dstMAC: at.mac, src: v.outside, dst: dst, proto: proto, srcPort: 40000, dstPort: port, flags: flags}
		}
		from := func(proto uint8, srcPort, port uint16, flags uint8) frame {
			return frame{dstMAC: at.mac, src: v.host, dst: v.outside, proto: proto, srcPort: srcPort, dstPort: port, flags: flags}
		}
		for _, c := range []struct {
			name string
			by   *ebpf.Program
			f    frame
			want uint32
		}{
			{"a port that is open", in, to(v.host, tcp, 443, syn), handedOn},
			{"a closed one", in, to(v.host, tcp, 22, syn), dropped},
			{"a connection that exists", in, to(v.host, tcp, 22, ack), handedOn},
			{"other nodes", in, to(v.host, tcp, 4747, syn), handedOn},
			{"the tunnel", in, to(v.host, udp, 8472, 0), handedOn},
			{"a datagram", in, to(v.host, udp, 53, 0), dropped},
			{"a container", in, to(v.of(w.a), tcp, 22, syn), handedOn},
			{"a service of another node's container", in, to(v.host, tcp, 30080, syn), handedOn},
			{"a service without backends, which the host refuses", in, to(balancer, tcp, 30081, syn), handedOn},
			{"the way out", out, from(tcp, 41000, 53, syn), handedOn},
			{"a closed way out", out, from(tcp, 41000, 80, syn), dropped},
			{"a datagram out", out, from(udp, 41000, 53, 0), dropped},
			{"a question to an open port", in, to(v.host, udp, 443, 0), handedOn},
			{"its answer", out, from(udp, 443, 40000, 0), handedOn},
		} {
			if r := w.run(c.by, at, c.f); r.verdict != c.want {
				t.Errorf("%s: verdict %d, want %d; %v", c.name, int32(r.verdict), int32(c.want), r.counters)
			}
		}
	})
}

// skbMark is struct __sk_buff, of which only the mark is used.
type skbMark struct {
	_    [2]uint32
	Mark uint32
	_    [45]uint32
}

// TestClientsGoByTheTunnel: a packet of a client from outside to a backend on another node
// goes through the tunnel, even if packets of containers do not need it. Only the tunnel
// can transmit that the client is outside.
func TestClientsGoByTheTunnel(t *testing.T) {
	w := newTestbed(t, smallSizes())
	at, in, _ := w.uplink()
	families(t, func(t *testing.T, v family) {
		w.serve(v, v.cidr)
		w.put(w.o.Maps()["tunnels"], abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(v.remote)}, abi.Tunnel{Node: 2})
		for native, want := range map[uint8]uint32{0: abi.MarkAdmitted, abi.NativeTakes | abi.NativeSends: abi.MarkByTunnel} {
			if err := w.o.SetOverlay(abi.Overlay{Ifindex: w.b.ifindex, Native: native}); err != nil {
				t.Fatal(err)
			}
			var got skbMark
			f := frame{dstMAC: at.mac, src: v.outside, dst: v.host, proto: tcp, srcPort: 40000, dstPort: 30080, flags: syn}
			opts := &ebpf.RunOptions{Data: f.bytes(), DataOut: make([]byte, 2048), Context: skbContext{Ifindex: at.ifindex}, ContextOut: &got}
			do(t, w.ns, func() error { _, err := in.Run(opts); return err })
			f.dst, f.dstPort = v.remote, 80
			if string(opts.DataOut) != string(f.bytes()) {
				t.Errorf("native %d: the packet is now\n%x, want\n%x", native, opts.DataOut, f.bytes())
			}
			if got.Mark != want {
				t.Errorf("native %d: mark %#x, want %#x", native, got.Mark, want)
			}
		}
	})
}
