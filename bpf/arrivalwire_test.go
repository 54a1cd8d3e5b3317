package bpf

import (
	"context"
	"errors"
	"math/bits"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// addTable gives the node the agent's nftables table. Only a counts as a container there.
func (s *site) addTable(t *testing.T, c netfilter.Config) {
	t.Helper()
	ns, err := os.Open(s.ns.Path())
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	c.Table = "varve"
	c.Interfaces = "a"
	c.LeaveOthers = true
	if _, err := netfilter.New(ns).Ensure(c); err != nil {
		t.Fatal(err)
	}
}

// shareFrames opens sockets that keep a copy of each frame, before and after the programs, as a monitor does. Then
// Linux cannot send the old fragments of a reassembled datagram, and makes new ones.
func (s *site) shareFrames(t *testing.T) {
	t.Helper()
	for _, protocol := range []uint16{unix.ETH_P_ALL, unix.ETH_P_IPV6} {
		tap(t, s.ns, protocol, 0)
	}
}

// tap returns a socket that gets the frames of an interface; 0: of all.
func tap(t *testing.T, ns *testns.NS, protocol uint16, ifindex int) *os.File {
	t.Helper()
	var fd int
	do(t, ns, func() (err error) {
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		if err != nil {
			return err
		}
		at := &unix.SockaddrLinklayer{Protocol: bits.ReverseBytes16(protocol), Ifindex: ifindex}
		return errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20), unix.Bind(fd, at))
	})
	f := os.NewFile(uintptr(fd), "tap")
	t.Cleanup(func() { f.Close() })
	return f
}

// longSender sends threeParts to port 5000 of b, each time as a new flow.
type longSender struct {
	name  string
	class uint64 // as which policy must see it
	send  func(t *testing.T)
}

func sendLong(ns *testns.NS, from, to netip.Addr, port uint16) func(*testing.T) {
	return func(t *testing.T) {
		conn := dialFrom(t, ns, udp, netip.AddrPortFrom(from, 0), netip.AddrPortFrom(to, port))
		sendText(t, conn, threeParts)
	}
}

// wantClass checks that the sender's datagram arrives if b allows its class, and not if b allows all others.
func (s *site) wantClass(t *testing.T, v family, server *net.UDPConn, sender longSender) {
	t.Helper()
	var others []row
	for _, class := range []uint64{uint64(abi.IdentityHost), uint64(abi.ClassPod), v.world} {
		if class != sender.class {
			others = append(others, allow(class, udp, 5000))
		}
	}
	s.enforce(&s.b, abi.Ingress, allow(sender.class, udp, 5000))
	if got := s.fateOf(t, server, sender); got != "arrives" {
		t.Errorf("its class is allowed: %s", got)
	}
	s.enforce(&s.b, abi.Ingress, others...)
	if got := s.fateOf(t, server, sender); got != abi.PolicyDefaultDeny.String() {
		t.Errorf("only the other classes are allowed: %s", got)
	}
}

// fateOf lets the sender send, and returns "arrives" or the reason of a drop.
func (s *site) fateOf(t *testing.T, server *net.UDPConn, sender longSender) (fate string) {
	t.Helper()
	before := s.counters()
	sender.send(t)
	testwait.Within(t, wait, "the datagram", func(context.Context) error {
		now := s.counters()
		for _, reason := range []abi.Reason{abi.PolicyDefaultDeny, abi.SpoofedAddress, abi.TunnelSource} {
			if name := counterName(reason, abi.Ingress); now[name] > before[name] {
				fate = reason.String()
				return nil
			}
		}
		if err := server.SetReadDeadline(time.Now().Add(10 * time.Millisecond)); err != nil {
			return err
		}
		fate = "arrives"
		_, err := server.Read(make([]byte, len(threeParts)))
		return err
	})
	return fate
}

// published leads the ports 5000 and 5001 to b, as other programs do. Packets to 5001 get the host's address.
const published = `table inet published {
	chain in { type nat hook prerouting priority dstnat; udp dport 5000-5001 dnat ip to 10.1.0.2:5000;
	udp dport 5000-5001 dnat ip6 to [fd00::2]:5000; }
	chain out { type nat hook postrouting priority srcnat; meta l4proto udp ct original proto-dst 5001 jump hide; }
	chain hide { snat ip to 10.1.0.254; snat ip6 to fd00::fe; }
}`

