package netfilter

import (
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// arrivesFirst sends one datagram without a mark and then one with that of the proxies, and returns the first that
// passes the input chains.
func (s *space) arrivesFirst() string {
	s.t.Helper()
	buf, n := make([]byte, 16), 0
	if err := s.Do(func() error {
		server, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:53")))
		if err != nil {
			return err
		}
		defer server.Close()
		for i, text := range []string{"other", "proxy"} {
			d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
				return c.Control(func(fd uintptr) {
					_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, i*int(abi.MarkToProxy))
				})
			}}
			c, err := d.Dial("udp", "127.0.0.1:53")
			if err != nil {
				return err
			}
			_, _ = c.Write([]byte(text))
			_ = c.Close()
		}
		_ = server.SetReadDeadline(time.Now().Add(30 * time.Second))
		n, err = server.Read(buf)
		return err
	}); err != nil {
		s.t.Fatal(err)
	}
	return string(buf[:n])
}

func TestInputChainsLetPacketsToTheProxiesPass(t *testing.T) {
	for _, tt := range []struct{ name, setup, list, chain string }{
		{
			"firewalld",
			"nft 'table inet firewalld { chain filter_INPUT { type filter hook input priority filter + 10; ct state invalid drop; reject; }; }'",
			"nft list table inet firewalld", "chain inet firewalld filter_INPUT",
		},
		{
			"ufw",
			"iptables-nft -N early; iptables-nft -A INPUT -j early; iptables-nft -A early -p udp -j DROP; iptables-nft -P INPUT DROP",
			"iptables-nft -S", "chain ip filter INPUT",
		},
		{
			"a chain of its own rejects",
			"nft 'table inet admin { chain last { reject; }; chain input { type filter hook input priority filter; jump last; }; }'",
			"nft list table inet admin", "chain inet admin input",
		},
		{
			"iptables-legacy",
			"iptables-legacy -N early; iptables-legacy -A INPUT -j early; iptables-legacy -A early -p udp -j DROP; iptables-legacy -P INPUT DROP",
			"iptables-legacy -S", "iptables-legacy chain INPUT",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSpace(t)
			s.run("ip link set lo up; " + tt.setup)
			before := s.run(tt.list)
			s.ensures("table inet varve", tt.chain)
			if got := s.arrivesFirst(); got != "proxy" {
				t.Errorf("%q has passed, want only the packet to the proxy:\n%s", got, s.run(tt.list))
			}
			if s.run(tt.list) == before {
				t.Error("the chain's owner does not list the rule")
			}
			if found, err := s.Find(config); err != nil || !slices.Contains(found, tt.chain) {
				t.Errorf("finds %q (%v), want %s", found, err, tt.chain)
			}
			if err := s.Remove(config); err != nil {
				t.Fatal(err)
			}
			if after := s.run(tt.list); after != before {
				t.Errorf("left\n%s\nwant as before\n%s", after, before)
			}
		})
	}
}
