package bpf

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// routeReplies adds the link "second", and rules that lead there from the services' addresses. The client takes their
// replies only from that link.
func (s *site) routeReplies(t *testing.T, kind string) {
	t.Helper()
	s.addLink(t, kind, "second")
	runIn(t, s.ns,
		"ip route add default via 198.18.0.1 dev second onlink table 100; ip -6 route add default via fe80::1 dev second table 100; "+
			"ip rule add from %s lookup 100; ip -6 rule add from %s lookup 100", balancer[false], balancer[true])
	runIn(t, s.out, "nft 'table inet t { chain c { type filter hook prerouting priority -500; "+
		"iifname != second ip saddr %s drop; iifname != second ip6 saddr %s drop; }; }'", balancer[false], balancer[true])
}

// Replies take the route for their source, whatever the two links are. If they are too long for it, the backend is told.
func TestWireRepliesChangeLinks(t *testing.T) {
	for _, tt := range []struct {
		name, main, second, script string
	}{
		{"from tun", "tun", "veth", "ip link set second mtu 1300"},
		{"to tun", "", "tun", "ip link set second mtu 1300"},
		{"short route", "", "veth", "ip route change default via 198.18.0.1 dev second onlink table 100 mtu lock 1300; " +
			"ip -6 route change default via fe80::1 dev second table 100 mtu lock 1300"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSite(t)
			s.routeReplies(t, tt.second)
			runIn(t, s.ns, "echo 0 >/proc/sys/net/ipv4/conf/all/rp_filter; %s", tt.script)
			runIn(t, s.out, "nft 'add rule inet t c iifname second meta length > 1300 meta l4proto udp drop'")
			if tt.main != "" {
				s.addLink(t, tt.main, "main")
				s.sendThrough(t, "main")
				runIn(t, s.ns, "ip route replace %s dev main; ip route replace %s dev main", outside4, outside6)
			}
			families(t, func(t *testing.T, v family) {
				for i, place := range s.places(v) {
					t.Run(place.name, func(t *testing.T) { s.longReplies(t, v, place, uint16(80+i)) })
				}
			})
		})
	}
}

// longReplies fails unless long replies of a backend reach a client.
func (s *site) longReplies(t *testing.T, v family, place backendPlace, port uint16) {
	t.Helper()
	client, at := netip.AddrPortFrom(v.outside, 0), balancer[v.host.Is6()]
	conn := dialFrom(t, s.out, tcp, client, s.serve(t, abi.ScopeOutside, tcp, at, port, place.flags, echoes(t, place.ns, place.addr)))
	if err := exchange(conn, 50_000); err != nil {
		t.Fatal(err, s.counters())
	}
	runIn(t, place.ns, "ip route flush cache; ip -6 route flush cache") // it has learned the MTU
	server := listenIn(t, place.ns, netip.AddrPortFrom(place.addr, 0))
	conn = dialFrom(t, s.out, udp, client, s.serve(t, abi.ScopeOutside, udp, at, port, place.flags, addressOf(server)))
	sendText(t, conn, "?")
	from, long := expectText(t, server, "?"), []byte(strings.Repeat("long", 350))
	testwait.Until(t, "a long datagram", func(context.Context) error {
		if _, err := server.WriteToUDPAddrPort(long, from); err != nil {
			return err
		}
		if err := conn.SetReadDeadline(time.Now().Add(silence / 10)); err != nil {
			return err
		}
		_, err := conn.Read(make([]byte, len(long)))
		return err
	})
}

// Requests arrive at the second link. A container serves them although the host checks sources strictly, and
// although only the service's address has a route to the client.
func TestWireClientsAtSecondLink(t *testing.T) {
	for _, kind := range []string{"veth", "tun"} {
		t.Run(kind, func(t *testing.T) { clientsAtSecondLink(t, kind) })
	}
}

func clientsAtSecondLink(t *testing.T, kind string) {
	s := newSite(t)
	runIn(t, s.ns, "nft '%s'", hostRules)
	far := s.addTunnel(t)
	s.routeReplies(t, kind)
	s.sendThrough(t, "second")
	runIn(t, s.ns, "ip link set second mtu 1300")
	runIn(t, s.out, "ip link set second mtu 1300")
	families(t, func(t *testing.T, v family) {
		s.longReplies(t, v, s.places(v)[0], 80)
		runIn(t, s.ns, "ip route delete %s", v.outside)
		s.longReplies(t, v, s.places(v)[0], 81)
	})
	runIn(t, s.ns, "echo 0 >/proc/sys/net/ipv4/conf/all/rp_filter; echo 0 >/proc/sys/net/ipv4/conf/second/rp_filter")
	families(t, func(t *testing.T, v family) {
		s.longReplies(t, v, s.places(v)[1], 82)
		six := v.host.Is6()
		conn := dialFrom(t, s.out, udp, netip.AddrPortFrom(v.outside, 0),
			s.serve(t, abi.ScopeOutside, udp, balancer[six], 83, 0, netip.AddrPortFrom(v.remoteContainer(), 53)))
		sendText(t, conn, "request")
		far.send(t, frame{
			src: v.remoteContainer(), dst: here[six], proto: udp, srcPort: 53, dstPort: far.sourcePort(t, "request"), payload: []byte("reply"),
		})
		expectText(t, conn, "reply")
	})
}
