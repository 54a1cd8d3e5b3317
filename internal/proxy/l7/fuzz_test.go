//go:build !unit

package l7

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/policy"
)

// watched returns a proxy in front of a server that reports requests that no rule allows.
type watched struct {
	*kit
	slipped chan string
}

func newWatched(t testing.TB) *watched {
	w := &watched{slipped: make(chan string, 100)}
	s := newServer(t, func(out http.ResponseWriter, r *http.Request) {
		if (r.Method != "GET" && r.Method != "POST") || !strings.HasPrefix(r.URL.Path, "/public") || !strings.HasPrefix(path.Clean(r.URL.Path), "/public") {
			select {
			case w.slipped <- r.Method + " " + r.RequestURI:
			default:
			}
		}
		_, _ = io.Copy(out, r.Body)
	})
	w.kit = newKit(t, &policy.L7Rules{HTTP: []policy.HTTPRule{{Method: "GET|POST", Path: "/public.*"}}, ServerNames: []string{"*.example.com."}}, s.Listener.Addr())
	return w
}

// tell sends bytes, and waits until the connection ends.
func (w *watched) tell(in []byte) error {
	c, err := net.Dial("tcp4", w.at)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return err
	}
	go func() {
		_, _ = c.Write(in) // the proxy may close the connection before it has read everything
		_ = c.(*net.TCPConn).CloseWrite()
	}()
	if _, err := io.Copy(io.Discard, c); errors.Is(err, context.DeadlineExceeded) || isTimeout(err) {
		return fmt.Errorf("the connection has no end: %w", err)
	}
	select {
	case request := <-w.slipped:
		return fmt.Errorf("the server got %s", request)
	default:
		return nil
	}
}

func isTimeout(err error) bool {
	var n net.Error
	return errors.As(err, &n) && n.Timeout()
}

// frames returns random frames of an HTTP/2 client.
func frames(write func(*http2.Framer, func(...string) []byte)) []byte {
	var out, block bytes.Buffer
	out.WriteString(preface)
	enc := hpack.NewEncoder(&block)
	write(http2.NewFramer(&out, nil), func(fields ...string) []byte {
		block.Reset()
		for i := 0; i+1 < len(fields); i += 2 {
			_ = enc.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]}) // into memory
		}
		return bytes.Clone(block.Bytes())
	})
	return out.Bytes()
}

func getFields(path string) []string {
	return []string{":method", "GET", ":scheme", "http", ":path", path, ":authority", "x"}
}

// After any input from a client, its connection must end, and the server must not get a request that the
// rules do not allow.
func FuzzClient(f *testing.F) {
	f.Add([]byte("GET /public/a HTTP/1.1\r\nHost: x\r\n\r\nGET /secret HTTP/1.1\r\nHost: x\r\n\r\n"))
	f.Add([]byte("POST /public HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\nGET /public HTTP/1.1\r\nHost: x\r\n\r\n"))
	f.Add([]byte("POST /public HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\nabc"))
	f.Add([]byte("GET /public HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nGET /secret HTTP/1.1\r\nHost: x\r\n\r\n"))
	f.Add(frames(func(to *http2.Framer, block func(...string) []byte) {
		_ = errors.Join(to.WriteSettings(), // into memory
			to.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block(getFields("/public")...), EndHeaders: true}),
			to.WriteData(1, true, []byte("hello")),
			to.WriteHeaders(http2.HeadersFrameParam{StreamID: 3, BlockFragment: block(getFields("/secret")...), EndHeaders: true, EndStream: true}))
	}))
	f.Add(hello(f, "api.example.com"))
	w := newWatched(f)
	f.Fuzz(func(t *testing.T, in []byte) {
		if err := w.tell(in); err != nil {
			t.Fatalf("%q: %v", in, err)
		}
	})
}

