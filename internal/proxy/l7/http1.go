package l7

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/varve-net/varve/policy"
)

// exchange is a request that has no response yet.
type exchange struct {
	entry  *Entry // nil: do not record it
	method string
	start  time.Time
	reply  []byte // if set, the proxy's own response
	// switched gets whether the server changes to another protocol. nil: nobody waits for it.
	switched chan bool
	allowed  func() bool // returns whether policy still allows the request, for one that changes the protocol
	last     bool        // the connection ends after the response
}

// exchangeSize is the memory limit for an exchange with its entry, in bytes.
const exchangeSize = 3 * maxTextLen

// session is an HTTP/1 connection. Two goroutines serve it: one reads from the client and writes to the
// server, the other one does the opposite. The client gets its responses in the order of its requests.
type session struct {
	*conn
	mu sync.Mutex
	// waiting are the requests without a response. If there are none, the goroutine that reads from the
	// client may also write to it. Otherwise only the one that reads from the server may.
	waiting []*exchange
	idle    bool          // no data of the next request has arrived
	done    chan struct{} // closed when the server is no longer read; nil: it was never read
	fewer   chan struct{} // gets a value when waiting has become shorter
	// asked is the request that is being judged, and header its Header. They are fields so that judging allocates nothing.
	asked  policy.HTTPRequest
	header func(name string) []string
}

// maxWaiting is how many unanswered requests a client may have. At this limit, the proxy reads
// nothing from it, to limit the memory.
const maxWaiting = 64

func (c *conn) serveHTTP1(ctx context.Context) {
	s := &session{conn: c, fewer: make(chan struct{}, 1)}
	leave := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.idle && len(s.waiting) == 0 {
			_ = c.client.CloseWrite()
		}
	}
	c.closeGracefully.Store(&leave)
	defer func() {
		if s.done != nil {
			<-s.done
		}
		for _, x := range s.waiting { // they will get no answer
			s.record(x, 0)
		}
	}()
	var head Head
	s.header = head.Values
	for {
		err := s.request(ctx, &head)
		switch {
		case err == nil:
			continue
		case errors.Is(err, io.EOF) && s.server != nil:
			_ = s.server.CloseWrite() // the server's remaining answers are still passed on
		// The deadline passes after the last response. A reset would drop what a slow client has not got yet.
		case errors.Is(err, errLast), errors.Is(err, os.ErrDeadlineExceeded):
			if s.server != nil {
				_ = s.server.CloseWrite()
			}
		case s.done != nil && errors.Is(err, errUpload) && (errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)):
			// A server may answer an upload early, and close. Pass on what has arrived, then reset.
			_ = errors.Join(s.server.CloseRead(), s.client.SetWriteDeadline(time.Now().Add(10*lingerTime)))
			<-s.done
			s.abort()
		case s.server != nil:
			s.abort()
		}
		return
	}
}

var (
	// errLast says that the connection accepts no more requests.
	errLast = errors.New("last request")
	// errUpload says that a request was not passed on completely.
	errUpload = errors.New("incomplete request")
	// errSwitched says that the server has ended a connection with another protocol.
	errSwitched = errors.New("the server has ended")
)

