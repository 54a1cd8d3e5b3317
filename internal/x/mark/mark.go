// Package mark marks the packets with which an agent probes containers and backends. Package flows recognises them.
package mark

import (
	"errors"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/system"
)

const (
	// DSCP is in the IP header of each probe. It is from the pool for local use (RFC 2474, section 6).
	DSCP = 0b000111
	// EchoID is the identifier of the pings. Conntrack keeps it, but not the DSCP.
	EchoID = 0xfa7e
	// TCPQuery is the payload of a ping that asks whether a node resets TCP probes before its firewall sees them. Such a node
	// refuses the ping with the ICMP error "no route".
	TCPQuery = "tcp?"
)

// Marks of sockets, by which the host firewall knows the agent. Both are variants of MARK_PROBE in bpf/include/maps/abi.h.
const (
	probeMark   = 0xc02
	clusterMark = 0xc04
)

// Cluster marks a connection to the port of another agent, so that no policy for the node denies it. It is a Control
// function for package net.
func Cluster(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) { setMark(fd, clusterMark) })
}

func setMark(fd uintptr, mark int) {
	_ = system.SetMark(int(fd), mark) // it needs CAP_NET_ADMIN; a process without that is no agent, and the rules apply to it
}

// Socket gives the packets of a socket the [DSCP], and exempts them from the node's rules on their way to its own
// containers. It is a Control function for package net.
func Socket(network, _ string, c syscall.RawConn) error {
	level, option := unix.IPPROTO_IP, unix.IP_TOS
	if strings.HasSuffix(network, "6") {
		level, option = unix.IPPROTO_IPV6, unix.IPV6_TCLASS
	}
	var failed error
	err := c.Control(func(fd uintptr) {
		setMark(fd, probeMark)
		failed = unix.SetsockoptInt(int(fd), level, option, DSCP<<2)
	})
	return errors.Join(err, failed)
}
