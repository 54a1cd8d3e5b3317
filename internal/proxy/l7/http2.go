package l7

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// preface is the beginning of an HTTP/2 connection.
const preface = http2.ClientPreface

// anyStream in a GOAWAY frame tells a client that all its streams are still served, but that it must open no
// new ones (RFC 9113, 6.8).
const anyStream = 1<<31 - 1

// h2Conn is one of the two connections of an HTTP/2 session. The proxy decodes header blocks and encodes them
// again without a dynamic table. So a denied request has no effect on the other connection's table.
type h2Conn struct {
	*http2.Framer
	in source

	mu    sync.Mutex // guards writing
	out   *bufio.Writer
	block bytes.Buffer
	enc   *hpack.Encoder
}

const (
	smallestFrame = 16 << 10 // the largest frame that every peer must accept
	// largestFrame is the frame size that the proxy announces. It needs memory for a whole frame as soon as
	// the first bytes arrive.
	largestFrame = smallestFrame
	// maxStreams is how many open streams a client may have, because each needs memory.
	maxStreams = 1000
)

// source reads from a connection, and calls idle whenever all earlier data was handled.
type source struct {
	io.Reader
	idle func()
}

// Read implements io.Reader.
func (s *source) Read(b []byte) (int, error) {
	s.idle()
	return s.Reader.Read(b)
}

func newH2Conn(s *stream) *h2Conn {
	s.held.Add(3 * bufferSize) // buffers for reading, for writing, and for a frame
	h := &h2Conn{in: source{Reader: io.MultiReader(bytes.NewReader(bytes.Clone(s.rest())), s)}, out: bufio.NewWriterSize(s, bufferSize)}
	s.use(len(s.rest()))
	h.Framer = http2.NewFramer(h.out, bufio.NewReaderSize(&h.in, bufferSize))
	h.ReadMetaHeaders, h.MaxHeaderListSize = hpack.NewDecoder(4096, nil), MaxHead
	h.SetMaxReadFrameSize(largestFrame)
	h.SetReuseFrames()
	h.enc = hpack.NewEncoder(&h.block)
	h.enc.SetMaxDynamicTableSize(0)
	return h
}

// write calls fn, which writes frames. flush sends them.
func (h *h2Conn) write(fn func() error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return fn()
}

// flush sends the written frames. It can ignore errors, because the reading goroutine gets them, too.
func (h *h2Conn) flush() { _ = h.write(h.out.Flush) }

// headers writes a header block. The caller holds mu.
func (h *h2Conn) headers(id uint32, fields []hpack.HeaderField, end bool) error {
	h.block.Reset()
	for _, f := range fields {
		if err := h.enc.WriteField(f); err != nil {
			return err
		}
	}
	block := h.block.Bytes()
	first := block[:min(len(block), smallestFrame)]
	block = block[len(first):]
	err := h.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: first, EndStream: end, EndHeaders: len(block) == 0})
	for err == nil && len(block) > 0 {
		next := block[:min(len(block), smallestFrame)]
		block = block[len(next):]
		err = h.WriteContinuation(id, len(block) == 0, next)
	}
	return err
}

// call is an open stream that was allowed.
type call struct {
	exchange
	status                   int
	clientEnded, serverEnded bool
	left                     int64 // remaining bytes of the body; NoLength: unknown
}

// take counts bytes of the body. It returns false if the body is not as long as the request says. A later
// proxy that converts it to HTTP/1 could otherwise send the rest as another request.
func (x *call) take(n int, end bool) bool {
	if x.left == NoLength {
		return true
	}
	x.left -= int64(n)
	return x.left >= 0 && (!end || x.left == 0)
}

// h2Session is an HTTP/2 connection.
type h2Session struct {
	*conn
	downstream, upstream *h2Conn // the connections to client and server
	// ready is closed when the client has the server's settings, which must be the first frame, or when the
	// server has ended.
	ready     chan struct{}
	readyOnce sync.Once

	mu    sync.Mutex
	calls map[uint32]*call
	cut   cutStreams
	last  atomic.Uint32 // the highest stream number that the client has used
}

func (c *conn) serveHTTP2(ctx context.Context) {
	if c.dial(ctx) != nil {
		c.abort()
		return
	}
	c.client.use(len(preface))
	s := &h2Session{conn: c, downstream: newH2Conn(c.client), upstream: newH2Conn(c.server), calls: map[uint32]*call{}, ready: make(chan struct{})}
	s.downstream.in.idle, s.upstream.in.idle = s.upstream.flush, s.downstream.flush
	c.setRecheck(func() bool { return c.ruling().Allowed() })
	var once sync.Once
	leave := func() {
		if s.isReady() { // in a goroutine, because a slow client must not delay the caller
			once.Do(func() {
				go func() {
					_ = s.writeToClient(func() error { return s.downstream.WriteGoAway(anyStream, http2.ErrCodeNo, nil) })
				}()
			})
		}
	}
	c.closeGracefully.Store(&leave)
	if _, err := s.upstream.out.WriteString(preface); err != nil {
		c.abort()
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := s.pump(s.upstream, s.fromServer)
		s.readyOnce.Do(func() { close(s.ready) })
		s.end(err, c.client)
	}()
	s.end(s.pump(s.downstream, s.fromClient), c.server)
	<-done
	for _, x := range s.calls {
		s.finish(x)
	}
}