// After any answer from a server, both connections must end.
func FuzzServer(f *testing.F) {
	f.Add([]byte("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello"), false)
	f.Add([]byte("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n"), false)
	f.Add([]byte("HTTP/1.1 101 Switching Protocols\r\n\r\nx"), false)
	f.Add(frames(func(to *http2.Framer, block func(...string) []byte) {
		_ = errors.Join(to.WriteSettings(http2.Setting{ID: http2.SettingMaxFrameSize, Val: 1 << 20}), // into memory
			to.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block(":status", "200"), EndHeaders: true}),
			to.WriteData(1, true, []byte("hello")), to.WriteGoAway(1, 0, nil))
	})[len(preface):], true)
	answers := make(chan []byte, 1)
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_, _ = c.Read(make([]byte, 1<<10))
				_, _ = c.Write(<-answers)
				_ = c.(*net.TCPConn).CloseWrite()
				_, _ = io.Copy(io.Discard, c)
			}()
		}
	}()
	w := &watched{kit: newKit(f, public, l.Addr())}
	old := []byte("GET /public HTTP/1.1\r\nHost: x\r\n\r\n")
	get := frames(func(to *http2.Framer, block func(...string) []byte) {
		_ = errors.Join(to.WriteSettings(), // into memory
			to.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block(getFields("/public")...), EndHeaders: true, EndStream: true}))
	})
	f.Fuzz(func(t *testing.T, answer []byte, second bool) {
		answers <- answer
		ask := old
		if second {
			ask = get
		}
		if err := w.tell(ask); err != nil {
			t.Fatalf("%q: %v", answer, err)
		}
	})
}

// hello returns the ClientHello of a TLS client.
func hello(t testing.TB, name string) []byte {
	near, far := net.Pipe()
	go func() {
		_ = tls.Client(near, &tls.Config{ServerName: name, InsecureSkipVerify: true}).Handshake() //nolint:gosec // fails, since nobody answers
	}()
	defer near.Close()
	b := make([]byte, 16<<10)
	n, err := far.Read(b)
	if err != nil {
		t.Fatal(err)
	}
	return b[:n]
}

// The name in a ClientHello must be found if the message arrives in any number of pieces.
func FuzzServerName(f *testing.F) {
	f.Add(hello(f, "api.example.com"), uint8(3))
	f.Add(hello(f, ""), uint8(100))
	f.Fuzz(func(t *testing.T, in []byte, piece uint8) {
		name, err := readServerName(bytes.NewReader(in))
		pieces := &inPieces{in, int(piece) + 1}
		if again, aerr := readServerName(pieces); again != name || (aerr == nil) != (err == nil) {
			t.Fatalf("%q, %v; in pieces %q, %v", name, err, again, aerr)
		}
	})
}

// inPieces is a reader that returns only a few bytes at a time.
type inPieces struct {
	rest []byte
	size int
}

// Read implements io.Reader.
func (p *inPieces) Read(b []byte) (int, error) {
	if len(p.rest) == 0 {
		return 0, io.EOF
	}
	n := copy(b[:min(len(b), p.size)], p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

// An HTTP/2 client that sends frames in any order must not get around the rules.
func TestAnyFrames(t *testing.T) {
	w := newWatched(t)
	rapid.Check(t, func(r *rapid.T) {
		in := frames(func(to *http2.Framer, block func(...string) []byte) {
			to.AllowIllegalWrites = true
			if rapid.IntRange(0, 9).Draw(r, "settings") > 0 {
				_ = to.WriteSettings() // into memory, as all that follows
			}
			for range rapid.IntRange(1, 12).Draw(r, "frames") {
				id := uint32(rapid.IntRange(0, 9).Draw(r, "stream"))
				end := rapid.Bool().Draw(r, "end")
				switch rapid.IntRange(0, 8).Draw(r, "kind") {
				case 0, 1, 2, 3:
					fields := getFields(rapid.SampledFrom([]string{"/public", "/secret", "/public/../secret", "", "x", "*"}).Draw(r, "path"))
					for range rapid.IntRange(0, 2).Draw(r, "more") {
						fields = append(fields, rapid.SampledFrom([]string{
							":path", ":method", "host", "Host", "x-a", "connection", "te", "transfer-encoding", "content-length", "content-type",
						}).Draw(r, "name"), rapid.SampledFrom([]string{"", "x", "/secret", "chunked", "3", "application/grpc", "a\r\nb"}).Draw(r, "value"))
					}
					b := block(fields...)
					cut := rapid.IntRange(0, len(b)).Draw(r, "cut")
					_ = to.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: b[:cut], EndStream: end, EndHeaders: cut == len(b), PadLength: uint8(rapid.IntRange(0, 3).Draw(r, "padding"))})
					if cut < len(b) && rapid.IntRange(0, 9).Draw(r, "continues") > 0 {
						_ = to.WriteContinuation(id, true, b[cut:])
					}
				case 4:
					_ = to.WriteData(id, end, []byte("hello"))
				case 5:
					_ = to.WriteRSTStream(id, http2.ErrCodeCancel)
				case 6:
					_ = to.WriteWindowUpdate(id, uint32(rapid.SampledFrom([]int{0, 1, 1<<31 - 1}).Draw(r, "window")))
				case 7:
					_ = to.WriteRawFrame(http2.FrameType(rapid.Byte().Draw(r, "type")), http2.Flags(rapid.Byte().Draw(r, "flags")), id, rapid.SliceOfN(rapid.Byte(), 0, 20).Draw(r, "payload"))
				default:
					_ = to.WritePing(end, [8]byte{})
				}
			}
		})
		if err := w.tell(in); err != nil {
			r.Fatal(err)
		}
	})
}

