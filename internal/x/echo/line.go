package echo

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// Line pings one address, and never waits. Answers stay in the kernel until [Line.Answered] reads them. So a busy
// process cannot miss one.
type Line struct {
	conn *net.IPConn
	ipv4 bool
	id   uint16
}

// Dial opens a line. It needs CAP_NET_RAW.
func Dial(ctx context.Context, to netip.Addr) (*Line, error) {
	conn, err := new(net.Dialer).DialIP(ctx, networks[to.Is4()], netip.Addr{}, to)
	if err != nil {
		return nil, fmt.Errorf("echo: %w", err)
	}
	return &Line{conn, to.Is4(), uint16(rand.Uint32())}, nil
}

// Close closes the line.
func (l *Line) Close() error { return l.conn.Close() }

// Send sends one request.
func (l *Line) Send() error {
	_, err := l.conn.Write(message(l.ipv4, l.id, 0, 0, ""))
	return err
}

// Answered reports whether an answer has arrived since the last call.
func (l *Line) Answered() (answered bool) {
	raw, err := l.conn.SyscallConn()
	if err != nil {
		return false
	}
	b := make([]byte, 128)
	_ = raw.Control(func(fd uintptr) { // a closed socket has no answer
		for !answered {
			n, err := unix.Read(int(fd), b)
			if err != nil { // nothing is left, or an ICMP error has come, which the kernel reports only once
				return
			}
			icmp := b[:n]
			if l.ipv4 && n > 0 {
				icmp = icmp[min(n, int(b[0]&0xf)*4):]
			}
			answered = isReply(icmp, l.ipv4, l.id)
		}
	})
	return answered
}
