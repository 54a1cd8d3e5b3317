package hostnet

import (
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// ListenAhead returns a configuration that can listen at an address which the host does not have yet. It warns of such
// an address.
func ListenAhead(logger *slog.Logger) net.ListenConfig {
	return net.ListenConfig{Control: func(network, address string, c syscall.RawConn) error {
		if at, err := netip.ParseAddrPort(address); err == nil && at.Addr().IsGlobalUnicast() {
			if have, err := Addresses(); err == nil && !slices.Contains(have, at.Addr()) { // only for the warning
				logger.Warn("no interface has this address; the agent answers there as soon as one does", "address", address)
			}
		}
		return FreeBind(network, address, c)
	}}
}

// FreeBind lets a socket bind to an address that the host does not have. It is for [net.ListenConfig.Control].
func FreeBind(_, _ string, c syscall.RawConn) error {
	var failed error
	err := c.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1) }) // also for IPv6
	return errors.Join(err, failed)
}

// Mark returns a function that gives a socket's packets a mark. It is for [net.ListenConfig.Control].
func Mark(mark int) func(network, address string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var failed error
		err := c.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, mark) })
		return errors.Join(err, failed)
	}
}
