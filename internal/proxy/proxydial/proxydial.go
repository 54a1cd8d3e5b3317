// Package proxydial opens the TCP connections of the proxies to servers. They have the address of the proxy's client.
package proxydial

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A server on this host and the proxy accept their connections in one network namespace, at the same address and
// port. So the proxy's source port must differ from each port that the client uses for that server, now or later.
// These ports are above the ephemeral ports of Linux, which end at 60999 by default.
const (
	firstHostPort = 61000
	hostPorts     = 1<<16 - firstHostPort
	hostPortTries = 16
)

// Dialer has the settings of a connection.
type Dialer struct {
	// Mark is the socket's mark.
	Mark uint32
	// Timeout and KeepAlive are as in [net.Dialer].
	Timeout, KeepAlive time.Duration
}

// Dial connects to a server from an address that need not be the host's. It needs CAP_NET_ADMIN.
func (d Dialer) Dial(ctx context.Context, from netip.Addr, server netip.AddrPort) (*net.TCPConn, error) {
	if isOnHost(server.Addr()) {
		for range hostPortTries {
			port := uint16(firstHostPort + rand.IntN(hostPorts))
			conn, err := d.dialFrom(ctx, netip.AddrPortFrom(from, port), server)
			if !errors.Is(err, unix.EADDRINUSE) && !errors.Is(err, unix.EADDRNOTAVAIL) {
				return conn, err
			}
		}
	}
	return d.dialFrom(ctx, netip.AddrPortFrom(from, 0), server)
}

// dialFrom lets the kernel choose the port if that of from is 0.
func (d Dialer) dialFrom(ctx context.Context, from, server netip.AddrPort) (*net.TCPConn, error) {
	dialer := net.Dialer{Timeout: d.Timeout, KeepAlive: d.KeepAlive, Control: d.control(from)}
	dialer.SetMultipathTCP(false)
	return dialer.DialTCP(ctx, "tcp", from, server)
}

func (d Dialer) control(from netip.AddrPort) func(network, address string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var err error
		controlErr := c.Control(func(fd uintptr) { err = d.setUp(int(fd), from) })
		return errors.Join(controlErr, err)
	}
}

// setUp lets one port serve a connection to each server. Otherwise a client's connections, and their minute in
// TIME_WAIT, would take the ports from the node's other programs.
func (d Dialer) setUp(fd int, from netip.AddrPort) error {
	level, transparent := unix.SOL_IP, unix.IP_TRANSPARENT
	if from.Addr().Is6() {
		level, transparent = unix.SOL_IPV6, unix.IPV6_TRANSPARENT
	}
	err := errors.Join(unix.SetsockoptInt(fd, level, transparent, 1), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, int(d.Mark)))
	if from.Port() == 0 {
		return errors.Join(err, unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1))
	}
	return errors.Join(err, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1))
}

// isOnHost reports whether a socket can have an address. With the sysctl ip_nonlocal_bind, that is true of each one.
// If no socket can be made, the connection fails too.
func isOnHost(a netip.Addr) bool {
	family, at := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: a.As16()})
	if a.Is4() {
		family, at = unix.AF_INET, &unix.SockaddrInet4{Addr: a.As4()}
	}
	fd, err := unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return !errors.Is(unix.Bind(fd, at), unix.EADDRNOTAVAIL)
}
