package l7

import (
	"golang.org/x/net/http2"
)

// cutStreams has the streams that were denied or reset while the client could still send on them. The client may not
// know that yet, so its further frames are no error (RFC 9113, 5.1). The zero value is empty.
type cutStreams struct {
	ids map[uint32]struct{}
	// forgotten is the highest id that was removed to limit the memory. All streams up to it count as cut.
	forgotten uint32
}

func (c *cutStreams) add(id uint32) {
	if len(c.ids) >= maxStreams {
		for old := range c.ids {
			c.forgotten = max(c.forgotten, old)
		}
		clear(c.ids)
	}
	if c.ids == nil {
		c.ids = map[uint32]struct{}{}
	}
	c.ids[id] = struct{}{}
}

func (c *cutStreams) has(id uint32) bool {
	_, ok := c.ids[id]
	return ok || id <= c.forgotten
}

// setCut records whether the client may still send on a stream that is not passed on.
func (s *h2Session) setCut(id uint32, cut bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cut {
		s.cut.add(id)
	} else {
		delete(s.cut.ids, id)
	}
}

// isIdle reports whether the client has not opened a stream yet. The server opens none.
func (s *h2Session) isIdle(id uint32) bool { return id > s.last.Load() || id%2 == 0 }

// strayFrame handles HEADERS or DATA of the client for a stream that is not passed on. It returns whether the stream
// was cut, so that the frame is no error.
func (s *h2Session) strayFrame(id uint32, end bool) (cut bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	cut = !s.isIdle(id) && s.cut.has(id)
	if end {
		delete(s.cut.ids, id)
	}
	return cut
}

// dropData drops a part of a body. The server never sees it, so the proxy must give the client the room back. With
// more, it also lets the stream go on, because some clients read the answer only after they have sent everything.
func (s *h2Session) dropData(f *http2.DataFrame, more bool) error {
	if f.Length == 0 {
		return nil
	}
	return s.writeToClient(func() error {
		if err := s.downstream.WriteWindowUpdate(0, f.Length); err != nil || !more {
			return err
		}
		return s.downstream.WriteWindowUpdate(f.StreamID, f.Length)
	})
}

// malformed records an invalid request that opens a stream, and resets the stream.
func (s *h2Session) malformed(id uint32, problem string) error {
	e := &Entry{Verdict: VerdictMalformed, Problem: problem, Protocol: protocolHTTP2}
	s.complete(e)
	s.proxy.observe(e)
	s.setCut(id, true)
	return s.reset(id, http2.ErrCodeProtocol)
}

// streamError handles a frame from the client or the server that is invalid for its stream.
func (s *h2Session) streamError(from *h2Conn, bad http2.StreamError) error {
	id := bad.StreamID
	switch {
	case !s.isIdle(id) && bad.Cause != nil:
		return s.fail(id, bad.Cause.Error())
	case !s.isIdle(id):
		return s.reset(id, bad.Code)
	case from == s.upstream || id%2 == 0 || bad.Cause == nil: // only invalid header fields have a cause
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	s.last.Store(id)
	return s.malformed(id, bad.Cause.Error())
}

// fail resets an open stream, and notes the reason in the log of requests.
func (s *h2Session) fail(id uint32, problem string) error {
	s.mu.Lock()
	if x := s.calls[id]; x != nil {
		x.entry.Problem = problem
	}
	s.mu.Unlock()
	return s.reset(id, http2.ErrCodeProtocol)
}
