package bpf

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// site is a node that serves the machine out, for tests that change the links between them.
type site struct {
	*node
	out     *testns.NS
	uplinks *Uplinks
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{node: newNode(t)}
	s.out, s.uplinks = s.attachOutside(t, 61000)
	addrs := s.o.Maps()["service_ips"]
	for six, a := range balancer {
		s.put(addrs, abi.IPCacheKey{Addr: abi.AddrFrom(a)}, uint8(1))
		s.put(s.o.IPCache, abi.IPCacheKey{Addr: abi.AddrFrom(here[six])}, abi.IPCacheValue{Peer: uint64(abi.IdentityHost)})
	}
	s.attach(t, "uplink")
	return s
}

func runIn(t *testing.T, ns *testns.NS, format string, args ...any) {
	t.Helper()
	if text, err := ns.Output(t.Context(), "sh", "-ec", fmt.Sprintf(format, args...)); err != nil {
		t.Fatal(text, err)
	}
}

// upAtOnce is a script for runIn. Its argument is an interface.
const upAtOnce = "echo 0 >/proc/sys/net/ipv6/conf/%[1]s/accept_dad; ip link set %[1]s up"

func (s *site) link(t *testing.T, name string) (l *net.Interface) {
	t.Helper()
	do(t, s.ns, func() (err error) { l, err = net.InterfaceByName(name); return err })
	return l
}

// attach makes an interface one for clients of services.
func (s *site) attach(t *testing.T, name string) {
	t.Helper()
	l, attach := s.link(t, name), s.uplinks.Attach
	if len(l.HardwareAddr) == 0 {
		attach = s.uplinks.AttachAnyLink
	}
	_, sources := s.uplinks.Masquerade()
	s.put(sources, uint32(l.Index), [2]abi.Addr{abi.AddrFrom(here[false]), abi.AddrFrom(here[true])})
	do(t, s.ns, func() error { return attach(l.Index) })
}

// addLink connects both machines once more, by "veth" or "tun". Both ends have the given name.
func (s *site) addLink(t *testing.T, kind, name string) {
	t.Helper()
	if kind == "veth" {
		runIn(t, s.ns, "ip link add %[1]s type veth peer name %[1]s netns %s", name, s.out.Path())
	} else {
		ends := []*os.File{openTun(t, s.ns, name), openTun(t, s.out, name)}
		var relays sync.WaitGroup
		for i, from := range ends {
			relays.Go(func() {
				for b := make([]byte, 1<<16); ; {
					n, err := from.Read(b)
					if err != nil {
						return
					}
					_, _ = ends[1-i].Write(b[:n]) // it may be down
				}
			})
		}
		t.Cleanup(func() { _ = errors.Join(ends[0].Close(), ends[1].Close()); relays.Wait() })
	}
	runIn(t, s.ns, upAtOnce, name)
	runIn(t, s.out, upAtOnce+"; ip address add 198.18.0.1/32 dev %[1]s; ip address add fe80::1/64 dev %[1]s", name)
	s.attach(t, name)
}

func openTun(t *testing.T, ns *testns.NS, name string) *os.File {
	t.Helper()
	var fd int
	do(t, ns, func() error {
		request, err := unix.NewIfreq(name)
		if err != nil {
			return err
		}
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
		if err != nil {
			return fmt.Errorf("/dev/net/tun: %w", err)
		}
		return unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	})
	return os.NewFile(uintptr(fd), name)
}

// sendThrough lets out send its packets for services through a link from addLink.
func (s *site) sendThrough(t *testing.T, name string) {
	t.Helper()
	for _, a := range balancer {
		runIn(t, s.out, "ip route replace %s dev %s", a, name)
		if mac := s.link(t, name).HardwareAddr; len(mac) > 0 {
			runIn(t, s.out, "ip neighbour replace %s dev %s lladdr %s", a, name, mac)
		}
	}
}

// farNode is the other end of the node's tunnel. It has the containers remote4 and remote6.
type farNode struct{ *net.UDPConn }

