package l7

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/proxy/proxydial"
)

// conn is a client's connection, with the connection to its server.
type conn struct {
	proxy    *Proxy
	from     netip.AddrPort
	to       netip.AddrPort
	origin   origin
	dialMark uint32 // of the socket to the server
	client   *stream
	server   *stream // nil until the first request is passed on
	// dialled is the connection of server, for other goroutines.
	dialled atomic.Pointer[net.TCPConn]

	// stillAllowed returns whether policy still allows a long connection: after an upgrade, with TLS, or with
	// HTTP/2 streams. nil: each request is judged separately.
	stillAllowed atomic.Pointer[func() bool]
	// closeGracefully ends the connection between two requests, if the protocol allows it. nil: it does not.
	closeGracefully atomic.Pointer[func()]

	memoryBytes atomic.Int64 // approximate memory in bytes

	clientText, serverText string // the two addresses as text, for each Entry
}

// stream is a connection with a read buffer.
type stream struct {
	*net.TCPConn
	raw     syscall.RawConn
	in, out transfer
	buf     []byte
	r, w    int // buf[r:w] was read but not used yet
	held    *atomic.Int64
}

const (
	bufferSize = 16 << 10
	// spliceFrom is the smallest size of a body that the kernel copies directly between the sockets.
	spliceFrom = 64 << 10
)

var buffers = sync.Pool{New: func() any { return make([]byte, bufferSize) }}

// newStream adds the memory of its buffer to held.
func newStream(c *net.TCPConn, held *atomic.Int64) *stream {
	held.Add(bufferSize)
	raw, err := c.SyscallConn()
	if err != nil {
		panic(err) // cannot happen, since c is open
	}
	s := &stream{TCPConn: c, raw: raw, in: transfer{call: unix.SYS_RECVFROM}, out: transfer{call: unix.SYS_SENDTO}, buf: buffers.Get().([]byte), held: held}
	s.in.try, s.out.try = s.in.some, s.out.all
	return s
}

func (s *stream) free() {
	if len(s.buf) == bufferSize {
		buffers.Put(s.buf) //nolint:staticcheck // this allocates a slice header, but only once for each connection
	}
	s.buf = nil
}

// rest returns the data that was read but not used yet.
func (s *stream) rest() []byte { return s.buf[s.r:s.w] }

// use marks n bytes of rest as used.
func (s *stream) use(n int) {
	if s.r += n; s.r == s.w {
		s.r, s.w = 0, 0
	}
}

// fill reads more data after rest, up to limit.
func (s *stream) fill(limit int) error {
	if s.w == len(s.buf) {
		switch {
		case s.r > 0:
			s.w = copy(s.buf, s.buf[s.r:s.w])
			s.r = 0
		case len(s.buf) >= limit:
			return errTooLong
		default:
			grown := make([]byte, min(limit, 2*len(s.buf)))
			copy(grown, s.buf)
			s.held.Add(int64(len(grown) - len(s.buf)))
			s.free()
			s.buf = grown
		}
	}
	n, err := s.Read(s.buf[s.w:])
	s.w += n
	if n > 0 {
		return nil
	}
	return err
}

var errTooLong = errors.New("too long")

// headTooLong is the problem of a request whose head is larger than MaxHead.
const headTooLong = "the head is too long: over 64 KiB"

// responseHeadTooLong is the same for the head of a response.
const responseHeadTooLong = "the head of the response is too long"

// passAll copies all data until the end of a connection, and then closes the other one for writing.
func passAll(to, from *stream) error {
	if rest := from.rest(); len(rest) > 0 {
		if _, err := to.Write(rest); err != nil {
			return err
		}
		from.use(len(rest))
	}
	if _, err := io.Copy(to.TCPConn, from.TCPConn); err != nil {
		return err
	}
	return to.CloseWrite()
}

// tunnel copies data in both directions until both have ended.
func (c *conn) tunnel() {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if passAll(c.client, c.server) != nil {
			c.abort()
		}
	}()
	if passAll(c.server, c.client) != nil {
		c.abort()
	}
	<-done
}

// abort resets both connections, like a failing server.
func (c *conn) abort() {
	_ = errors.Join(c.client.SetLinger(0), c.client.Close())
	if c.server != nil {
		_ = errors.Join(c.server.SetLinger(0), c.server.Close())
	}
}

// resetClient resets both connections. Unlike abort, it may be called from any goroutine.
func (c *conn) resetClient() {
	_ = errors.Join(c.client.SetLinger(0), c.client.Close())
	if server := c.dialled.Load(); server != nil { // after the client's FIN, nothing else would end the wait for the server
		_ = errors.Join(server.SetLinger(0), server.Close())
	}
}

// dial connects to the server, with the client's address.
func (c *conn) dial(ctx context.Context) error {
	dialer := proxydial.Dialer{Mark: c.dialMark, Timeout: c.proxy.cfg.DialTimeout, KeepAlive: keepAlive}
	up, err := dialer.Dial(ctx, c.from.Addr(), c.to)
	if err != nil {
		return err
	}
	c.server = newStream(up, &c.memoryBytes)
	c.dialled.Store(c.server.TCPConn)
	return nil
}

// serve detects the client's protocol, and serves it.
func (c *conn) serve(ctx context.Context) {
	defer func() {
		_ = c.client.Close()
		c.client.free()
		if c.server != nil {
			_ = c.server.Close()
			c.server.free()
		}
	}()
	ruling := c.ruling()
	if !ruling.Allowed() {
		c.abort()
		return
	}
	if ruling.AllowsAll() {
		c.setRecheck(func() bool { return c.ruling().AllowsAll() })
		if c.dial(ctx) != nil {
			c.abort()
			return
		}
		c.tunnel()
		return
	}
	for {
		first := c.client.rest()
		switch {
		case len(first) > 0 && first[0] == recordHandshake:
			c.serveTLS(ctx)
			return
		case len(first) >= len(preface) && string(first[:len(preface)]) == preface:
			c.serveHTTP2(ctx)
			return
		case len(first) > 0 && !bytes.HasPrefix([]byte(preface), first):
			c.serveHTTP1(ctx)
			return
		}
		if c.client.fill(bufferSize) != nil {
			return
		}
	}
}

// check ends the connection if policy no longer allows it.
func (c *conn) check() {
	if allowed := c.stillAllowed.Load(); allowed != nil && !(*allowed)() {
		c.resetClient()
	}
	if leave := c.closeGracefully.Load(); leave != nil && c.ruling().draining {
		(*leave)()
	}
}

// setRecheck sets the function that check uses for a long connection.
func (c *conn) setRecheck(allowed func() bool) { c.stillAllowed.Store(&allowed) }