// Netfilter reassembles a datagram, and the host sends it on in new fragments. Policy must see the same sender.
func TestWireSenderOfReassembled(t *testing.T) {
	s := newSite(t)
	far := s.addTunnel(t)
	for _, a := range []netip.Addr{s.b.v4, s.b.v6} {
		s.put(s.o.Maps()["tunnels"], abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(a)}, abi.Tunnel{Flags: abi.TunnelHere})
	}
	s.addTable(t, netfilter.Config{})
	runIn(t, s.ns, "nft '%s'", published)
	s.shareFrames(t)
	s.addUnwatched(t)
	server := listenIn(t, s.pods[1], netip.AddrPortFrom(netip.IPv6Unspecified(), 5000))
	id := uint16(1000)
	for name, flags := range map[string]uint16{"own": 0, "adopted": abi.EndpointAdopted} {
		s.b.value.Flags = flags
		t.Run(name, func(t *testing.T) {
			families(t, func(t *testing.T, v family) {
				node, pods := here[v.host.Is6()], uint64(abi.ClassPod)
				for _, sender := range []longSender{
					{"host", uint64(abi.IdentityHost), sendLong(s.ns, v.host, v.of(s.b), 5000)},
					{"outside", v.world, sendLong(s.out, v.outside, node, 5000)},
					{"outside, hidden", v.world, sendLong(s.out, v.outside, node, 5001)},
					{"interface without programs, hidden", v.world, sendLong(s.out, unwatched[v.host.Is6()], v.host, 5001)},
					{"container", pods, sendLong(s.pods[0], v.of(s.a), node, 5000)},
					{"container, hidden", pods, sendLong(s.pods[0], v.of(s.a), node, 5001)},
					{"container of another node", pods, func(t *testing.T) {
						id++
						whole := v.in(v.remote, s.b, udp, id, 5000, 0)
						whole.payload = make([]byte, 1376)
						far.send(t, whole.split(id, 0, 1360)...)
					}},
				} {
					t.Run(sender.name, func(t *testing.T) { s.wantClass(t, v, server, sender) })
				}
			})
		})
	}
}

// unwatched are the addresses of out behind the link from addUnwatched.
var unwatched = map[bool]netip.Addr{false: netip.MustParseAddr("192.0.2.9"), true: netip.MustParseAddr("2001:db8:9::9")}

// addUnwatched connects both machines by a link that has no programs. out reaches host4 and host6 through it.
func (s *site) addUnwatched(t *testing.T) {
	t.Helper()
	runIn(t, s.ns, "ip link add %[1]s type veth peer name %[1]s netns %s; "+upAtOnce, "plain", s.out.Path())
	runIn(t, s.out, upAtOnce, "plain")
	for six, host := range map[bool]netip.Addr{false: host4, true: host6} {
		runIn(t, s.ns, "ip address add %s dev plain; ip route add %s dev plain", host, unwatched[six])
		runIn(t, s.out, "ip address add %s dev plain; ip route add %s dev plain", unwatched[six], host)
	}
}