// request reads, judges and forwards the next request, but not its response. It returns io.EOF if there is
// none.
func (s *session) request(ctx context.Context, h *Head) error {
	if err := s.waitForRoom(); err != nil {
		return err
	}
	if err := s.await(); err != nil {
		return err
	}
	size, err := s.readHead(s.client)
	if err != nil {
		if errors.Is(err, errTooLong) {
			return s.refuse(&Entry{Problem: headTooLong}, 431)
		}
		return err
	}
	start := time.Now()
	raw := s.client.rest()[:size]
	ruling := s.ruling()
	asked, repaired, err := parseRequest(raw, h)
	if err != nil {
		if s.server == nil && ruling.audited() {
			return s.tunnelUnparsed(ctx, &Entry{Time: start, Problem: err.Error()})
		}
		if malformed, ok := errors.AsType[MalformedError](err); ok {
			return s.refuse(&Entry{Problem: malformed.Problem}, 400)
		}
		return s.refuse(&Entry{Problem: err.Error()}, 400)
	}
	asked.Header = s.header
	s.asked = asked
	answer := ruling.Request(&s.asked)
	entry := s.entry(start, protocolHTTP1, &s.asked, ruling, &answer)
	if !answer.Allowed {
		s.client.use(size)
		last := h.ExpectsContinue || wantsClose(h) // with Expect, it is unknown whether the client will send the body
		if err := s.answer(&exchange{entry: entry, method: entry.Method, start: start, reply: denial(h.Method, last)}); err != nil {
			return err
		}
		if last {
			s.linger()
			return errLast
		}
		return s.body(nil, h, nil)
	}
	if s.server == nil {
		if err := s.dial(ctx); err != nil {
			entry.Problem = err.Error()
			return s.refuse(entry, 503)
		}
		s.done = make(chan struct{})
		go s.readServer()
	}
	x := &exchange{entry: entry, method: entry.Method, start: start, last: h.HasOddBody() || (ruling.draining || s.proxy.draining.Load()) && h.Upgrade == "" && h.Method != "CONNECT"}
	drop, more := edits(answer.Edits)
	setsHost := slices.Contains(drop, "host")
	if asked.Host != h.Host && !setsHost { // the URL names another host, and a server may use either (RFC 9112, 3.2.2)
		drop, more = append(drop, "host"), append(more, "Host: "+asked.Host+"\r\n")
	}
	switch {
	case x.last:
		// Some servers do not read the body of a GET, and take it for the next request, which was not judged.
		// If the server has to close the connection, it does not look for another request.
		drop, more = append(drop, "connection", "upgrade"), append(more, "Connection: close\r\n")
	case h.Method == "CONNECT", h.Upgrade != "" && passesUpgrade(h.Upgrade):
		x.switched = make(chan bool, 1)
		held := cloneRequest(asked, h)
		x.allowed = func() bool { return s.ruling().Request(&held).Allowed }
	case h.Upgrade != "":
		// After this upgrade, the proxy could not read further requests. So remove it; the server then
		// continues with HTTP/1.
		drop = append(drop, "upgrade", "http2-settings")
	}
	s.mu.Lock()
	s.enqueue(x)
	s.mu.Unlock()
	if len(drop)+len(more) > 0 || repaired {
		raw = h.Append(nil, drop, more)
		if setsHost && asked.Path != "" { // a URL would override the field that the rule has set
			raw = slices.Replace(raw, len(h.Method)+1, len(h.Method)+1+len(h.Target), []byte(asked.Path)...)
		}
		s.client.use(size)
		size = 0
	} else {
		raw = nil
	}
	if err := s.pass(s.server, s.client, h, size, raw, false); err != nil {
		return errors.Join(errUpload, err)
	}
	if x.last {
		if _, err := io.Copy(io.Discard, s.client.TCPConn); err != nil {
			return err
		}
		return io.EOF
	}
	if x.switched == nil {
		return nil
	}
	select {
	case switched := <-x.switched:
		if !switched {
			return nil
		}
		s.setRecheck(x.allowed)
	case <-s.done:
		return errLast
	}
	return errors.Join(passAll(s.server, s.client), errLast)
}

// parseRequest parses a head into h, and returns the request without its headers. If it had to repair the head, the
// server must get h instead of raw.
func parseRequest(raw []byte, h *Head) (asked policy.HTTPRequest, repaired bool, err error) {
	if err = ParseRequest(raw, h); err != nil {
		if raw = repairRequest(raw); raw != nil {
			repaired, err = true, ParseRequest(raw, h)
		}
		if err != nil {
			return asked, false, err
		}
	}
	asked.Method, asked.Host = h.Method, h.Host
	asked.SetTarget(h.Target)
	if problem := asked.Problem(); problem != "" {
		err = errors.New(problem)
	}
	return asked, repaired, err
}

// wantsClose returns whether the client expects the connection to end after the response (RFC 9112, 9.3). The proxy's
// own responses do not offer keep-alive to HTTP/1.0.
func wantsClose(h *Head) bool {
	return h.HTTP10 || strings.Contains(strings.ToLower(strings.Join(h.Values("connection"), ",")), "close")
}

// await waits until data of the next request arrives.
func (s *session) await() error {
	if len(s.client.rest()) > 0 {
		return nil
	}
	idle := func(is bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.idle = is
	}
	idle(s.done != nil) // a new connection gets at least one request
	defer idle(false)
	return s.client.fill(MaxHead)
}

// waitForRoom waits until the client may send another request. It returns errLast if the server has ended.
func (s *session) waitForRoom() error {
	for {
		s.mu.Lock()
		n := len(s.waiting)
		s.mu.Unlock()
		if n < maxWaiting {
			return nil
		}
		select {
		case <-s.fewer:
		case <-s.done:
			return errLast
		}
	}
}

