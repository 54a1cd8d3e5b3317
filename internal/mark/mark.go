// Package mark marks the packets with which an agent probes containers and backends. Package ownprobe recognises them.
package mark

import (
	"errors"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// DSCP is in the IP header of each probe. It is from the pool for local use (RFC 2474, section 6).
	DSCP = 0b000111
	// EchoID is the identifier of the pings. Conntrack keeps it, but not the DSCP.
	EchoID = 0xfa7e
)

// Socket gives the packets of a socket the [DSCP]. It is a Control function for package net.
func Socket(network, _ string, c syscall.RawConn) error {
	level, option := unix.IPPROTO_IP, unix.IP_TOS
	if strings.HasSuffix(network, "6") {
		level, option = unix.IPPROTO_IPV6, unix.IPV6_TCLASS
	}
	var failed error
	err := c.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), level, option, DSCP<<2) })
	return errors.Join(err, failed)
}