// A bridge leaves the socket of another container on a packet, and takes that of the host from the copies that it floods.
func TestWireSenderOnBridge(t *testing.T) {
	s := newSite(t)
	if _, err := os.Stat("/proc/sys/net/bridge"); err != nil {
		runIn(t, s.ns, "modprobe br_netfilter")
	}
	other := newNS(t, "other")
	const bridgeMAC = "02:00:00:00:00:b0"
	for _, script := range []string{
		"ip link add br0 address " + bridgeMAC + " type bridge mcast_snooping 0 nf_call_iptables 1 nf_call_ip6tables 1",
		"ip link add first master br0 up type veth peer name eth0 netns " + other.Path(),
		"ip link set dev b master br0; bridge link set dev b learning off",
		"ip link add last master br0 up type veth peer name tail; ip link set tail up",
	} {
		runIn(t, s.ns, "%s", script)
	}
	runIn(t, s.ns, upAtOnce, "br0")
	runIn(t, other, upAtOnce, "eth0")
	for six, b := range map[bool]netip.Addr{false: s.b.v4, true: s.b.v6} {
		const reach = "ip route replace %[1]s dev %[2]s; ip neighbour replace %[1]s dev %[2]s lladdr %[3]s"
		runIn(t, s.ns, "ip route del %[1]s dev b; ip route add %[4]s dev br0; "+reach, b, "br0", net.HardwareAddr(s.b.mac[:]), unwatched[six])
		runIn(t, other, "ip address add %[4]s dev eth0; "+reach, b, "eth0", net.HardwareAddr(s.b.mac[:]), unwatched[six])
		runIn(t, other, reach, here[six], "eth0", bridgeMAC)
	}
	s.addTable(t, netfilter.Config{})
	runIn(t, s.ns, "nft '%s'", published)
	s.shareFrames(t)
	s.b.value.Flags = abi.EndpointAdopted
	server := listenIn(t, s.pods[1], netip.AddrPortFrom(netip.IPv6Unspecified(), 5000))
	for _, way := range []string{"flooded", "forwarded"} {
		if way == "forwarded" {
			runIn(t, s.ns, "bridge fdb replace %s dev b master static", net.HardwareAddr(s.b.mac[:]))
		}
		t.Run(way, func(t *testing.T) {
			families(t, func(t *testing.T, v family) {
				six := v.host.Is6()
				for _, sender := range []longSender{
					{"host", uint64(abi.IdentityHost), sendLong(s.ns, v.host, v.of(s.b), 5000)},
					{"neighbour", v.world, sendLong(other, unwatched[six], v.of(s.b), 5000)},
					{"neighbour, translated", v.world, sendLong(other, unwatched[six], here[six], 5000)},
					{"neighbour, hidden", v.world, sendLong(other, unwatched[six], here[six], 5001)},
				} {
					t.Run(sender.name, func(t *testing.T) { s.wantClass(t, v, server, sender) })
				}
			})
		})
	}
}

// The host's rules for egress apply to its own long datagrams, and not to those that it forwards with its address.
func TestWireHostRulesForReassembled(t *testing.T) {
	s := newSite(t)
	runIn(t, s.ns, "nft 'table inet t { chain out { type nat hook postrouting priority srcnat; iifname a masquerade; }; }'")
	s.shareFrames(t)
	host := pod{ifindex: 1, value: abi.EndpointValue{Identity: abi.IdentityHost}}
	s.enforce(&host, abi.Egress)
	families(t, func(t *testing.T, v family) {
		six := v.host.Is6()
		server := listenIn(t, s.out, netip.AddrPortFrom(there[six], 0))
		own := dialFrom(t, s.ns, udp, netip.AddrPortFrom(here[six], 0), addressOf(server))
		if _, err := own.Write([]byte(strings.Repeat("host", 1000))); err != nil && !errors.Is(err, unix.ENOBUFS) {
			t.Fatal(err)
		}
		sendLong(s.pods[0], v.of(s.a), there[six], addressOf(server).Port())(t)
		expectText(t, server, threeParts)
	})
}

// With SYNPROXY, Linux makes the SYN of a client outside. It has no incoming interface, but is not the host's.
func TestWireSynProxy(t *testing.T) {
	s := newSite(t)
	runIn(t, s.ns, `echo 0 >/proc/sys/net/netfilter/nf_conntrack_tcp_loose; nft 'table inet t {
		chain raw { type filter hook prerouting priority raw; tcp dport 80 tcp flags syn notrack; }
		chain forward { type filter hook forward priority 0; tcp dport 80 ct state invalid,untracked synproxy mss 1200; }
	}'`)
	s.b.value.Flags = abi.EndpointAdopted
	s.enforce(&s.b, abi.Ingress, allow(uint64(abi.IdentityHost), tcp, 80))
	denied := counterName(abi.PolicyDefaultDeny, abi.Ingress)
	families(t, func(t *testing.T, v family) {
		before := s.counters()[denied]
		dialFrom(t, s.out, tcp, netip.AddrPortFrom(v.outside, 0), netip.AddrPortFrom(v.of(s.b), 80))
		testwait.Within(t, wait, "the drop of the SYN", func(context.Context) error {
			if s.counters()[denied] == before {
				return errors.New("nothing was denied")
			}
			return nil
		})
	})
}
