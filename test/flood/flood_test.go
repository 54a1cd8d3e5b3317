// Package flood tests the real binary while one container, or a host outside, opens more flows than fit into
// the kernel's maps. Meanwhile the connections of another container, the victim, are measured. They must not
// be affected.
package flood

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const (
	// conntrackSmall is a small size for conntrack, so that a short flood fills it.
	conntrackSmall = 16384
	// idle is the number of idle connections for each protocol.
	idle = 50
	port = 7
	// A flood uses all source ports of one address, first towards one destination port, then towards the
	// next.
	firstPort, portsOfOne = 1024, 65536 - 1024
)

var (
	conntrackMax = flag.Int("ct-max", conntrackSmall, "the size of conntrack (--bpf-ct-max)")
	flows        = flag.Int("flows", 10*conntrackSmall, "how many flows somebody opens")
)

// stage has a node with an agent and four containers, and a host outside.
type stage struct {
	*testcluster.Kit
	client                           *api.Client
	node, outside                    *testns.NS
	victim, server, attacker, target *testns.NS
	addr                             map[*testns.NS]netip.Addr
}

func newStage(t *testing.T) *stage {
	t.Helper()
	s := &stage{Kit: testcluster.NewKit(t), addr: map[*testns.NS]netip.Addr{}}
	m := s.AddUnwired("node-1")
	s.client, s.node, s.outside = m.Client, m.NS, s.NewHost("outside")
	s.Wire(s.node, "uplink", s.outside, "eth0")
	s.IP(s.node, "link set uplink up", "addr add 198.51.100.1/24 dev uplink")
	s.IP(s.outside, "link set eth0 up", "addr add 198.51.100.2/24 dev eth0", "route add 10.244.0.0/24 via 198.51.100.1")
	s.addr[s.outside] = netip.MustParseAddr("198.51.100.2")
	s.Start(m, "--node-ip", "198.51.100.1", "--dns-proxy", "off", "--bpf-ct-max", fmt.Sprint(*conntrackMax))
	for name, into := range map[string]**testns.NS{"victim": &s.victim, "server": &s.server, "attacker": &s.attacker, "target": &s.target} {
		ns, addr := s.ConnectByAPI(m, name, map[string]string{"app": name})
		*into, s.addr[ns] = ns, addr
	}
	// So the server's packets reach the victim only if conntrack knows the connection.
	_, err := s.client.Policies.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: `{"apiVersion":"networking.k8s.io/v1","kind":"NetworkPolicy",
		"metadata":{"name":"closed"},"spec":{"podSelector":{"matchLabels":{"app":"victim"}},"policyTypes":["Ingress"]}}`}))
	s.Must(err)
	return s
}

// checks returns the checks in the status, by name.
func (s *stage) checks() (map[string]string, error) {
	r, err := s.client.Agent.Status(s.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return nil, err
	}
	all := map[string]string{}
	for _, c := range r.Msg.Checks {
		all[c.Name] = c.Message
	}
	return all, nil
}

// flood sends datagrams until stop is called, all from one port or each from another one. It returns their
// number.
func (s *stage) flood(from *testns.NS, ports int) (sent *atomic.Int64, stop func()) {
	s.Helper()
	return s.floodTo(from, s.target, ports)
}

