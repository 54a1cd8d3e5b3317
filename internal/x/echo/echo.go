// Package echo sends ICMP echo requests and waits for the answers.
package echo

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/mark"
)

// Types of messages, for IPv4 and IPv6.
var (
	request = map[bool]byte{true: 8, false: 128}
	reply   = map[bool]byte{true: 0, false: 129}
)

// unreachable is the type of the error "destination unreachable", for IPv4 and IPv6. Its code 0 means "no route".
var unreachable = map[bool]byte{true: 3, false: 1}

// ErrRefused is returned for a request that its destination has answered with the ICMP error "no route".
var ErrRefused = errors.New("the destination has refused the ping")

// networks are the names that package net has for ICMP, for IPv4 and IPv6.
var networks = map[bool]string{true: "ip4:icmp", false: "ip6:ipv6-icmp"}

// ipHeader is the length of the IP header, for IPv4 and IPv6.
var ipHeader = map[bool]int{true: 20, false: 40}

// receiveBuffer has room for the jumbo frames of a hundred nodes that ask and answer at once.
const receiveBuffer = 4 << 20

// Socket sends requests from the network namespace in which it was opened. Safe for concurrent use.
type Socket struct {
	id    uint16
	conns map[bool]*net.IPConn // true: IPv4, false: IPv6
	done  sync.WaitGroup

	mu      sync.Mutex
	next    uint16
	waiting map[question]chan answer
}

type question struct {
	to       netip.Addr
	sequence uint16
}

type answer struct {
	at  time.Time
	err error // nil or ErrRefused
}

// Open opens a socket. It needs CAP_NET_RAW. If the kernel does not support IPv4 or IPv6, Ping fails for its
// addresses.
// source4 and source6 are the source addresses; zero: the kernel chooses.
func Open(config net.ListenConfig, source4, source6 netip.Addr) (*Socket, error) {
	return open(config, uint16(rand.Uint32()), source4, source6)
}

// OpenProbe is like [Open], for pings that the nodes do not record as traffic. A machine may have one such socket.
func OpenProbe() (*Socket, error) {
	return open(net.ListenConfig{Control: mark.Socket}, mark.EchoID, netip.Addr{}, netip.Addr{})
}

func open(config net.ListenConfig, id uint16, source4, source6 netip.Addr) (*Socket, error) {
	s := &Socket{id: id, conns: map[bool]*net.IPConn{}, waiting: map[question]chan answer{}}
	var errs []error
	for ipv4, network := range networks {
		address := ""
		if source := map[bool]netip.Addr{true: source4, false: source6}[ipv4]; source.IsValid() {
			address = source.String()
		}
		conn, err := config.ListenPacket(context.Background(), network, address)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		c := conn.(*net.IPConn)
		tune(c, ipv4)
		s.conns[ipv4] = c
		s.done.Go(func() { s.read(c, ipv4) })
	}
	if len(s.conns) == 0 {
		return nil, fmt.Errorf("echo: %w", errors.Join(errs...))
	}
	return s, nil
}

// tune sets options without which a socket still works. The large buffer needs CAP_NET_ADMIN.
func tune(c *net.IPConn, ipv4 bool) {
	raw, err := c.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, receiveBuffer)
		if ipv4 { // also if the host has set ip_no_pmtu_disc
			_ = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_WANT)
		}
	})
}

// Close closes the socket, and ends all waiting calls of Ping.
func (s *Socket) Close() error {
	var errs []error
	for _, c := range s.conns {
		errs = append(errs, c.Close())
	}
	s.done.Wait()
	return errors.Join(errs...)
}

// Ping sends one request, and returns how long the answer took. If no answer arrives in time, it returns the
// error of ctx. The IP packet has size bytes; 0 means the smallest possible one. Like a container's datagram, it has
// the flag DF, unless the kernel knows that the path has a smaller MTU and sends fragments.
func (s *Socket) Ping(ctx context.Context, to netip.Addr, size int) (time.Duration, error) {
	return s.send(ctx, to, size, "")
}

// PingWith is like [Socket.Ping], for a request with a short payload of an even number of bytes.
func (s *Socket) PingWith(ctx context.Context, to netip.Addr, payload string) (time.Duration, error) {
	return s.send(ctx, to, 0, payload)
}

func (s *Socket) send(ctx context.Context, to netip.Addr, size int, payload string) (time.Duration, error) {
	ipv4 := to.Is4()
	conn := s.conns[ipv4]
	if conn == nil {
		return 0, fmt.Errorf("echo: %s: the kernel does not support this kind of address", to)
	}
	answered := make(chan answer, 1)
	s.mu.Lock()
	s.next++
	q := question{to, s.next}
	s.waiting[q] = answered
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.waiting, q)
	}()
	b := message(ipv4, s.id, q.sequence, min(size, math.MaxUint16), payload)
	began := time.Now()
	if _, err := conn.WriteToIP(b, &net.IPAddr{IP: to.AsSlice()}); err != nil {
		return 0, err
	}
	select {
	case a := <-answered:
		return a.at.Sub(began), a.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (s *Socket) read(c *net.IPConn, ipv4 bool) {
	b := make([]byte, 64)
	for {
		n, from, err := c.ReadFromIP(b)
		a := answer{at: time.Now()}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue
		}
		header := b[:n]
		if quoted := refusedRequest(header, ipv4, s.id); quoted != nil {
			header, a.err = quoted, ErrRefused
		} else if !isReply(header, ipv4, s.id) {
			continue
		}
		addr, _ := netip.AddrFromSlice(from.IP)
		s.mu.Lock()
		answered := s.waiting[question{addr.Unmap(), binary.BigEndian.Uint16(header[6:])}]
		s.mu.Unlock()
		if answered != nil {
			select {
			case answered <- a:
			default: // a second answer
			}
		}
	}
}

// message returns a request for an IP packet of size bytes, or the smallest possible one.
func message(ipv4 bool, id, sequence uint16, size int, payload string) []byte {
	used := 8 + len(payload)
	b := make([]byte, max(used, size-ipHeader[ipv4]))
	copy(b[8:], payload)
	b[0] = request[ipv4]
	binary.BigEndian.PutUint16(b[4:], id)
	binary.BigEndian.PutUint16(b[6:], sequence)
	if ipv4 { // the kernel computes the checksum for IPv6
		binary.BigEndian.PutUint16(b[2:], Checksum(b[:used])) // the rest is zero
	}
	return b
}

func isReply(icmp []byte, ipv4 bool, id uint16) bool {
	return len(icmp) >= 8 && icmp[0] == reply[ipv4] && binary.BigEndian.Uint16(icmp[4:]) == id
}

// refusedRequest returns the header of the request with this id that an error "no route" quotes. For other messages it returns nil.
func refusedRequest(icmp []byte, ipv4 bool, id uint16) []byte {
	at := 8 + ipHeader[ipv4]
	if len(icmp) < at+8 || icmp[0] != unreachable[ipv4] || icmp[1] != 0 {
		return nil
	}
	quoted := icmp[at:]
	if quoted[0] != request[ipv4] || binary.BigEndian.Uint16(quoted[4:]) != id {
		return nil
	}
	return quoted
}

// Checksum returns the checksum of RFC 1071. b must have an even number of bytes.
func Checksum(b []byte) uint16 {
	var sum uint32
	for ; len(b) > 1; b = b[2:] {
		sum += uint32(binary.BigEndian.Uint16(b))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
