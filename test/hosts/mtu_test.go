package hosts

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

func TestAnMTUThatDoesNotFitIsLowered(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2 := s.AddMachine("n1"), s.AddMachine("n2")
	s.IP(n1.NS, "link set eth0 mtu 1450")
	s.Start(n1, "--mtu=1500")
	plain := s.pod(n1, "plain")
	jumbo := s.podWithMTU(n1, "jumbo", 9000)
	small := s.podWithMTU(n1, "small", 1300)
	s.hasMTU(plain, 1450)
	s.hasMTU(jumbo, 1450)
	s.Prints(n1, "status -o wide", "containers have MTU 1450; lowered from --mtu 1500", "default/jumbo is lowered from 9000 to 1450")

	s.Start(n2, s.Invitation(n1, "--worker")...)
	s.hasMTU(plain, 1400)
	s.hasMTU(jumbo, 1400)

	s.IP(n1.NS, "link set eth0 mtu 1600")
	s.hasMTU(plain, 1500)
	s.hasMTU(jumbo, 1550)
	s.hasMTU(small, 1300)
	s.Prints(n1, "status -o wide", "containers have MTU 1500; the MTU of endpoint")

	far := s.pod(n2, "far")
	s.reaches(far.NS, small.addr, 80)
	s.wantFirstDatagram(far, small, 1400)
}

func (s *site) podWithMTU(m *testcluster.Machine, name string, mtu int) sitePod {
	s.Helper()
	c := s.Connect(m, name, name, fmt.Sprint("--mtu=", mtu))
	s.EchoTCP(c.NS, 80, c.IPv4)
	return sitePod{c.NS, c.IPv4}
}

// wantFirstDatagram sends one datagram that may be fragmented, and waits for it.
func (s *site) wantFirstDatagram(from, to sitePod, size int) {
	s.Helper()
	at := net.UDPAddrFromAddrPort(netip.AddrPortFrom(to.addr, 53))
	var server *net.UDPConn
	s.Must(to.Do(func() (err error) {
		server, err = net.ListenUDP("udp4", at)
		return err
	}))
	defer server.Close()
	s.Must(from.Do(func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		if err := unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DONT); err != nil {
			return err
		}
		return unix.Sendto(fd, make([]byte, size), 0, &unix.SockaddrInet4{Addr: to.addr.As4(), Port: at.Port})
	}))
	s.Must(server.SetReadDeadline(time.Now().Add(testwait.Patience)))
	got, err := server.Read(make([]byte, 2*size))
	if err != nil || got != size {
		s.Errorf("a datagram of %d bytes: %d have arrived: %v", size, got, err)
	}
}

// Containers cannot go below 1280, and Linux does not fragment a frame over IPv6. So only the MSS makes TCP fit.
func TestTCPFitsAnIPv6UnderlayOf1280(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	n1, n2 := s.AddMachine("n1"), s.AddMachine("n2")
	for _, m := range []*testcluster.Machine{n1, n2} {
		s.Must(m.OnlyIPv6(t.Context()))
		s.IP(m.NS, "link set eth0 mtu 1280")
	}
	s.Start(n1)
	s.Start(n2, s.Invitation(n1, "--worker")...)
	a, b := s.pod(n1, "a"), s.pod(n2, "b")
	for _, from := range []*testns.NS{a.NS, n1.NS} {
		s.reaches(from, b.addr, 80)
		conn, err := from.DialTCP(t.Context(), netip.AddrPortFrom(b.addr, 80))
		s.Must(err)
		s.Must(testns.RoundTrip(conn, strings.Repeat("x", 30_000), testwait.Patience), conn.Close())
	}
}