// floodTo is like flood, with another destination.
func (s *stage) floodTo(from, to *testns.NS, ports int) (sent *atomic.Int64, stop func()) {
	s.Helper()
	var fd int
	err := from.Do(func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
		return err
	})
	s.Must(err)
	src, dst := s.addr[from].As4(), s.addr[to].As4()
	packet := make([]byte, 28) // headers of IPv4 and UDP; the kernel sets length and checksum
	packet[0], packet[8], packet[9] = 0x45, 64, unix.IPPROTO_UDP
	copy(packet[12:], src[:])
	copy(packet[16:], dst[:])
	binary.BigEndian.PutUint16(packet[24:], 8)
	sent = new(atomic.Int64)
	end, ended := make(chan struct{}), make(chan error)
	go func() {
		for i := 0; ; i++ {
			select {
			case <-end:
				ended <- nil
				return
			default:
			}
			flow := i / 2 % ports // each flow twice, since entries that are used again stay longer in an LRU map
			binary.BigEndian.PutUint16(packet[20:], uint16(firstPort+flow%portsOfOne))
			binary.BigEndian.PutUint16(packet[22:], uint16(firstPort+flow/portsOfOne))
			err := unix.Sendto(fd, packet, 0, &unix.SockaddrInet4{Addr: dst})
			if err != nil && !errors.Is(err, unix.ENOBUFS) {
				ended <- err
				return
			}
			sent.Add(1)
		}
	}()
	return sent, func() {
		s.Helper()
		close(end)
		if err := errors.Join(<-ended, unix.Close(fd)); err != nil {
			s.Errorf("flood: %v", err)
		}
	}
}

// pair is an idle connection between the victim and the server.
type pair struct {
	victim net.Conn
	push   func(string) error // sends a message from the server
}

// connect opens connections, and sends one message over each.
func (s *stage) connect() (pairs []pair) {
	s.Helper()
	at := netip.AddrPortFrom(s.addr[s.server], port+1)
	var tcp *net.TCPListener
	var udp *net.UDPConn
	err := s.server.Do(func() (err error) {
		if tcp, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at)); err != nil {
			return err
		}
		udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
		return err
	})
	s.Must(err)
	s.Cleanup(func() { _, _ = tcp.Close(), udp.Close() })
	buf := make([]byte, 8)
	for i := range 2 * idle {
		network := [2]string{"tcp", "udp"}[i%2]
		dial := map[string]func() (net.Conn, error){
			"tcp": func() (net.Conn, error) { return s.victim.DialTCP(s.Context(), at) },
			"udp": func() (net.Conn, error) { return s.victim.DialUDP(s.Context(), at) },
		}[network]
		c, err := dial()
		s.Must(err)
		s.Cleanup(func() { _ = c.Close() })
		if _, err := c.Write([]byte("hello")); err != nil {
			s.Fatal(err)
		}
		p := pair{victim: c}
		if network == "tcp" {
			server, err := tcp.Accept()
			s.Must(err)
			s.Cleanup(func() { _ = server.Close() })
			p.push = func(m string) error { _, err := server.Write([]byte(m)); return err }
		} else {
			_, from, err := udp.ReadFromUDPAddrPort(buf)
			s.Must(err)
			p.push = func(m string) error { _, err := udp.WriteToUDPAddrPort([]byte(m), from); return err }
		}
		pairs = append(pairs, p)
	}
	s.push(pairs, "before")
	return pairs
}

// push sends a message from the server over each connection, and checks that the victim gets it.
func (s *stage) push(pairs []pair, when string) {
	s.Helper()
	lost := map[string]int{}
	for _, p := range pairs {
		s.Must(p.push(when))
	}
	buf, deadline := make([]byte, 64), time.Now().Add(5*time.Second)
	for _, p := range pairs {
		_ = p.victim.SetReadDeadline(deadline)
		if n, err := p.victim.Read(buf); err != nil || string(buf[:n]) != when {
			lost[p.victim.LocalAddr().Network()]++
		}
	}
	if len(lost) > 0 {
		s.Errorf("%s the flood: of %d idle connections of each protocol lost: %v", when, idle, lost)
	}
}

// opening measures how long the victim needs for a new connection with a question and an answer. It returns
// the median of several, which must all succeed.
func (s *stage) opening() time.Duration {
	s.Helper()
	at := netip.AddrPortFrom(s.addr[s.server], port)
	var took []time.Duration
	for range 100 {
		began := time.Now()
		if err := s.victim.ExchangeTCP(at, 5*time.Second); err != nil {
			s.Errorf("a new connection: %v", err)
		}
		took = append(took, time.Since(began))
		if err := s.victim.ExchangeUDP(at, 5*time.Second); err != nil {
			s.Errorf("a question: %v", err)
		}
	}
	slices.Sort(took)
	return took[len(took)/2]
}

