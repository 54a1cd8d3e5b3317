package bpf

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

var (
	threeOrders = [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}}
	threeParts  = strings.Repeat("0123456", 400)
)

// shuffler makes fragments. Each datagram gets another identifier.
type shuffler struct{ id uint16 }

// of returns the fragments of a datagram with threeParts.
func (s *shuffler) of(from, to netip.AddrPort, order []int) (out []frame) {
	s.id++
	f := frame{src: from.Addr(), dst: to.Addr(), proto: udp, srcPort: from.Port(), dstPort: to.Port(), payload: []byte(threeParts)}
	parts := f.split(s.id, 0, 1360, 2720)
	for _, i := range order {
		out = append(out, parts[i])
	}
	return out
}

// sender returns a function that sends frames from out, through a link to the node.
func (s *site) sender(t *testing.T, theirs, ours string) func(*testing.T, ...frame) {
	t.Helper()
	to := s.link(t, ours).HardwareAddr
	var fd int
	var from *net.Interface
	do(t, s.out, func() (err error) {
		from, err = net.InterfaceByName(theirs)
		if err == nil {
			fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		}
		return err
	})
	t.Cleanup(func() { unix.Close(fd) })
	return func(t *testing.T, frames ...frame) {
		t.Helper()
		for _, f := range frames {
			b := f.bytes()
			at := &unix.SockaddrLinklayer{Ifindex: from.Index, Protocol: uint16(b[13])<<8 | uint16(b[12]), Halen: uint8(len(to))}
			copy(at.Addr[:], to)
			if err := unix.Sendto(fd, b[14:], 0, at); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Requests and replies of services arrive whole, in whatever order their fragments enter the node.
func TestWireServiceFragmentsInAnyOrder(t *testing.T) {
	s := newSite(t)
	far := s.addTunnel(t)
	s.addLink(t, "tun", "tun")
	runIn(t, s.ns, "echo 0 >/proc/sys/net/ipv4/conf/all/rp_filter; echo 0 >/proc/sys/net/ipv4/conf/tun/rp_filter")
	var shuffled shuffler
	port := uint16(30000)
	for name, send := range map[string]func(*testing.T, ...frame){"Ethernet": s.sender(t, "out", "uplink"), "tun": s.sender(t, "tun", "tun")} {
		t.Run(name, func(t *testing.T) {
			families(t, func(t *testing.T, v family) {
				six, client := v.host.Is6(), netip.AddrPortFrom(v.outside, 0)
				for _, place := range s.places(v) {
					t.Run(place.name, func(t *testing.T) {
						server := listenIn(t, place.ns, netip.AddrPortFrom(place.addr, 0))
						for _, addr := range []netip.Addr{balancer[six], here[six]} {
							port++
							at := s.serve(t, abi.ScopeOutside, udp, addr, port, place.flags, addressOf(server))
							for _, order := range threeOrders {
								conn := dialFrom(t, s.out, udp, client, at)
								for range 2 { // the first datagram of a flow, and the next one
									send(t, shuffled.of(addressOf(conn), at, order)...)
									if from := expectText(t, server, threeParts); place.flags == 0 {
										send(t, shuffled.of(addressOf(server), from, order)...)
										expectText(t, conn, threeParts)
									}
								}
							}
						}
					})
				}
			})
		})
	}
	families(t, func(t *testing.T, v family) {
		six, backend := v.host.Is6(), netip.AddrPortFrom(v.remoteContainer(), 53)
		conn := dialFrom(t, s.out, udp, netip.AddrPortFrom(v.outside, 0), s.serve(t, abi.ScopeOutside, udp, balancer[six], 53, 0, backend))
		sendText(t, conn, "request")
		node := netip.AddrPortFrom(here[six], far.sourcePort(t, "request"))
		for _, order := range threeOrders {
			far.send(t, shuffled.of(backend, node, order)...)
			expectText(t, conn, threeParts)
		}
	})
}

// The host gets its own fragments, also if no slot is left. Those that no service can want take none.
func TestWireHostKeepsItsFragments(t *testing.T) {
	s := newSite(t)
	send, held := s.sender(t, "out", "uplink"), counterName(abi.FragmentHeld, abi.Ingress)
	var shuffled shuffler
	arrives := func(t *testing.T, v family, at netip.Addr) {
		t.Helper()
		server := listenIn(t, s.ns, netip.AddrPortFrom(at, 0))
		for _, order := range threeOrders {
			send(t, shuffled.of(netip.AddrPortFrom(v.outside, 9), addressOf(server), order)...)
			expectText(t, server, threeParts)
		}
	}
	families(t, func(t *testing.T, v family) {
		before := s.counters()[held]
		send(t, frame{src: v.outside, dst: here[v.host.Is6()], proto: unix.IPPROTO_ESP}.fragment(999, 1360, false, make([]byte, 64)))
		arrives(t, v, v.host)
		if now := s.counters()[held]; now != before {
			t.Errorf("%d fragments were held", now-before)
		}
		arrives(t, v, here[v.host.Is6()])
	})
	runIn(t, s.ns, "ip link set uplink mtu 16000")
	runIn(t, s.out, "ip link set out mtu 16000")
	server, long := listenIn(t, s.ns, netip.AddrPortFrom(here[false], 0)), strings.Repeat(threeParts, 4)
	parts := frame{src: outside4, dst: here[false], proto: udp, dstPort: addressOf(server).Port(), payload: []byte(long)}.split(998, 0, 10000)
	send(t, parts[1], parts[0]) // the first one is longer than a slot
	expectText(t, server, long)
	for range 256 {
		send(t, shuffled.of(netip.AddrPortFrom(outside4, 9), netip.AddrPortFrom(here[false], 9), []int{2})...)
	}
	families(t, func(t *testing.T, v family) { arrives(t, v, here[v.host.Is6()]) })
}

// Only some fragments of a datagram fit the container's interface, and netfilter waits for all of them.
func TestWireServiceFragmentsStayTogether(t *testing.T) {
	s := newSite(t)
	runIn(t, s.ns, "ip link set dev b mtu 1300; nft '%s'", hostRules)
	server := listenIn(t, s.pods[1], netip.AddrPortFrom(s.b.v4, 0))
	at := s.serve(t, abi.ScopeOutside, udp, balancer[false], 53, abi.BackendHere, addressOf(server))
	sendText(t, dialFrom(t, s.out, udp, netip.AddrPortFrom(outside4, 0), at), threeParts[:1600])
	expectText(t, server, threeParts[:1600])
}
