package relay

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/internal/proxy/dns/wire"
	"github.com/varve-net/varve/internal/proxy/proxydial"
	"github.com/varve-net/varve/internal/x/clients"
	"github.com/varve-net/varve/internal/x/mark"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// tcpIdle is how long a client's connection may be silent (RFC 7766 section 6.2.3).
	tcpIdle = 30 * time.Second
	// tcpWrite is how long a client may take to read.
	tcpWrite = 10 * time.Second
	// maxPipelined is how many unanswered questions a connection may have.
	maxPipelined = 128
	// maxUnsent is how much memory a connection may use for held answers that its client has not read.
	maxUnsent = 4 << 20
)

// sessions has the clients' connections.
type sessions struct {
	clients.Count
	wg sync.WaitGroup
	mu sync.Mutex
	// open has the connections that wait for the client's next question, and since when.
	open map[*net.TCPConn]time.Time
}

// drainIdle is how long a client may be silent before a draining relay disconnects it. The client then
// connects again for its next question.
const drainIdle = time.Second

// closeIdle disconnects silent clients, and returns how many are left.
func (s *sessions) closeIdle() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c, since := range s.open {
		if time.Since(since) > drainIdle {
			c.Close()
		}
	}
	return s.Clients()
}

// await records since when a connection has been waiting for its client; zero: it no longer waits.
func (s *sessions) await(c *net.TCPConn, since time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if since.IsZero() {
		delete(s.open, c)
		return
	}
	if s.open == nil {
		s.open = map[*net.TCPConn]time.Time{}
	}
	s.open[c] = since
}

func (s *sessions) enter(a netip.Addr, most int) bool {
	if !s.Enter(a, most) {
		return false
	}
	s.wg.Add(1)
	return true
}

func (s *sessions) leave(a netip.Addr) {
	s.Leave(a)
	s.wg.Done()
}

func (s *sessions) wait() { s.wg.Wait() }

// serveTCP takes connections until the listener is closed.
func (r *Relay) serveTCP(ctx context.Context, l *net.TCPListener) {
	for {
		c, err := l.AcceptTCP()
		switch {
		case ctx.Err() != nil:
			if err == nil {
				c.Close()
			}
			return
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			// There are no free descriptors, or the client has disconnected. Both are temporary.
			r.cfg.Logger.Warn("a DNS connection could not be accepted", "error", err)
			timing.Sleep(ctx, 10*time.Millisecond)
			continue
		}
		client := unmap(c.RemoteAddr().(*net.TCPAddr).AddrPort())
		if !r.sessions.enter(client.Addr(), int(r.maxSessions.Load())) {
			c.Close()
			r.cfg.Exceeded(client.Addr(), ShareSessions)
			continue
		}
		go func() {
			defer r.sessions.leave(client.Addr())
			r.serveSession(ctx, c, client, unmap(c.LocalAddr().(*net.TCPAddr).AddrPort()))
		}()
	}
}

// unmap converts an IPv4 address in IPv6 form to IPv4.
func unmap(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }

// session is a client's connection, with the connection to its server.
type session struct {
	r      *Relay
	ctx    context.Context
	client netip.AddrPort
	server netip.AddrPort

	writing sync.Mutex
	conn    *net.TCPConn
	unsent  atomic.Int64 // memory of the answers in sendLate, in bytes

	mu sync.Mutex
	up *tcpUpstream
}

// tcpUpstream is a connection to a server.
type tcpUpstream struct {
	conn    *net.TCPConn
	waiting map[uint16]*tcpQuestion // by the id that the server sees; guarded by session.mu
}

// tcpQuestion is a question that waits for its answer.
type tcpQuestion struct {
	query wire.Query
	text  []byte
	e     Exchange
}

func (r *Relay) serveSession(ctx context.Context, c *net.TCPConn, client, server netip.AddrPort) {
	s := &session{r: r, ctx: ctx, client: client, server: server, conn: c}
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	defer s.close()
	defer r.sessions.await(c, time.Time{})
	for {
		now := time.Now()
		r.sessions.await(c, now)
		_ = c.SetReadDeadline(now.Add(tcpIdle))
		msg, err := readMessage(c)
		if err != nil || !s.question(msg) {
			return
		}
	}
}

func (s *session) close() {
	s.conn.Close()
	s.mu.Lock()
	up := s.up
	s.mu.Unlock()
	if up != nil {
		s.drop(up, ServerAbsent)
	}
}

// readMessage reads a length and then the message.
func readMessage(c io.Reader) ([]byte, error) {
	var size [2]byte
	if _, err := io.ReadFull(c, size[:]); err != nil {
		return nil, err
	}
	msg := make([]byte, binary.BigEndian.Uint16(size[:]))
	_, err := io.ReadFull(c, msg)
	return msg, err
}

// writeMessage writes the length and then the message.
func writeMessage(c net.Conn, msg []byte, timeout time.Duration) error {
	if len(msg) > 65535 {
		return fmt.Errorf("a message of %d bytes", len(msg))
	}
	_ = c.SetWriteDeadline(time.Now().Add(timeout))
	_, err := c.Write(append(binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(msg)), uint16(len(msg))), msg...))
	return err
}

// send sends a message to the client. If the client does not read, it is disconnected.
func (s *session) send(msg []byte) {
	s.writing.Lock()
	defer s.writing.Unlock()
	if writeMessage(s.conn, msg, tcpWrite) != nil {
		s.conn.Close()
	}
}

// sendLate is like send, but returns at once. Its caller works for all clients, and must not wait for one that does
// not read.
func (s *session) sendLate(e *Exchange, msg []byte) {
	const goroutineBytes = 8 << 10
	size := int64(len(msg) + goroutineBytes)
	if s.unsent.Add(size) > maxUnsent {
		s.conn.Close()
	}
	go func() {
		defer s.unsent.Add(-size)
		s.send(msg)
		s.r.observe(e)
	}()
}

