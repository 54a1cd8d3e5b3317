package probe

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/x/echo"
	"github.com/varve-net/varve/internal/x/mark"
)

// TCPResult says what has become of a TCP probe.
type TCPResult int

// The results of a TCP probe.
const (
	TCPUntested TCPResult = iota // the probe has not left this node, or says nothing about the network
	TCPAnswered                  // with a reset, or by a listener
	TCPLost
)

// TCP is the result of a TCP probe.
type TCP struct {
	Result  TCPResult
	Latency time.Duration // for TCPAnswered
}

// Connect opens a TCP connection to another node's gateway address, and waits for the answer until ctx ends.
// It uses a socket of the kernel, so that the NIC's offloads handle the packet like one of an application.
func Connect(ctx context.Context, to netip.AddrPort) TCP {
	return connect(ctx, netip.Addr{}, to, mark.Cluster)
}

// ConnectByTunnel is like [Connect], but takes the tunnel also on a native node. from is the gateway address of this node.
func ConnectByTunnel(ctx context.Context, from netip.Addr, to netip.AddrPort) TCP {
	return connect(ctx, from, to, hostnet.Mark(abi.MarkByTunnel))
}

func connect(ctx context.Context, from netip.Addr, to netip.AddrPort, setMark func(string, string, syscall.RawConn) error) TCP {
	dialer := &net.Dialer{Control: func(network, address string, c syscall.RawConn) error {
		return errors.Join(mark.Socket(network, address, c), setMark(network, address, c))
	}}
	var local netip.AddrPort
	if from.IsValid() {
		local = netip.AddrPortFrom(from, 0)
	}
	began := time.Now()
	conn, err := dialer.DialTCP(ctx, "tcp", local, to)
	latency := time.Since(began)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	if err == nil || errors.Is(err, syscall.ECONNREFUSED) {
		return TCP{Result: TCPAnswered, Latency: latency}
	}
	timedOut := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
	if timedOut && leavesHost(context.WithoutCancel(ctx), dialer, from, to) {
		return TCP{Result: TCPLost}
	}
	return TCP{Result: TCPUntested}
}

// leavesHost reports whether this host's own firewall lets a SYN out. A TCP socket hides such a drop, but a raw socket
// returns EPERM. It does not wait.
func leavesHost(ctx context.Context, dialer *net.Dialer, from netip.Addr, to netip.AddrPort) bool {
	conn, err := dialer.DialIP(ctx, "ip:6", from, to.Addr())
	if err != nil {
		return false
	}
	defer conn.Close()
	source, _ := netip.ParseAddr(conn.LocalAddr().String()) // a connected socket has an address
	_, err = conn.Write(synSegment(source.Unmap(), to))
	return err == nil
}

// synSegment returns a TCP header with the flag SYN.
func synSegment(from netip.Addr, to netip.AddrPort) []byte {
	const (
		length     = 20
		sourcePort = 61000 // the first one above Linux's ephemeral ports
		flagSYN    = 2
	)
	segment := make([]byte, length)
	binary.BigEndian.PutUint16(segment, sourcePort)
	binary.BigEndian.PutUint16(segment[2:], to.Port())
	segment[12] = length / 4 << 4
	segment[13] = flagSYN
	binary.BigEndian.PutUint16(segment[14:], 1024) // the window
	pseudoHeader := slices.Concat(from.AsSlice(), to.Addr().AsSlice(), []byte{0, syscall.IPPROTO_TCP, 0, length})
	binary.BigEndian.PutUint16(segment[16:], echo.Checksum(slices.Concat(pseudoHeader, segment)))
	return segment
}
