package netfilter

import (
	"errors"
	"net"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/nftables"
	"golang.org/x/sys/unix"
)

// held counts the tracked connections of each holder.
func (s *space) held() map[Holder]int {
	s.t.Helper()
	had := map[Holder]int{}
	if err := s.inNetns(func(*nftables.Conn) error {
		return eachConnection(config.Ranges, func(c *connection) { had[c.holder]++ })
	}); err != nil {
		s.t.Fatal(err)
	}
	return had
}

// containerSpace is a namespace with addresses of containers and tracked connections.
type containerSpace struct {
	*space
	source  int // source port of the last connection
	refused int // connections that the rules refused
}

// opens sends datagrams from one address to some ports of another one. For each port it
// uses as many source ports as there are flows. It counts the datagrams that the rules
// refuse.
func (s *containerSpace) opens(from, to netip.Addr, ports, flows int) {
	s.t.Helper()
	err := s.Do(func() error {
		for i := range ports * flows {
			s.source++
			source, target := netip.AddrPortFrom(from, uint16(1024+s.source)), netip.AddrPortFrom(to, uint16(1000+i/flows))
			c, err := net.DialUDP("udp", net.UDPAddrFromAddrPort(source), net.UDPAddrFromAddrPort(target))
			if err != nil {
				return err
			}
			_, err = c.Write([]byte("x"))
			if errors.Is(err, unix.EPERM) {
				s.refused++
				err = nil
			}
			if err := errors.Join(err, c.Close()); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

var sameAddr = cmp.Comparer(func(a, b netip.Addr) bool { return a == b })

func newContainerSpace(t *testing.T) *containerSpace {
	s := newSpace(t)
	s.run(`ip link set lo up; ip link add out type veth peer name far; ip link set out up; ip link set far up
ip addr add 10.244.0.2/32 dev lo; ip addr add 10.244.0.3/32 dev lo; ip addr add fd00:10:244::2/128 dev lo nodad
ip addr add 192.0.2.1/32 dev out; ip route add 198.51.100.0/24 dev out; ip neigh add 198.51.100.9 lladdr 02:00:00:00:00:01 dev out`)
	s.ensures("table inet varve")
	return &containerSpace{space: s}
}

var (
	greedy, quiet = netip.MustParseAddr("10.244.0.2"), netip.MustParseAddr("10.244.0.3")
	onSix         = netip.MustParseAddr("fd00:10:244::2")
	host, far     = netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("198.51.100.9")
)

func (s *space) trim(table, ports int) (all []Overuse) {
	s.t.Helper()
	if err := s.inNetns(func(*nftables.Conn) (err error) {
		all, err = trim(config.Ranges, table, ports)
		return err
	}); err != nil {
		s.t.Fatal(err)
	}
	return all
}

// TestTrimTable: only the container that fills the kernel's table loses connections.
func TestTrimTable(t *testing.T) {
	s := newContainerSpace(t)
	s.opens(greedy, host, 500, 1)
	s.opens(quiet, host, 20, 1)
	s.opens(onSix, onSix, 30, 1)
	s.opens(host, quiet, 10, 1)
	s.opens(host, host, 5, 1)
	want := map[Holder]int{{Addr: greedy}: 500, {Addr: quiet}: 20, {Addr: onSix}: 30, {quiet, true}: 10, {}: 5}
	if d := cmp.Diff(want, s.held(), sameAddr); d != "" {
		t.Fatal(d)
	}
	if all := s.trim(1000, 1000); len(all) > 0 {
		t.Errorf("%+v lost connections while there was room", all)
	}
	if d := cmp.Diff([]Overuse{{Holder: Holder{Addr: greedy}, Had: 500, Limit: 200, Removed: 300}}, s.trim(530, 1000), sameAddr); d != "" {
		t.Error(d)
	}
	want[Holder{Addr: greedy}] = 200
	if d := cmp.Diff(want, s.held(), sameAddr); d != "" {
		t.Error(d)
	}
}

// TestTrimPorts: a container that uses too many of the node's ports for one destination
// loses connections there, but keeps the others.
func TestTrimPorts(t *testing.T) {
	s := newContainerSpace(t)
	s.opens(greedy, far, 1, 90)
	s.opens(quiet, far, 1, 10)
	s.opens(greedy, far, 50, 1) // one more to the same port, and 49 to others
	if d := cmp.Diff([]Overuse{{Holder: Holder{Addr: greedy}, Had: 91, Limit: 40, Removed: 51}}, s.trim(1000, 100), sameAddr); d != "" {
		t.Error(d)
	}
	if d := cmp.Diff(map[Holder]int{{Addr: greedy}: 89, {Addr: quiet}: 10}, s.held(), sameAddr); d != "" {
		t.Error(d)
	}
}

// TestOpeningTooFast: a container cannot open connections faster than its limit, is
// reported, and does not slow down others.
func TestOpeningTooFast(t *testing.T) {
	s := newContainerSpace(t)
	limited := config
	limited.opening = connRateLimit{burst: 200, perSecond: 1}
	s.run("nft delete table inet varve")
	if _, err := s.Ensure(limited); err != nil {
		t.Fatal(err)
	}
	s.opens(greedy, far, 1, 1000)
	if held := s.held()[Holder{Addr: greedy}]; s.refused == 0 || held < 200 || held+s.refused != s.source {
		t.Errorf("%d connections of %d, and %d refused", held, s.source, s.refused)
	}
	before := s.refused
	s.opens(quiet, far, 1, 100)
	if n := s.held()[Holder{Addr: quiet}]; n != 100 || s.refused != before {
		t.Errorf("%d connections of the other, want 100", n)
	}
	all, err := s.EnforceShares()
	if d := cmp.Diff([]Overuse{{Holder: Holder{Addr: greedy}, Refused: uint64(s.refused)}}, all, sameAddr); d != "" || err != nil {
		t.Errorf("%v, named: %s", err, d)
	}
}

// Containers that open many connections to the port for agents on other nodes must leave room for the node's own agent.
// A container that exceeds its share must be reported.
func TestCallingNodes(t *testing.T) {
	s := newContainerSpace(t)
	nodes := config
	nodes.ClusterPort = 4747
	if _, err := s.Ensure(nodes); err != nil {
		t.Fatal(err)
	}
	calls := func(from netip.Addr, times int) (admitted int) {
		t.Helper()
		if err := s.Do(func() error {
			for range times {
				c, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK, 0)
				if err != nil {
					return err
				}
				s.source++
				err = unix.Bind(c, &unix.SockaddrInet4{Addr: from.As4(), Port: 1024 + s.source})
				if cerr := unix.Connect(c, &unix.SockaddrInet4{Addr: far.As4(), Port: int(nodes.ClusterPort)}); !errors.Is(cerr, unix.EINPROGRESS) {
					err = errors.Join(err, cerr)
				}
				if err := errors.Join(err, unix.Close(c)); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		held := s.held()
		return held[Holder{Addr: from}] + held[Holder{}] // the host's own connections have no holder
	}
	if n := calls(greedy, 1000); n < int(clusterPortLimitEach.burst) || n == 1000 {
		t.Errorf("one container opened %d connections, want little more than %d", n, clusterPortLimitEach.burst)
	}
	if all, err := s.EnforceShares(); err != nil || len(all) != 1 || all[0].Addr != greedy {
		t.Errorf("reported %+v (%v), want %s", all, err, greedy)
	}
	tried, admitted := 0, 0
	for next := quiet; next != netip.MustParseAddr("10.244.0.20"); next = next.Next() {
		s.run("ip addr replace " + next.String() + "/32 dev lo")
		tried += int(clusterPortLimitEach.burst)
		admitted += calls(next, int(clusterPortLimitEach.burst))
	}
	if admitted == tried {
		t.Errorf("all containers together opened %d connections, want little more than %d", admitted, clusterPortLimitAll.burst)
	}
	if n := calls(host, 500); n != 500 {
		t.Errorf("the node itself opened %d connections, want 500", n)
	}
}

// The kernel must not track the encrypted tunnel to another node, but everything else as before.
func TestEncryptedTunnel(t *testing.T) {
	s := newContainerSpace(t)
	encrypting := config
	encrypting.Encrypted = Encrypted{Nodes: []netip.Addr{far, onSix}, Port: 1000}
	if _, err := s.Ensure(encrypting); err != nil {
		t.Fatal(err)
	}
	s.opens(host, far, 2, 10) // ports 1000 and 1001
	s.opens(host, quiet, 1, 5)
	if d := cmp.Diff(map[Holder]int{{}: 10, {quiet, true}: 5}, s.held(), sameAddr); d != "" {
		t.Error(d)
	}
}
