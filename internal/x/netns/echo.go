package netns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/echoserver"
)

// Echo is a server that sends back everything that it receives.
type Echo = echoserver.Server

// EchoTCP starts a TCP echo server inside the namespace. With port 0 it uses a free port.
func (n *NS) EchoTCP(at netip.AddrPort) (*Echo, error) {
	var l *net.TCPListener
	err := n.Do(func() (err error) {
		l, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("TCP echo %s in %s: %w", at, n.name, err)
	}
	return echoserver.TCP(l, nil), nil
}

// EchoUDP is like EchoTCP, for UDP.
func (n *NS) EchoUDP(at netip.AddrPort) (*Echo, error) {
	var c *net.UDPConn
	err := n.Do(func() (err error) {
		c, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("UDP echo %s in %s: %w", at, n.name, err)
	}
	return echoserver.UDP(c), nil
}

// echoBuffer is the size of the socket's buffer. It is large enough for the packets that arrive while a busy
// machine does not run the server.
const echoBuffer = 32 << 20

// EchoUDPEverywhere is like EchoUDP, but on all local addresses of the namespace, IPv4 and IPv6. These
// include addresses that only a route makes local. It answers from the address to which the packet was sent.
func (n *NS) EchoUDPEverywhere(port uint16) (*Echo, error) {
	at := netip.AddrPortFrom(netip.IPv6Unspecified(), port)
	var c *net.UDPConn
	err := n.Do(func() error {
		var lc net.ListenConfig
		lc.Control = func(_, _ string, raw syscall.RawConn) error {
			var set error
			err := raw.Control(func(fd uintptr) {
				set = errors.Join(unix.SetsockoptInt(int(fd), unix.SOL_IPV6, unix.IPV6_RECVPKTINFO, 1),
					unix.SetsockoptInt(int(fd), unix.SOL_IPV6, unix.IPV6_FREEBIND, 1),
					unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, echoBuffer))
			})
			return errors.Join(err, set)
		}
		pc, err := lc.ListenPacket(context.Background(), "udp", at.String())
		if err == nil {
			c = pc.(*net.UDPConn)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("UDP echo %s in %s: %w", at, n.name, err)
	}
	return echoserver.UDP(c), nil
}

// DialTCP opens a TCP connection from inside the namespace.
func (n *NS) DialTCP(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	return n.dial(ctx, "tcp", to)
}

// DialUDP opens a connected UDP socket inside the namespace.
func (n *NS) DialUDP(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	return n.dial(ctx, "udp", to)
}

func (n *NS) dial(ctx context.Context, network string, to netip.AddrPort) (net.Conn, error) {
	var c net.Conn
	err := n.Do(func() (err error) {
		var d net.Dialer
		c, err = d.DialContext(ctx, network, to.String())
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("from %s: %w", n.name, err)
	}
	return c, nil
}

// RoundTrip is [echoserver.RoundTrip].
func RoundTrip(c net.Conn, message string, timeout time.Duration) error {
	return echoserver.RoundTrip(c, message, timeout)
}

// ExchangeTCP opens a connection, makes one round trip, and closes it. It always sends at least one packet,
// even on a very busy machine.
func (n *NS) ExchangeTCP(to netip.AddrPort, timeout time.Duration) error {
	return n.exchange("tcp", to, timeout)
}

// ExchangeUDP is like ExchangeTCP for UDP: one datagram and one answer.
func (n *NS) ExchangeUDP(to netip.AddrPort, timeout time.Duration) error {
	return n.exchange("udp", to, timeout)
}

func (n *NS) exchange(network string, to netip.AddrPort, timeout time.Duration) error {
	var c net.Conn
	err := n.Do(func() (err error) {
		for begun := false; !begun; {
			// If the time ends before the dialer has a socket, it has sent nothing. Then try again.
			d := net.Dialer{Timeout: timeout, Control: func(string, string, syscall.RawConn) error {
				begun = true
				return nil
			}}
			if c, err = d.Dial(network, to.String()); err == nil || !os.IsTimeout(err) {
				break
			}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("from %s: %w", n.name, err)
	}
	return errors.Join(RoundTrip(c, "hello from "+n.name, timeout), c.Close())
}
