//go:build linux

package l2

import (
	"bytes"
	"context"
	"fmt"
	"math/bits"
	"sync"
	"time"

	"github.com/mdlayher/socket"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

var broadcast = [6]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// frame is an Ethernet frame.
type frame struct {
	ifindex   uint32
	peer      [6]byte // the receiver of a frame that is sent; else the sender
	etherType uint16
	payload   []byte
}

// wire sends frames on all interfaces, and receives those of [abi.L2EtherType].
type wire interface {
	Send(frame) error
	Frames() <-chan frame
	Close()
}

// sendTimeout is how long a frame may wait for room in an interface's queue.
const sendTimeout = 100 * time.Millisecond

type packetSocket struct {
	conn    *socket.Conn
	frames  chan frame
	closing chan struct{}
	reading sync.WaitGroup
}

func openWire() (wire, error) {
	conn, err := socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, int(bits.ReverseBytes16(abi.L2EtherType)), "l2", nil)
	if err != nil {
		return nil, fmt.Errorf("packet socket, which needs CAP_NET_RAW: %w", err)
	}
	s := &packetSocket{conn: conn, frames: make(chan frame), closing: make(chan struct{})}
	s.reading.Go(s.read)
	return s, nil
}

func (s *packetSocket) read() {
	buffer := make([]byte, 128) // the programs take the claims, and all other messages are short
	for {
		n, from, err := s.conn.Recvfrom(context.Background(), buffer, 0)
		link, ok := from.(*unix.SockaddrLinklayer)
		if err != nil || !ok { // a socket without an interface fails only when it is closed
			return
		}
		if link.Pkttype == unix.PACKET_OTHERHOST {
			continue
		}
		select {
		case s.frames <- frame{uint32(link.Ifindex), [6]byte(link.Addr[:6]), abi.L2EtherType, bytes.Clone(buffer[:n])}:
		case <-s.closing:
			return
		}
	}
}

func (s *packetSocket) Frames() <-chan frame { return s.frames }

func (s *packetSocket) Send(f frame) error {
	to := &unix.SockaddrLinklayer{Protocol: bits.ReverseBytes16(f.etherType), Ifindex: int(f.ifindex), Halen: 6}
	copy(to.Addr[:], f.peer[:])
	if err := s.conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}
	return s.conn.Sendto(context.Background(), f.payload, 0, to)
}

func (s *packetSocket) Close() {
	close(s.closing)
	s.conn.Close()
	s.reading.Wait()
}