const vxlanHeader = "\x08\x00\x00\x00\x00\x00\x00\x00"

func (s *site) addTunnel(t *testing.T) farNode {
	t.Helper()
	runIn(t, s.ns, "ip link add %[1]s address %[2]s arp off type vxlan external dstport 8472; "+upAtOnce+
		"; ip route add %[3]s dev %[1]s; ip route add %[4]s dev %[1]s; ip address add 198.18.1.1/32 dev %[1]s",
		"tunnel", net.HardwareAddr(abi.OverlayMAC[:]), remote4, remote6)
	for a, flags := range map[netip.Addr]uint32{there[false]: abi.TunnelNode, remote4: 0, remote6: 0} {
		s.put(s.o.Maps()["tunnels"], abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(a)},
			abi.Tunnel{Node: 1, IPv4: there[false].As4(), Flags: flags})
	}
	device := abi.Overlay{Ifindex: uint32(s.link(t, "tunnel").Index), PortBE: portBE(8472), EnableIPv4: true}
	do(t, s.ns, func() error { return s.o.AttachOverlay(device) })
	return farNode{listenIn(t, s.out, netip.AddrPortFrom(there[false], 8472))}
}

func (f farNode) send(t *testing.T, frames ...frame) {
	t.Helper()
	for _, inner := range frames {
		inner.srcMAC, inner.dstMAC = mac{2, 0, 0, 0, 0, 9}, abi.OverlayMAC
		if _, err := f.WriteToUDPAddrPort(append([]byte(vxlanHeader), inner.bytes()...), netip.AddrPortFrom(here[false], 8472)); err != nil {
			t.Fatal(err)
		}
	}
}

// sourcePort waits for a short datagram with this content, and returns its source port.
func (f farNode) sourcePort(t *testing.T, content string) uint16 {
	t.Helper()
	for {
		b, _ := receiveFrom(t, f.UDPConn)
		if at := bytes.Index(b, []byte(content)) - 8; at > 0 {
			return uint16(b[at])<<8 | uint16(b[at+1])
		}
	}
}

func listenIn(t *testing.T, ns *testns.NS, at netip.AddrPort) (c *net.UDPConn) {
	t.Helper()
	do(t, ns, func() (err error) { c, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(at)); return err })
	t.Cleanup(func() { c.Close() })
	return c
}

func addressOf(c net.Conn) netip.AddrPort { return netip.MustParseAddrPort(c.LocalAddr().String()) }

func receiveFrom(t *testing.T, c net.Conn) ([]byte, netip.AddrPort) {
	t.Helper()
	b := make([]byte, 1<<16)
	err := c.SetReadDeadline(time.Now().Add(wait))
	n, from, failed := c.(*net.UDPConn).ReadFromUDPAddrPort(b)
	if err := errors.Join(err, failed); err != nil {
		t.Fatal(err)
	}
	return b[:n], from
}

func sendText(t *testing.T, c io.Writer, text string) {
	t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
}

func expectText(t *testing.T, c net.Conn, want string) netip.AddrPort {
	t.Helper()
	got, from := receiveFrom(t, c)
	if string(got) != want {
		t.Fatalf("%s got %d bytes %.20q, want %d bytes %.20q", c.LocalAddr(), len(got), got, len(want), want)
	}
	return from
}

// backendPlace is a place for backends of a site.
type backendPlace struct {
	name  string
	ns    *testns.NS
	addr  netip.Addr
	flags uint8
}

func (s *site) places(v family) []backendPlace {
	six := v.host.Is6()
	return []backendPlace{
		{"container", s.pods[1], v.of(s.b), abi.BackendHere},
		{"other machine", s.out, there[six], 0},
		{"host", s.ns, here[six], abi.BackendHere | abi.BackendHost},
	}
}

func (v family) remoteContainer() netip.Addr {
	return map[bool]netip.Addr{false: remote4, true: remote6}[v.host.Is6()]
}