// A client that sends its whole request before it reads must still get the answer that it was denied.
func TestDeniedUpload(t *testing.T) {
	w := newWatched(t)
	c, err := net.Dial("tcp4", w.at)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write(frames(func(to *http2.Framer, block func(...string) []byte) {
		_ = errors.Join(to.WriteSettings(), // into memory
			to.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block(getFields("/secret")...), EndHeaders: true}))
	})); err != nil {
		t.Fatal(err)
	}
	framer := http2.NewFramer(c, c)
	framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	const whole = 1 << 20
	room, sent, status := map[uint32]int{0: 65535, 1: 65535}, 0, ""
	for sent < whole || status == "" {
		for n := min(room[0], room[1], whole-sent, smallestFrame); n > 0; n = min(room[0], room[1], whole-sent, smallestFrame) {
			if err := framer.WriteData(1, sent+n == whole, make([]byte, n)); err != nil {
				t.Fatal(err)
			}
			sent, room[0], room[1] = sent+n, room[0]-n, room[1]-n
		}
		f, err := framer.ReadFrame()
		if err != nil {
			t.Fatalf("after %d bytes: %v", sent, err)
		}
		switch f := f.(type) {
		case *http2.WindowUpdateFrame:
			room[f.StreamID] += int(f.Increment)
		case *http2.MetaHeadersFrame:
			status = f.PseudoValue("status")
		case *http2.RSTStreamFrame:
			t.Fatalf("reset after %d bytes", sent)
		case *http2.SettingsFrame:
			if v, ok := f.Value(http2.SettingInitialWindowSize); ok {
				room[1] += int(v) - 65535
			}
		}
	}
	if status != "403" {
		t.Errorf("status %q", status)
	}
}

// A body must have the length that the request gives. Otherwise a server that forwards the request over
// HTTP/1 could take the rest for another request.
func TestWrongLength(t *testing.T) {
	w := newWatched(t)
	for length, want := range map[string]string{"5": "200", "3": "reset", "7": "reset", "-5": "reset", "": "reset"} {
		c, err := net.Dial("tcp4", w.at)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write(frames(func(to *http2.Framer, block func(...string) []byte) {
			fields := append([]string{":method", "POST"}, getFields("/public")[2:]...)
			_ = errors.Join(to.WriteSettings(), // into memory
				to.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block(append(fields, "content-length", length)...), EndHeaders: true}),
				to.WriteData(1, true, []byte("hello")))
		})); err != nil {
			t.Fatal(err)
		}
		framer := http2.NewFramer(c, c)
		framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
		for got := ""; got == ""; {
			f, err := framer.ReadFrame()
			if err != nil {
				t.Fatalf("%q: %v", length, err)
			}
			switch f := f.(type) {
			case *http2.MetaHeadersFrame:
				got = f.PseudoValue("status")
			case *http2.RSTStreamFrame:
				got = "reset"
			}
			if got != "" && got != want {
				t.Errorf("%q: %s, want %s", length, got, want)
			}
		}
		_ = c.Close()
	}
}
