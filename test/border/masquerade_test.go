package border

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// byBPF are the settings with which BPF programs masquerade.
var byBPF = []string{"--enable-bpf-masquerade"}

// masquerades waits until only one of the two, BPF or nftables, masquerades.
func (s *stage) masquerades(byBPF bool) {
	s.Helper()
	s.Eventually("who masquerades has changed", func(context.Context) error {
		status, err := s.node.Varve(s.Context(), "status", "--verbose")
		if err != nil {
			return err
		}
		rules := s.Sh(s.host, "nft list ruleset")
		if strings.Contains(rules, "masquerade") == byBPF || strings.Contains(status, "by BPF") != byBPF {
			return fmt.Errorf("by BPF: want %v\n%s\n%s", byBPF, status, rules)
		}
		return nil
	})
}

// TestMasqueradeByBPF checks that the BPF programs at the uplink do the same as the nftables rules. No
// container may lose a connection because of another container, or when BPF and nftables take over from each
// other.
func TestMasqueradeByBPF(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	// Use the smallest possible range of ports.
	s.Sh(s.host, "echo 1024 64511 > /proc/sys/net/ipv4/ip_local_port_range")
	s.Sh(s.outside, "ip addr add 192.0.2.7/32 dev lo; ip route add 10.244.0.0/24 via 198.51.100.1")
	s.whoami(s.outside)
	echo, err := s.outside.EchoUDPEverywhere(7)
	s.Must(err)
	defer echo.Close()
	tcp, err := s.outside.EchoTCP(netip.MustParseAddrPort("[::]:7"))
	s.Must(err)
	defer tcp.Close()
	file := filepath.Join(s.Dir, "masq")
	s.Must(os.WriteFile(file, []byte("nonMasqueradeCIDRs: [192.0.2.0/24]"), 0o600))
	args := []string{"--bpf-lb-sock=false", "--bpf-ct-timeout-regular-any=20s", "--enable-ip-masq-agent", "--ip-masq-agent-config-path", file}
	s.start(append(args, byBPF...)...)
	one, two := s.add("one", "10.244.0.9"), s.add("two", "10.244.0.10")
	s.whoami(one)
	s.masquerades(true)

	for site, want := range map[string]string{site4: node4, site6: node6, "192.0.2.7": "10.244.0.9"} {
		if seen, err := sees(one, site); err != nil || seen != want {
			t.Errorf("%s sees %s %v, want %s", site, seen, err, want)
		}
	}
	if _, err := sees(s.outside, "10.244.0.9"); err != nil {
		t.Errorf("who knows the way to a container: %v", err)
	}
	for _, site := range []string{site4, site6} {
		addr := netip.MustParseAddr(site)
		if err := one.Ping(addr, limit); err != nil {
			t.Errorf("echo to %s: %v", site, err)
		}
		for port, want := range map[uint16]error{7: nil, 9: unix.ECONNREFUSED} {
			c, err := one.DialUDP(t.Context(), netip.AddrPortFrom(addr, port))
			s.Must(err)
			if err := testns.RoundTrip(c, strings.Repeat("in fragments", 400), limit); !errors.Is(err, want) {
				t.Errorf("a datagram to port %d of %s: %v, want %v", port, site, err, want)
			}
			c.Close()
		}
	}

	// Both containers and the node use the same source port, which is also in the range for translated
	// connections.
	at := netip.AddrPortFrom(netip.MustParseAddr(site4), 7)
	var held []net.Conn
	for _, ns := range []*testns.NS{s.host, one, two} {
		err := ns.Do(func() error {
			c, err := (&net.Dialer{LocalAddr: &net.TCPAddr{Port: 65000}, Timeout: limit}).Dial("tcp", at.String())
			if err == nil {
				held = append(held, c)
			}
			return err
		})
		s.Must(err)
	}
	alive := func(when string) {
		t.Helper()
		for i, c := range held {
			if err := testns.RoundTrip(c, "varve", limit); err != nil {
				t.Errorf("connection %d %s: %v", i, when, err)
			}
		}
	}
	alive("beside others from the same port")

	// A container that wants more ports than the range has gets others.
	first, err := two.DialUDP(t.Context(), at)
	s.Must(err)
	defer first.Close()
	if err := testns.RoundTrip(first, "varve", limit); err != nil {
		t.Error(err)
	}
	for range 1100 {
		c, err := two.DialUDP(t.Context(), at)
		s.Must(err)
		defer c.Close()
		s.Must(testns.RoundTrip(c, "x", limit))
	}
	if err := testns.RoundTrip(first, "varve", limit); err != nil {
		t.Errorf("who had a port before: %v", err)
	}
	for range 20 {
		c, err := one.DialUDP(t.Context(), at)
		s.Must(err)
		defer c.Close()
		if err := testns.RoundTrip(c, "varve", limit); err != nil {
			t.Fatalf("another container, while one has taken its part of the range: %v", err)
		}
	}
	alive("while one has taken its part of the range")

	// Requests must not fail while nftables takes over from BPF, and back.
	stop := make(chan struct{})
	var requests sync.WaitGroup
	requests.Go(func() {
		for n := 0; ; n++ {
			select {
			case <-stop:
				return
			case <-time.After(50 * time.Millisecond):
			}
			if seen, err := sees(one, site4); err != nil || seen != node4 {
				t.Errorf("request %d: %s %v", n, seen, err)
				return
			}
		}
	})
	for _, more := range [][]string{nil, byBPF} {
		s.node.Agent.Stop()
		s.start(append(args, more...)...)
		s.masquerades(more != nil)
		c, err := one.DialTCP(t.Context(), at)
		s.Must(err)
		defer c.Close()
		held = append(held, c)
		alive("after a restart")
	}
	close(stop)
	requests.Wait()
}
