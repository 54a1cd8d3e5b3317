// Package sock forwards to the package that has replaced it.
//
// Deprecated: Use github.com/varve-net/varve/dns/sock.
package sock

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dns/sock"
)

// Sizes of a Batch and of an Inbox.
//
// Deprecated: Use those of package [sock].
const (
	BatchSize    = sock.BatchSize
	QuestionSize = sock.QuestionSize
	InboxSize    = sock.InboxSize
)

// Answers is [sock.AnswerSender].
//
// Deprecated: Use [sock.AnswerSender].
type Answers = sock.AnswerSender

// Batch is [sock.Batch].
//
// Deprecated: Use [sock.Batch].
type Batch = sock.Batch

// Datagram is [sock.Datagram].
//
// Deprecated: Use [sock.Datagram].
type Datagram = sock.Datagram

// Inbox is [sock.Inbox].
//
// Deprecated: Use [sock.Inbox].
type Inbox = sock.Inbox

// NewAnswers calls [sock.NewAnswerSender].
//
// Deprecated: Use [sock.NewAnswerSender].
func NewAnswers(mark uint32) (*Answers, error) {
	return sock.NewAnswerSender(mark)
}

// NewBatch calls [sock.NewBatch].
//
// Deprecated: Use [sock.NewBatch].
func NewBatch() *Batch {
	return sock.NewBatch()
}

// NewInbox calls [sock.NewInbox].
//
// Deprecated: Use [sock.NewInbox].
func NewInbox() *Inbox {
	return sock.NewInbox()
}

// Port calls [sock.Port].
//
// Deprecated: Use [sock.Port].
func Port(fd int) (uint16, error) {
	return sock.Port(fd)
}

// DialTCP calls [sock.DialTCP].
//
// Deprecated: Use [sock.DialTCP].
func DialTCP(ctx context.Context, from netip.Addr, server netip.AddrPort, mark uint32) (*net.TCPConn, error) {
	return sock.DialTCP(ctx, from, server, mark)
}

// DialUDP calls [sock.DialUDP].
//
// Deprecated: Use [sock.DialUDP].
func DialUDP(from netip.Addr, server netip.AddrPort, mark uint32) (fd int, err error) {
	return sock.DialUDP(from, server, mark)
}

// ListenUDP is [sock.ListenUDP] on the wildcard address of a family. The socket also receives datagrams that the BPF
// programs have not redirected.
//
// Deprecated: Use [sock.ListenUDP].
func ListenUDP(v6 bool, port uint16, mark uint32) (fd int, err error) {
	fd, err = sock.ListenUDP(wildcard(v6), port, mark)
	if err != nil {
		return -1, err
	}
	if err := acceptAll(fd); err != nil {
		return -1, errors.Join(fmt.Errorf("UDP listener, port %d: %w", port, err), unix.Close(fd))
	}
	return fd, nil
}

// ListenTCP is [sock.ListenTCP] on the wildcard address of a family. The listener also accepts connections that the
// BPF programs have not redirected.
//
// Deprecated: Use [sock.ListenTCP].
func ListenTCP(ctx context.Context, v6 bool, port uint16, mark uint32) (*net.TCPListener, error) {
	l, err := sock.ListenTCP(ctx, wildcard(v6), port, mark)
	if err != nil {
		return nil, err
	}
	var filterErr error
	raw, err := l.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { filterErr = acceptAll(int(fd)) })
	}
	if err := errors.Join(err, filterErr); err != nil {
		return nil, errors.Join(fmt.Errorf("TCP listener, port %d: %w", port, err), l.Close())
	}
	return l, nil
}

func wildcard(v6 bool) netip.Addr {
	if v6 {
		return netip.IPv6Unspecified()
	}
	return netip.IPv4Unspecified()
}

// acceptAll removes the filter that drops packets which the BPF programs have not redirected.
func acceptAll(fd int) error {
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0); err != nil {
		return fmt.Errorf("remove the filter: %w", err)
	}
	return nil
}