func TestAFloodHarmsNobodyElse(t *testing.T) {
	s := newStage(t)
	tcp, err := s.server.EchoTCP(netip.AddrPortFrom(s.addr[s.server], port))
	s.Must(err)
	defer tcp.Close()
	udp, err := s.server.EchoUDP(netip.AddrPortFrom(s.addr[s.server], port))
	s.Must(err)
	defer udp.Close()
	pairs := s.connect()
	for _, tt := range []struct {
		name   string
		from   *testns.NS
		blamed string
	}{
		{"of a container", s.attacker, "default/attacker has used up its share of connections:"},
		{"from outside", s.outside, "default/target has used up its share of connections to it:"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s.TB = t
			s.push(pairs, "before")
			// Compare with the same number of packets in a single flow, which needs the same processor time.
			// The best of several rounds counts, since other programs also use the processor.
			var calm, flooded time.Duration
			for range 5 {
				_, stop := s.flood(tt.from, 1)
				calm = s.opening()
				stop()
				_, stop = s.flood(tt.from, *flows)
				flooded = s.opening()
				stop()
				if flooded <= 2*calm {
					break
				}
			}
			s.push(pairs, "before")
			sent, stop := s.flood(tt.from, *flows)
			s.Eventually("the flood is larger than conntrack", func(context.Context) error {
				if n := sent.Load(); n < 2*int64(*flows) { // two packets for each flow
					return fmt.Errorf("%d datagrams sent", n)
				}
				return nil
			})
			s.push(pairs, "during")
			s.Eventually("status names who it is", func(context.Context) error {
				checks, err := s.checks()
				if err == nil && !strings.Contains(checks["shares"], tt.blamed) {
					err = fmt.Errorf("%q lacks %q", checks["shares"], tt.blamed)
				}
				return err
			})
			stop()
			t.Logf("a new connection took %v, and %v during a flood of %d flows", calm, flooded, sent.Load())
			if flooded > 2*calm {
				t.Errorf("a new connection took %v, and %v during the flood", calm, flooded)
			}
		})
	}
}

// All containers use one address of the node for connections to the outside. It has about 64,000 ports for
// each destination. A container that wants all of them must not block the others.
func TestNobodyTakesTheWayOut(t *testing.T) {
	s := newStage(t)
	at := netip.AddrPortFrom(s.addr[s.outside], firstPort)
	udp, err := s.outside.EchoUDP(at)
	s.Must(err)
	defer udp.Close()
	ask := func(when string) {
		t.Helper()
		lost := 0
		for range 20 {
			if err := s.victim.ExchangeUDP(at, 5*time.Second); err != nil {
				lost++
			}
		}
		if lost > 0 {
			t.Errorf("%s: %d of 20 questions to the outside have no answer", when, lost)
		}
	}
	ask("before")
	sent, stop := s.floodTo(s.attacker, s.outside, portsOfOne)
	s.Eventually("the flood has taken all ports that it could", func(context.Context) error {
		if n := sent.Load(); n < 2*portsOfOne {
			return fmt.Errorf("%d datagrams sent", n)
		}
		return nil
	})
	stop()
	// The kernel's entries for the flood stay for some time. Packets that wait at the server do not.
	s.Eventually("the server has read all", func(context.Context) error { return s.outside.ExchangeUDP(at, time.Second) })
	ask("after the flood")
	s.Eventually("status names who it was", func(context.Context) error {
		checks, err := s.checks()
		if want := "default/attacker has used up its share of connections beyond this node:"; err == nil && !strings.Contains(checks["shares"], want) {
			err = fmt.Errorf("%q lacks %q", checks["shares"], want)
		}
		return err
	})
}
