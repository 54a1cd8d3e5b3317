package netfilter

import (
	"errors"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
)

const (
	guardSilence  = 300 * time.Millisecond
	guardPatience = 10 * time.Second
)

var (
	guardedAddrs = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}
	outsideAddrs = []netip.Addr{netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("2001:db8::2")}
)

// guardedLink returns two machines with a link between them, and its number at the first. Both echo at the ports 80 and 4747.
func guardedLink(t *testing.T) (host, outside *space, index int) {
	t.Helper()
	host, outside = newSpace(t), newSpace(t)
	host.run("ip link add side type veth peer name side netns " + outside.Path())
	for s, addrs := range map[*space][]netip.Addr{host: guardedAddrs, outside: outsideAddrs} {
		s.run("ip link set lo up; ip link set side up; ip address add " + addrs[0].String() +
			"/24 dev side; ip address add " + addrs[1].String() + "/64 dev side nodad")
		for _, a := range addrs {
			for _, port := range []uint16{80, 4747} {
				tcp, tcpErr := s.EchoTCP(netip.AddrPortFrom(a, port))
				udp, udpErr := s.EchoUDP(netip.AddrPortFrom(a, port))
				if err := errors.Join(tcpErr, udpErr); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _, _ = tcp.Close(), udp.Close() })
			}
		}
	}
	number, _, _ := strings.Cut(host.run("ip -o link show side"), ":")
	index, err := strconv.Atoi(number)
	if err != nil {
		t.Fatal(err)
	}
	return host, outside, index
}

func (s *space) guard(g Guard) (changed []string) {
	s.t.Helper()
	c := config
	c.Guard = g
	changed, err := s.Ensure(c)
	if err != nil {
		s.t.Fatal(err)
	}
	return changed
}

// opens checks whether TCP, UDP and ping reach each address.
func (s *space) opens(want bool, to []netip.Addr) {
	s.t.Helper()
	wait := guardSilence
	if want {
		wait = guardPatience
	}
	for _, a := range to {
		at := netip.AddrPortFrom(a, 80)
		for kind, err := range map[string]error{"TCP": s.ExchangeTCP(at, wait), "UDP": s.ExchangeUDP(at, wait), "ping": s.Ping(a, wait)} {
			if (err == nil) != want {
				s.t.Errorf("%s to %s: got %v, want open: %v", kind, a, err, want)
			}
		}
	}
}

func TestGuardClosesInterfacesWithoutPrograms(t *testing.T) {
	host, outside, index := guardedLink(t)
	session, err := outside.DialTCP(t.Context(), netip.AddrPortFrom(guardedAddrs[0], 80))
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()

	g := Guard{Ingress: true, Egress: true, Attached: []int{index + 1}, ClusterPort: 4747}
	host.guard(g)
	for _, a := range guardedAddrs { // for IPv6 this needs neighbour discovery
		if err := outside.ExchangeTCP(netip.AddrPortFrom(a, 4747), guardPatience); err != nil {
			t.Errorf("the cluster's port at %s: %v", a, err)
		}
	}
	if err := testns.RoundTrip(session, "a connection that exists", guardPatience); err != nil {
		t.Error(err)
	}
	outside.opens(false, guardedAddrs)
	host.opens(false, outsideAddrs)
	host.opens(true, guardedAddrs)
	host.run("nft add table inet other")
	if changed := host.guard(g); len(changed) > 0 {
		t.Errorf("dropped packets count as a change of %q", changed)
	}

	g.Attached = []int{index}
	host.guard(g)
	outside.opens(true, guardedAddrs)
	host.opens(true, outsideAddrs)

	host.run("nft flush set inet varve " + guardSet)
	host.guard(g)
	outside.opens(true, guardedAddrs)
}

// Administrators save their rules with `nft list ruleset`, and load them at a boot, before interfaces exist.
func TestGuardCanBeSavedAndLoaded(t *testing.T) {
	host, outside, index := guardedLink(t)
	host.guard(Guard{Ingress: true, Egress: true, Attached: []int{index}, ClusterPort: 4747, TunnelPort: 8472})
	saved := t.TempDir() + "/ruleset"
	host.run("nft list ruleset >" + saved)
	newSpace(t).run("nft -f " + saved)
	host.run("nft flush ruleset; nft -f " + saved)
	outside.opens(true, guardedAddrs)
}
