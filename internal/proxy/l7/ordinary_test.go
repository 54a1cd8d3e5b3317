//go:build !unit

package l7

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/varve-net/varve/policy"
)

const getPublic = "GET /public HTTP/1.1\r\nHost: x\r\n\r\n"

// scripted returns a proxy in front of a server that reads a head, answers, and closes.
func scripted(t *testing.T, rules *policy.L7Rules, answer func(head string) string) *kit {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			head := ""
			for r := bufio.NewReader(c); err == nil && !strings.HasSuffix(head, "\r\n\r\n"); {
				var line string
				line, err = r.ReadString('\n')
				head += line
			}
			io.WriteString(c, answer(head))
			c.Close()
		}
	}()
	return newKit(t, rules, l.Addr())
}

// send opens a connection, and writes to it. Unlike raw, it leaves the connection open.
func (k *kit) send(text string) net.Conn {
	k.t.Helper()
	c, err := net.Dial("tcp4", k.at)
	if err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(time.Minute))
	if _, err := io.WriteString(c, text); err != nil {
		k.t.Fatal(err)
	}
	return c
}

func TestWhatTheServerGets(t *testing.T) {
	t.Parallel()
	rules := &policy.L7Rules{HTTP: []policy.HTTPRule{
		{Path: "/fixed", Headers: []policy.HTTPHeader{{Name: "host", Value: "fixed", Mismatch: "REPLACE"}}}, {},
	}}
	k := scripted(t, rules, func(head string) string { return "HTTP/1.1 200 OK\r\n\r\n" + head })
	for sent, want := range map[string]string{ // "": the same
		"GET http://a/b%2Fc HTTP/1.1\r\nHost: a\r\nX: y\r\n\r\n":                   "",
		"GET http://a:80 HTTP/1.1\r\nHost: a\r\nX: y\r\n\r\n":                      "",
		"PUT / HTTP/1.1\r\nHost: /run/a.sock\r\n\r\n":                              "",
		"GET http://a/ HTTP/1.1\r\nHost: b\r\n\r\n":                                "GET http://a/ HTTP/1.1\r\nHost: a\r\n\r\n",
		"GET http://a/ HTTP/1.0\r\n\r\n":                                           "GET http://a/ HTTP/1.0\r\nHost: a\r\n\r\n",
		"GET http://a/fixed HTTP/1.1\r\nHost: fixed\r\n\r\n":                       "GET /fixed HTTP/1.1\r\nhost: fixed\r\n\r\n",
		"GET / HTTP/1.0\nX: y\n\n\n":                                               "GET / HTTP/1.0\r\nX: y\r\n\r\n",
		"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n": "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\n\r\n",
	} {
		if want == "" {
			want = sent
		}
		if got := k.raw(sent); got != "HTTP/1.1 200 OK\r\n\r\n"+want {
			t.Errorf("%q: %q", sent, got)
		}
	}
	for _, sent := range []string{
		"GET http://b@a/ HTTP/1.1\r\nHost: a\r\n\r\n", "GET / HTTP/1.1\nHost: a\r\n\r\n", "GET / HTTP/1.1\nHost: a\n b\n\n",
	} {
		if got := k.raw(sent); !strings.HasPrefix(got, "HTTP/1.1 400 ") {
			t.Errorf("%q: %q", sent, got)
		}
	}
}

func TestSloppyResponses(t *testing.T) {
	t.Parallel()
	const ok, end, chunks = "HTTP/1.1 200 OK\r\n", "Connection: close\r\n\r\n", "2\r\nhi\r\n0\r\n\r\n"
	const chunked = "Transfer-Encoding: chunked\r\n"
	for sent, want := range map[string]string{ // "": the same
		"HTTP/1.0 200 OK\nX: y\n\nhi\r\n\r\n":                                         "HTTP/1.0 200 OK\r\nX: y\r\n" + end + "hi\r\n\r\n",
		ok + "X: a\r\n\tb\r\nY : \x01c\r\nno field\r\n\r\nhi":                         ok + "X: a b\r\nY:  c\r\n" + end + "hi",
		ok + "Content-Length: 2\r\nContent-Length: 2, 2\r\n\r\nhi":                    ok + "Content-Length: 2\r\n" + end + "hi",
		ok + "Content-Length: 1\r\n" + chunked + "\r\n" + chunks:                      ok + chunked + end + chunks,
		ok + chunked + chunked + "\r\n" + chunks:                                      ok + chunked + end + chunks,
		ok + chunked + "Connection: Transfer-Encoding\r\n\r\n" + chunks:               ok + chunked + end + chunks,
		ok + "Transfer-Encoding: gzip, chunked\r\n\r\n" + chunks:                      ok + "Transfer-Encoding: gzip, chunked\r\n" + end + chunks,
		ok + "Transfer-Encoding: identity\r\n\r\nhi":                                  ok + end + "hi",
		"\r\n" + ok + "\r\nhi":                                                        ok + "\r\nhi",
		ok + chunked + "\r\n2  \r\nhi\n0000000000000000\r\nContent-Length: 2\r\n\r\n": "",
	} {
		if want == "" {
			want = sent
		}
		if got := scripted(t, public, func(string) string { return sent }).raw(getPublic); got != want {
			t.Errorf("%q:\n got %q\nwant %q", sent, got, want)
		}
	}
	k := scripted(t, public, func(string) string { return ok + "Content-Length: 1\r\nContent-Length: 2\r\n\r\nhi" })
	if got := k.raw(getPublic); !strings.HasPrefix(got, "HTTP/1.1 502 ") {
		t.Errorf("two different lengths: %q", got)
	}
}