// question handles a message of the client. If it returns false, the session ends.
func (s *session) question(msg []byte) bool {
	q := new(tcpQuestion)
	err := q.query.Parse(msg)
	if errors.Is(err, wire.ErrIgnore) {
		return false
	}
	ruling := s.r.cfg.Policy.Rule(s.client.Addr(), s.server, TCP)
	if ruling == nil {
		if string(msg) == mark.DNSProbeQuery {
			s.send(q.query.AppendError(nil, msg, wire.Refused, wire.NoExtended, ""))
		}
		return false
	}
	q.text = msg[:q.query.Length()]
	q.e = Exchange{
		Time: time.Now(), Client: s.client, Server: s.server, Protocol: TCP, Ruling: ruling, Name: q.query.Name, Type: q.query.Type,
	}
	if !s.r.judge(&q.e, err) {
		s.send(s.r.refusal(nil, msg, &q.query, &q.e))
		s.r.observe(&q.e)
		return true
	}
	s.forward(q, msg)
	return true
}

// forward asks the server.
func (s *session) forward(q *tcpQuestion, msg []byte) {
	s.r.waiting.Add(1)
	up, p := s.upstream()
	if up == nil {
		s.refuse(q, p)
		return
	}
	s.mu.Lock()
	full := len(up.waiting) >= maxPipelined
	if full || s.up != up {
		s.mu.Unlock()
		if full {
			s.r.cfg.Exceeded(s.client.Addr(), ShareWaiting)
		}
		s.refuse(q, TooMany)
		return
	}
	id := uint16(rand.Uint32())
	for up.waiting[id] != nil {
		id = uint16(rand.Uint32())
	}
	q.text = bytes.Clone(q.text) // a copy, because msg gets another id
	up.waiting[id] = q
	_ = up.conn.SetReadDeadline(time.Now().Add(s.r.cfg.Timeout))
	s.mu.Unlock()

	wire.SetID(msg, id)
	if writeMessage(up.conn, msg, s.r.cfg.Timeout) != nil {
		s.drop(up, ServerAbsent)
	}
}

// upstream returns the connection to the server, and opens it if there is none.
func (s *session) upstream() (*tcpUpstream, Problem) {
	s.mu.Lock()
	up := s.up
	s.mu.Unlock()
	if up != nil {
		return up, NoProblem
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.r.cfg.Timeout)
	defer cancel()
	mark, err := s.r.cfg.dialMark(s.client.Addr(), s.server.Addr())
	if err != nil {
		return nil, ServerGone
	}
	c, err := proxydial.Dialer{Mark: mark}.Dial(ctx, s.client.Addr(), s.server)
	if err != nil {
		if ctx.Err() != nil {
			return nil, ServerSilent
		}
		return nil, ServerGone
	}
	up = &tcpUpstream{conn: c, waiting: map[uint16]*tcpQuestion{}}
	s.mu.Lock()
	s.up = up
	s.mu.Unlock()
	s.r.sessions.wg.Go(func() { s.replies(up) })
	return up, NoProblem
}

// drop closes the connection to the server, and fails all its open questions.
func (s *session) drop(up *tcpUpstream, p Problem) {
	s.mu.Lock()
	if s.up == up {
		s.up = nil
	}
	waiting := up.waiting
	up.waiting = map[uint16]*tcpQuestion{}
	s.mu.Unlock()
	up.conn.Close()
	for _, q := range waiting {
		s.refuse(q, p)
	}
}

func (s *session) refuse(q *tcpQuestion, p Problem) {
	q.e.Problem, q.e.RCode = p, wire.ServFail
	s.send(servfail(nil, q.text, &q.query, p))
	s.r.observe(&q.e)
}

// replies reads the server's answers until its connection ends.
func (s *session) replies(up *tcpUpstream) {
	var answer wire.Answer
	for {
		msg, err := readMessage(up.conn)
		if err != nil {
			p := ServerAbsent
			if ne := net.Error(nil); errors.As(err, &ne) && ne.Timeout() {
				p = ServerSilent
			}
			s.drop(up, p)
			return
		}
		id, ok := wire.ID(msg)
		if !ok {
			continue
		}
		s.mu.Lock()
		q := up.waiting[id]
		s.mu.Unlock()
		if q == nil {
			continue
		}
		err = answer.Parse(msg, q.query.Question(q.text))
		if errors.Is(err, wire.ErrNotReply) {
			continue
		}
		s.mu.Lock()
		mine := up.waiting[id] == q
		delete(up.waiting, id)
		if len(up.waiting) == 0 {
			_ = up.conn.SetReadDeadline(time.Now().Add(tcpIdle))
		}
		s.mu.Unlock()
		switch {
		case !mine:
		case err != nil:
			s.refuse(q, BadReply)
		default:
			s.release(q, msg, &answer)
		}
	}
}

// release sends a server's answer to the client, when its addresses are open.
func (s *session) release(q *tcpQuestion, msg []byte, answer *wire.Answer) {
	wire.Restore(msg, q.query.ID, q.query.Question(q.text))
	q.e.RCode, q.e.Chain, q.e.Addresses = answer.RCode, answer.Chain, answer.Addresses
	q.e.Upstream = time.Since(q.e.Time)
	if q.e.opens() && !s.r.cfg.Learner.Known(&q.e) {
		h := hold(s.r, &q.e, msg, q.text, &q.query)
		h.session = s
		h.timer = time.AfterFunc(s.r.maxDelay(), func() { h.respond(NotApplied) })
		s.r.cfg.Learner.Learn(&h.e, h)
		return
	}
	s.send(msg)
	s.r.observe(&q.e)
}