// tunnelUnparsed passes on data that is not HTTP, since audit mode refuses nothing.
func (s *session) tunnelUnparsed(ctx context.Context, e *Entry) error {
	s.complete(e)
	e.Verdict = VerdictAudited
	s.proxy.observe(e)
	s.setRecheck(func() bool { return s.ruling().audited() })
	if err := s.dial(ctx); err != nil {
		s.abort()
		return errLast
	}
	s.tunnel()
	return errLast
}

// cloneRequest copies a request, so that it stays valid when the memory of its head is used again.
func cloneRequest(r policy.HTTPRequest, h *Head) policy.HTTPRequest {
	values := map[string][]string{}
	for i := range h.Fields {
		name := strings.ToLower(string(h.Fields[i].Name))
		values[name] = append(values[name], string(h.Fields[i].Value))
	}
	r.Header = func(name string) []string { return values[name] }
	return r
}

// passesUpgrade returns whether an upgrade to a protocol is passed on. HTTP/2 and TLS are not, because they
// would hide requests.
func passesUpgrade(protocol string) bool {
	return !strings.Contains(protocol, "h2") && !strings.Contains(protocol, "tls") && !strings.Contains(protocol, "http/")
}

// readHead reads until the head of a message is complete, and returns its size.
func (s *session) readHead(from *stream) (int, error) {
	for searched := 0; ; {
		rest := from.rest()
		// Old clients and servers send an empty line after a body.
		for len(rest) >= 1 && rest[0] == '\n' || len(rest) >= 2 && rest[0] == '\r' && rest[1] == '\n' {
			from.use(bytes.IndexByte(rest, '\n') + 1)
			rest, searched = from.rest(), 0
		}
		if n := headSize(rest[searched:]); n > 0 {
			return searched + n, nil
		}
		if len(rest) >= MaxHead {
			return 0, errTooLong
		}
		searched = max(0, len(rest)-3)
		if err := from.fill(MaxHead); err != nil {
			if errors.Is(err, io.EOF) && len(rest) > 0 {
				err = io.ErrUnexpectedEOF
			}
			return 0, err
		}
	}
}

// body passes on the body of a request. If to is nil, it reads the body and drops it.
func (s *session) body(to *stream, h *Head, head []byte) error {
	return s.pass(to, s.client, h, 0, head, false)
}

// pass passes on a message: its head and its body. head is a changed head; nil: the next size bytes of from.
// toEnd says that a body without a length ends with the connection.
func (s *session) pass(to, from *stream, h *Head, size int, head []byte, toEnd bool) error {
	write := func(b []byte) error {
		if to == nil || len(b) == 0 {
			return nil
		}
		_, err := to.Write(b)
		return err
	}
	if len(head) > 0 {
		if err := write(head); err != nil {
			return err
		}
	}
	if h.Chunked {
		return s.passChunks(write, from, size)
	}
	left := max(0, h.Length)
	if h.Length == NoLength && toEnd {
		if err := write(from.rest()); err != nil {
			return err
		}
		from.use(len(from.rest()))
		_, err := io.Copy(to.TCPConn, from.TCPConn)
		return err
	}
	for {
		n := int(min(int64(len(from.rest())), int64(size)+left))
		if err := write(from.rest()[:n]); err != nil {
			return err
		}
		from.use(n)
		left -= int64(n - size)
		size = 0
		switch {
		case left == 0:
			return nil
		case left >= spliceFrom && to != nil:
			n, err := io.Copy(to.TCPConn, &io.LimitedReader{R: from.TCPConn, N: left})
			if err == nil && n < left {
				err = io.ErrUnexpectedEOF
			}
			return err
		}
		if err := from.fill(bufferSize); err != nil {
			return unexpected(err)
		}
	}
}

func (s *session) passChunks(write func([]byte) error, from *stream, size int) error {
	chunks := Chunks{Lenient: from != s.client}
	for {
		rest := from.rest()
		n, done, err := chunks.Next(rest[size:])
		if err != nil {
			return err
		}
		if err := write(rest[:size+n]); err != nil {
			return err
		}
		from.use(size + n)
		size = 0
		if done {
			return nil
		}
		if err := from.fill(bufferSize); err != nil {
			return unexpected(err)
		}
	}
}

// unexpected returns the error for a message that ends too early.
func unexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