// A client that reads until the connection ends must not wait for ever after a denial.
func TestDenialCloses(t *testing.T) {
	t.Parallel()
	k := newKit(t, public, newServer(t, echo).Listener.Addr())
	for _, sent := range []string{"GET /secret HTTP/1.0\r\n\r\n", "GET /secret HTTP/1.1\r\nHost: x\r\nConnection: Close\r\n\r\n"} {
		if got, err := io.ReadAll(k.send(sent)); err != nil || !strings.HasSuffix(string(got), "Connection: close\r\n\r\n"+deniedText+"\n") {
			t.Errorf("%q: %q, %v", sent, got, err)
		}
	}
}

// The end of a response may still be in the proxy's socket long after the server has closed.
func TestSlowClient(t *testing.T) {
	t.Parallel()
	response := "HTTP/1.1 200 OK\r\n\r\n" + strings.Repeat("x", 512<<10)
	c := scripted(t, public, func(string) string { return response }).send(getPublic)
	time.Sleep(2 * lingerTime) // the client is slow
	if got, err := io.ReadAll(c); err != nil || string(got) != response {
		t.Errorf("%d of %d bytes, %v", len(got), len(response), err)
	}
}

// A server may refuse an upload and close, without reading it.
func TestEarlyResponse(t *testing.T) {
	t.Parallel()
	const response = "HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n"
	k := scripted(t, public, func(string) string { return response })
	for range 20 {
		c := k.send("POST /public HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000000\r\n\r\n")
		go c.Write(make([]byte, 1<<20))
		if got, err := io.ReadAll(io.LimitReader(c, int64(len(response)))); string(got) != response {
			t.Fatalf("%q, %v", got, err)
		}
		c.Close()
	}
}

// readFrames reads frames until done returns true.
func readFrames(t *testing.T, c net.Conn, done func(http2.Frame) bool) {
	t.Helper()
	framer := http2.NewFramer(c, c)
	framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	for {
		f, err := framer.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		if done(f) {
			return
		}
	}
}

// A refused HTTP/2 request is in the log, and costs the connection neither its life nor room for data.
func TestRefusedStreams(t *testing.T) {
	t.Parallel()
	k := newKit(t, public, newServer(t, echo).Listener.Addr())
	c := k.send(string(frames(func(to *http2.Framer, block func(...string) []byte) {
		to.WriteSettings()
		for i, fields := range [][]string{
			append(getFields("/public"), "x", "\x00"),
			{":method", "GET", ":scheme", "http://x/secret?", ":path", "/public", ":authority", "x"},
			append(getFields("/public"), "content-length", "1"),
		} {
			id := uint32(2*i + 1)
			to.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block(fields...), EndHeaders: true})
			to.WriteData(id, true, []byte("hello"))
		}
		to.WritePing(false, [8]byte{})
	})))
	resets, refunds := 0, 0
	readFrames(t, c, func(f http2.Frame) bool {
		switch f := f.(type) {
		case *http2.RSTStreamFrame:
			resets++
		case *http2.WindowUpdateFrame:
			if f.StreamID == 0 && f.Increment == uint32(len("hello")) {
				refunds++
			}
		}
		return f.Header().Type == http2.FramePing
	})
	if seen := k.seen(3); resets != 3 || refunds != 3 || len(seen) != 3 {
		t.Errorf("%d resets, %d window updates, log %q; want 3 of each", resets, refunds, seen)
	}
}

// The client must not get a response that has silently lost header fields.
func TestLongResponseHead(t *testing.T) {
	t.Parallel()
	s := newServer(t, func(w http.ResponseWriter, _ *http.Request) {
		for range 2500 { // compression puts them all into one frame
			w.Header().Add("X", "a")
		}
	})
	c := newKit(t, public, s.Listener.Addr()).send(string(frames(func(to *http2.Framer, block func(...string) []byte) {
		to.WriteSettings()
		to.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block(getFields("/public")...), EndHeaders: true, EndStream: true})
	})))
	readFrames(t, c, func(f http2.Frame) bool {
		if f.Header().Type == http2.FrameHeaders {
			t.Fatal("the client got a part of the head")
		}
		return f.Header().Type == http2.FrameRSTStream
	})
}

// BenchmarkRequest measures a request from a client through the proxy to a server, all in this process.
func BenchmarkRequest(b *testing.B) {
	s := newServer(b, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") })
	k := newKit(b, public, s.Listener.Addr())
	k.proxy.cfg.Observe = nil
	for _, version := range []int{1, 2} {
		b.Run(fmt.Sprint("HTTP", version), func(b *testing.B) {
			transport := &http.Transport{Protocols: new(http.Protocols)}
			transport.Protocols.SetHTTP1(version == 1)
			transport.Protocols.SetUnencryptedHTTP2(version == 2)
			defer transport.CloseIdleConnections()
			client := &http.Client{Transport: transport}
			for b.Loop() {
				response, err := client.Get("http://" + k.at + "/public/index.html")
				if err != nil {
					b.Fatal(err)
				}
				_, err = io.Copy(io.Discard, response.Body)
				if err = errors.Join(err, response.Body.Close()); err != nil || response.StatusCode != http.StatusOK {
					b.Fatal(response.Status, err)
				}
			}
		})
	}
}