// end ends one connection in the same way as the other one has ended.
func (s *h2Session) end(err error, to *stream) {
	if errors.Is(err, io.EOF) {
		_ = to.CloseWrite()
		return
	}
	if errors.Is(err, http2.ErrFrameTooLarge) {
		err = http2.ConnectionError(http2.ErrCodeFrameSize)
	}
	var bad http2.ConnectionError
	if errors.As(err, &bad) {
		for _, h := range []*h2Conn{s.downstream, s.upstream} {
			_ = h.write(func() error { return errors.Join(h.WriteGoAway(s.last.Load(), http2.ErrCode(bad), nil), h.out.Flush()) })
		}
	}
	_ = errors.Join(s.client.Close(), s.server.Close())
}

// pump calls take for each frame of from.
func (s *h2Session) pump(from *h2Conn, take func(f http2.Frame) error) error {
	for {
		f, err := from.ReadFrame()
		var bad http2.StreamError
		if _, first := f.(*http2.SettingsFrame); from == s.upstream && err == nil && !first && !s.isReady() {
			err = http2.ConnectionError(http2.ErrCodeProtocol)
		}
		switch {
		case errors.As(err, &bad) && from == s.upstream && !s.isReady():
			err = http2.ConnectionError(http2.ErrCodeProtocol)
		case errors.As(err, &bad):
			err = s.streamError(from, bad)
		case err == nil:
			err = take(f)
		}
		if err != nil {
			return err
		}
	}
}

func (s *h2Session) isReady() bool {
	select {
	case <-s.ready:
		return true
	default:
		return false
	}
}

// writeToClient sends frames of the proxy itself to the client.
func (s *h2Session) writeToClient(fn func() error) error {
	if !s.isReady() {
		s.upstream.flush()
		<-s.ready
	}
	return s.downstream.write(func() error { return errors.Join(fn(), s.downstream.out.Flush()) })
}

// reset ends a stream on both connections.
func (s *h2Session) reset(id uint32, code http2.ErrCode) error {
	err := s.writeToClient(func() error { return s.downstream.WriteRSTStream(id, code) })
	if x := s.call(id); x != nil {
		err = errors.Join(err, s.upstream.write(func() error { return s.upstream.WriteRSTStream(id, code) }))
		s.forget(id, x)
	}
	return err
}

func (s *h2Session) call(id uint32) *call {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls[id]
}

// ended records that one direction of a stream has ended.
func (s *h2Session) ended(id uint32, x *call, client bool) {
	s.mu.Lock()
	if client {
		x.clientEnded = true
	} else {
		x.serverEnded = true
	}
	over := x.clientEnded && x.serverEnded
	s.mu.Unlock()
	if over {
		s.forget(id, x)
	}
}

func (s *h2Session) forget(id uint32, x *call) {
	s.mu.Lock()
	_, there := s.calls[id]
	delete(s.calls, id)
	if there && !x.clientEnded {
		s.cut.add(id)
	}
	s.mu.Unlock()
	if there {
		s.memoryBytes.Add(-exchangeSize)
		s.finish(x)
	}
}

func (s *h2Session) finish(x *call) {
	s.mu.Lock()
	x.entry.Status = x.status
	s.mu.Unlock()
	x.entry.LatencyNS = time.Since(x.start).Nanoseconds()
	s.proxy.observe(x.entry)
}

// fromClient handles a frame from the client.
func (s *h2Session) fromClient(f http2.Frame) error {
	id := f.Header().StreamID
	switch f := f.(type) {
	case *http2.MetaHeadersFrame:
		return s.request(f)
	case *http2.DataFrame:
		x := s.call(id)
		switch {
		case x == nil && s.strayFrame(id, f.StreamEnded()):
			return s.dropData(f, !f.StreamEnded())
		case s.isIdle(id):
			return http2.ConnectionError(http2.ErrCodeProtocol)
		case x == nil, x.clientEnded:
			return errors.Join(s.reset(id, http2.ErrCodeStreamClosed), s.dropData(f, false))
		case !x.take(len(f.Data()), f.StreamEnded()):
			return errors.Join(s.fail(id, wrongLength), s.dropData(f, false))
		}
		if err := s.upstream.write(func() error { return s.upstream.data(f) }); err != nil {
			return err
		}
		if f.StreamEnded() {
			s.ended(id, x, true)
		}
		return nil
	case *http2.PushPromiseFrame:
		return http2.ConnectionError(http2.ErrCodeProtocol)
	case *http2.PriorityFrame:
		if f.StreamDep == id {
			return s.streamError(s.downstream, http2.StreamError{StreamID: id, Code: http2.ErrCodeProtocol})
		}
	case *http2.RSTStreamFrame:
		defer s.setCut(id, false)
	}
	return s.pass(f, s.upstream)
}

