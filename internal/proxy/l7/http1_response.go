package l7

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/policy"
)

// answer sends a response of the proxy to the client, after the responses to earlier requests.
func (s *session) answer(x *exchange) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.waiting) > 0 {
		s.enqueue(x)
		return nil
	}
	return s.reply(x)
}

// enqueue adds a request to the waiting ones. The caller holds mu.
func (s *session) enqueue(x *exchange) {
	s.waiting = append(s.waiting, x)
	s.memoryBytes.Add(exchangeSize)
}

func (s *session) reply(x *exchange) error {
	_, err := s.client.Write(x.reply)
	s.record(x, replyStatus(x.reply))
	return err
}

// refuse answers a request that ends the connection.
func (s *session) refuse(e *Entry, status int) error {
	s.complete(e)
	e.Verdict = VerdictMalformed
	if status == 503 {
		e.Verdict = VerdictAllowed
	}
	if err := s.answer(&exchange{entry: e, start: time.Now(), reply: localResponse(status, e.Problem, true)}); err != nil {
		return err
	}
	if s.server != nil {
		_ = s.server.CloseWrite()
	}
	s.linger()
	return errLast
}

// linger reads for another moment. Otherwise a client that is still sending would get a reset before it has
// read the answer.
func (s *session) linger() {
	s.mu.Lock()
	free := len(s.waiting) == 0
	s.mu.Unlock()
	if free {
		_ = s.client.CloseWrite()
	}
	_ = s.client.SetReadDeadline(time.Now().Add(lingerTime))
	_, _ = io.Copy(io.Discard, io.LimitReader(s.client.TCPConn, 1<<20))
}

const lingerTime = time.Second

// readServer passes on responses until the server ends.
func (s *session) readServer() {
	defer close(s.done)
	var head Head
	for {
		switch err := s.response(&head); {
		case err == nil:
			continue
		case err == errSwitched: //nolint:errorlint // joined with another error it would be a failure
		case errors.Is(err, errLast):
			_ = s.client.CloseWrite()
			// Do not wait for further requests.
			_ = s.client.SetReadDeadline(time.Now().Add(lingerTime))
		default:
			s.abort()
		}
		return
	}
}

// response passes on the next response. It returns errLast if the server has closed the connection normally.
func (s *session) response(h *Head) error {
	size, err := s.readHead(s.server)
	switch {
	case errors.Is(err, io.EOF):
		return errLast
	case errors.Is(err, errTooLong):
		return s.badResponse(errors.New(responseHeadTooLong))
	case err != nil:
		return err
	}
	var head []byte // nil: unchanged
	var drop, more []string
	if raw := s.server.rest()[:size]; ParseResponse(raw, h) != nil {
		var codings string
		head, codings = repairResponse(raw)
		if err := ParseResponse(head, h); err != nil {
			return s.badResponse(err)
		}
		if codings != "" {
			drop, more = []string{"transfer-encoding"}, []string{codings}
		}
		s.server.use(size)
		size = 0
	}
	s.mu.Lock()
	unasked := len(s.waiting) == 0
	if unasked { // a response without a request, such as 408 after a time-out
		s.enqueue(new(exchange)) // so that the proxy sends no response of its own
	}
	x := s.waiting[0]
	s.mu.Unlock()
	if unasked {
		return errors.Join(s.pass(s.client, s.server, h, size, head, true), errLast)
	}
	switched := x.switched != nil && (h.Status == 101 || x.method == "CONNECT" && h.Status/100 == 2)
	if h.Status < 200 && !switched {
		if h.Status == 101 {
			return s.badResponse(errors.New("the server changed to a protocol that the client did not ask for"))
		}
		h.Chunked, h.Length = false, 0
		return s.pass(s.client, s.server, h, size, head, false)
	}
	if !h.HasBody(x.method) {
		h.Chunked, h.Length = false, 0
	}
	toEnd := h.Length == NoLength && !h.Chunked
	if x.entry != nil {
		x.entry.LatencyNS = time.Since(x.start).Nanoseconds()
	}
	// After a repair, the server may have meant another end of the body. So no further response is trusted.
	last := x.last || head != nil && !switched
	if last { // the server may close the connection without announcing it
		head = h.Append(nil, append(drop, "connection", "keep-alive"), append(more, "Connection: close\r\n"))
		s.server.use(size)
		size = 0
	}
	if err := s.pass(s.client, s.server, h, size, head, toEnd); err != nil {
		return err
	}
	s.record(x, h.Status)
	if x.switched != nil && !last {
		x.switched <- switched
		if switched {
			if err := passAll(s.client, s.server); err != nil {
				return err
			}
			return errSwitched
		}
	}
	if toEnd || last {
		return errLast
	}
	return s.next()
}

// next removes the answered request, and answers those after it that the proxy has denied.
func (s *session) next() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		copy(s.waiting, s.waiting[1:])
		s.waiting[len(s.waiting)-1] = nil
		s.waiting = s.waiting[:len(s.waiting)-1]
		s.memoryBytes.Add(-exchangeSize)
		timing.Wake(s.fewer)
		if len(s.waiting) == 0 || s.waiting[0].reply == nil {
			return nil
		}
		if err := s.reply(s.waiting[0]); err != nil {
			return err
		}
	}
}

// badResponse answers the client with an error, because the server's response was invalid.
func (s *session) badResponse(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.waiting) > 0 {
		if e := s.waiting[0].entry; e != nil {
			e.Problem = err.Error()
		}
		s.record(s.waiting[0], 502)
	}
	_, werr := s.client.Write(localResponse(502, err.Error(), true))
	return errors.Join(werr, errLast)
}

func (s *session) record(x *exchange, status int) {
	if x.entry == nil {
		return
	}
	x.entry.Status = status
	if x.entry.LatencyNS == 0 {
		x.entry.LatencyNS = time.Since(x.start).Nanoseconds()
	}
	s.proxy.observe(x.entry)
	x.entry = nil
}

// edits returns the changes that rules make to a head.
func edits(all []policy.HTTPEdit) (drop, more []string) {
	for _, e := range all {
		if e.Remove {
			drop = append(drop, e.Name)
		}
		if e.Add != "" {
			more = append(more, e.Name+": "+e.Add+"\r\n")
		}
	}
	return drop, more
}

var reasons = map[int]string{
	400: "Bad Request", 403: "Forbidden", 431: "Request Header Fields Too Large", 502: "Bad Gateway", 503: "Service Unavailable",
}

// localResponse returns a response of the proxy itself. last says that the connection ends after it.
func localResponse(status int, text string, last bool) []byte {
	connection := ""
	if last {
		connection = "Connection: close\r\n"
	}
	text += "\n"
	return fmt.Appendf(nil, "HTTP/1.1 %d %s\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: %d\r\nServer: varve\r\n%s\r\n%s",
		status, reasons[status], len(text), connection, text)
}

// deniedText is the text for a request that policy denies.
const deniedText = "Access denied by network policy"

var deniedReply, deniedLast = localResponse(403, deniedText, false), localResponse(403, deniedText, true)

// denial returns the response to a request that policy denies. last says that the connection ends after it.
func denial(method string, last bool) []byte {
	reply := deniedReply
	if last {
		reply = deniedLast
	}
	if method == "HEAD" {
		return reply[:Size(reply)]
	}
	return reply
}

// replyStatus returns the status of a response made by localResponse.
func replyStatus(reply []byte) int {
	return int(reply[9]-'0')*100 + int(reply[10]-'0')*10 + int(reply[11]-'0')
}