// fromServer handles a frame from the server.
func (s *h2Session) fromServer(f http2.Frame) error {
	id := f.Header().StreamID
	switch f := f.(type) {
	case *http2.MetaHeadersFrame:
		x := s.call(id)
		if x == nil {
			return nil // the stream was reset meanwhile
		}
		if f.Truncated {
			return s.fail(id, responseHeadTooLong)
		}
		if status, err := strconv.Atoi(f.PseudoValue("status")); err == nil {
			s.mu.Lock()
			x.status = status
			s.mu.Unlock()
		}
		if err := s.downstream.write(func() error { return s.downstream.headers(id, f.Fields, f.StreamEnded()) }); err != nil {
			return err
		}
		if f.StreamEnded() {
			s.ended(id, x, false)
		}
		return nil
	case *http2.DataFrame:
		if err := s.downstream.write(func() error { return s.downstream.data(f) }); err != nil {
			return err
		}
		if x := s.call(id); x != nil && f.StreamEnded() {
			s.ended(id, x, false)
		}
		return nil
	case *http2.PushPromiseFrame: // cannot happen: the proxy has told the server that the client accepts no pushes
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	return s.pass(f, s.downstream)
}

// data passes on a frame with its padding, because flow control counts the padding, too.
func (h *h2Conn) data(f *http2.DataFrame) error {
	if !f.Flags.Has(http2.FlagDataPadded) {
		return h.WriteData(f.StreamID, f.StreamEnded(), f.Data())
	}
	return h.WriteDataPadded(f.StreamID, f.StreamEnded(), f.Data(), make([]byte, int(f.Length)-1-len(f.Data())))
}

// pass passes on a frame without headers and data.
func (s *h2Session) pass(f http2.Frame, to *h2Conn) error {
	id := f.Header().StreamID
	x := s.call(id)
	if id != 0 && x == nil {
		if t := f.Header().Type; s.isIdle(id) && (t == http2.FrameRSTStream || t == http2.FrameWindowUpdate) {
			return http2.ConnectionError(http2.ErrCodeProtocol)
		}
		return nil
	}
	switch f := f.(type) {
	case *http2.RSTStreamFrame:
		err := to.write(func() error { return to.WriteRSTStream(id, f.ErrCode) })
		s.forget(id, x)
		return err
	case *http2.WindowUpdateFrame:
		return to.write(func() error { return to.WriteWindowUpdate(id, f.Increment) })
	case *http2.PingFrame:
		return to.write(func() error { return to.WritePing(f.IsAck(), f.Data) })
	case *http2.GoAwayFrame:
		return to.write(func() error { return to.WriteGoAway(f.LastStreamID, f.ErrCode, f.DebugData()) })
	case *http2.SettingsFrame:
		return s.settings(f, to)
	}
	return nil // ignore priorities and unknown frames
}

// settings passes on the settings of one side, except those for the header table and pushes, which are only
// for the proxy. It drops unknown settings: they turn on extensions that the proxy could not read, such as gRPC's
// binary header values (RFC 9113, 5.5).
func (s *h2Session) settings(f *http2.SettingsFrame, to *h2Conn) error {
	if f.IsAck() {
		return to.write(to.WriteSettingsAck)
	}
	out := []http2.Setting{{ID: http2.SettingHeaderTableSize, Val: 4096}}
	if to == s.upstream {
		out = append(out, http2.Setting{ID: http2.SettingEnablePush, Val: 0})
	} else if _, limited := f.Value(http2.SettingMaxConcurrentStreams); !limited && !s.isReady() {
		out = append(out, http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: maxStreams})
	}
	err := f.ForeachSetting(func(x http2.Setting) error {
		if err := x.Valid(); err != nil {
			return err
		}
		switch x.ID {
		case http2.SettingMaxConcurrentStreams:
			x.Val = min(x.Val, maxStreams)
			out = append(out, x)
		case http2.SettingMaxFrameSize:
			x.Val = min(x.Val, largestFrame)
			out = append(out, x)
		case http2.SettingInitialWindowSize, http2.SettingMaxHeaderListSize, http2.SettingEnableConnectProtocol, http2.SettingNoRFC7540Priorities:
			out = append(out, x)
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = to.write(func() error { return to.WriteSettings(out...) })
	if to == s.downstream {
		s.readyOnce.Do(func() { close(s.ready) })
	}
	return err
}
