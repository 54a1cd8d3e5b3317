//go:build !unit

package l7

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/varve-net/varve/policy"
)

// fixed is a policy that is the same for all clients and servers.
type fixed struct{ *Ruling }

func (f fixed) Rule(rulingKey) *Ruling { return f.Ruling }

// kit has a proxy in front of one server.
type kit struct {
	t     testing.TB
	at    string // the proxy's address
	proxy *Proxy

	mu      sync.Mutex
	entries []*Entry
}

func newKit(t testing.TB, rules *policy.L7Rules, server net.Addr) *kit {
	t.Helper()
	m, err := rules.Matcher()
	if err != nil {
		t.Fatal(err)
	}
	k := &kit{t: t}
	k.proxy = &Proxy{
		cfg:    Config{Logger: slog.New(slog.DiscardHandler), Observe: k.observe},
		conns:  map[*conn]struct{}{},
		policy: fixed{&Ruling{client: "default/a", server: "default/b", sides: []side{{rows: []ruledRow{{7, m}}}}}},
	}
	config := net.ListenConfig{}
	config.SetMultipathTCP(false)
	l, err := config.Listen(t.Context(), "tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	k.at = l.Addr().String()
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			raw, err := l.Accept()
			if err != nil {
				return
			}
			c := &conn{proxy: k.proxy, from: unmapped(raw.RemoteAddr()), to: unmapped(server)}
			c.client = newStream(raw.(*net.TCPConn), &c.memoryBytes)
			k.proxy.mu.Lock()
			k.proxy.conns[c] = struct{}{}
			k.proxy.mu.Unlock()
			wg.Go(func() { c.serve(ctx) })
		}
	})
	t.Cleanup(func() {
		cancel()
		_ = l.Close()
		k.proxy.each((*conn).resetClient) // clients keep some connections open
		wg.Wait()
	})
	return k
}

func (k *kit) observe(e *Entry) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.entries = append(k.entries, e)
}

// seen waits until the log has so many requests, and returns them as text.
func (k *kit) seen(n int) (out []string) {
	k.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; {
		k.mu.Lock()
		if len(k.entries) >= n || time.Now().After(deadline) {
			for _, e := range k.entries {
				out = append(out, fmt.Sprintf("%s %s %s %d", e.Verdict, e.Method, e.Path, e.Status))
			}
			k.mu.Unlock()
			return out
		}
		k.mu.Unlock()
		time.Sleep(time.Millisecond)
	}
}

// raw sends a text, and returns the whole answer.
func (k *kit) raw(text string) string {
	k.t.Helper()
	c, err := net.Dial("tcp4", k.at)
	if err != nil {
		k.t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	if _, err := io.WriteString(c, text); err != nil {
		k.t.Fatal(err)
	}
	_ = c.(*net.TCPConn).CloseWrite()
	out, err := io.ReadAll(c)
	if err != nil {
		k.t.Fatalf("after %q: %v", out, err)
	}
	return string(out)
}

var public = &policy.L7Rules{HTTP: []policy.HTTPRule{
	{Method: "GET|POST", Path: "/public.*"},
	{Path: "/team", Headers: []policy.HTTPHeader{{Name: "x-user", Value: "proxy", Mismatch: "REPLACE"}}},
}}

// echo answers with the method, the path and the body.
func echo(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Trailer", "X-Sum")
	_ = http.NewResponseController(w).EnableFullDuplex()
	fmt.Fprintf(w, "%s %s %s|", r.Method, r.URL, strings.Join(r.Header["X-User"], ","))
	n, err := io.Copy(w, r.Body)
	w.Header().Set("X-Sum", fmt.Sprint(n, err, r.Trailer.Get("X-More")))
}

func newServer(t testing.TB, h http.HandlerFunc) *httptest.Server {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	s.Config.MaxHeaderValueCount = 2000                                         // above the proxy's limit
	s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError) // the tests' clients cause many errors
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Config.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: 10 * maxStreams}
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func TestPipelining(t *testing.T) {
	s := newServer(t, echo)
	k := newKit(t, public, s.Listener.Addr())
	get := func(path string) string { return "GET " + path + " HTTP/1.1\r\nHost: x\r\n\r\n" }
	got := k.raw(get("/public/1") + get("/secret") + get("/public/../secret") + get("/public/2?a=b") + get("/secret"))
	r := bufio.NewReader(strings.NewReader(got))
	for i, want := range []string{"GET /public/1 |", deniedText + "\n", deniedText + "\n", "GET /public/2?a=b |", deniedText + "\n"} {
		response, err := http.ReadResponse(r, nil)
		if err != nil {
			t.Fatalf("response %d of %q: %v", i, got, err)
		}
		if body, err := io.ReadAll(response.Body); err != nil || string(body) != want {
			t.Errorf("response %d: %q, %v; want %q", i, body, err, want)
		}
	}
	seen := k.seen(5)
	want := "allowed GET /public/1 200"
	if len(seen) != 5 || seen[0] != want {
		t.Errorf("%q", seen)
	}
}

func TestBodies(t *testing.T) {
	s := newServer(t, echo)
	k := newKit(t, public, s.Listener.Addr())
	big := bytes.Repeat([]byte("0123456789abcdef"), 1<<16)
	for name, body := range map[string]io.Reader{"length": bytes.NewReader(big), "chunks": io.MultiReader(bytes.NewReader(big))} {
		request, err := http.NewRequestWithContext(t.Context(), "POST", "http://"+k.at+"/public", body)
		if err != nil {
			t.Fatal(err)
		}
		if name == "chunks" {
			request.Trailer = http.Header{"X-More": {"more"}}
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(response.Body)
		if want := "POST /public |" + string(big); err != nil || string(got) != want {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
		if sum := response.Trailer.Get("X-Sum"); !strings.HasPrefix(sum, fmt.Sprint(len(big), " <nil>")) || name == "chunks" && !strings.HasSuffix(sum, "more") {
			t.Errorf("%s: trailer %q", name, sum)
		}
	}
	// The proxy must skip the body of a denied request, and handle the next request.
	got := k.raw("POST /secret HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhelloGET /public HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	if !strings.HasPrefix(got, "HTTP/1.1 403 ") || !strings.Contains(got, "GET /public |") {
		t.Errorf("%q", got)
	}
}

func TestHeadersAreReplaced(t *testing.T) {
	s := newServer(t, echo)
	k := newKit(t, public, s.Listener.Addr())
	got := k.raw("GET /team HTTP/1.1\r\nHost: x\r\nX-User: root\r\nConnection: close\r\n\r\n")
	if !strings.Contains(got, "GET /team proxy|") {
		t.Errorf("%q", got)
	}
}

// A request that can be read in two ways must not reach the server.
func TestRefused(t *testing.T) {
	reached := make(chan string, 10)
	s := newServer(t, func(_ http.ResponseWriter, r *http.Request) { reached <- r.URL.String() })
	k := newKit(t, public, s.Listener.Addr())
	for _, in := range []string{
		"POST /public HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET /secret HTTP/1.1\r\nHost: x\r\n\r\n",
		"GET /public HTTP/1.1\r\nHost: x\nX: y\r\n\r\n", "SSH-2.0-x\r\n\r\n",
		"GET /public HTTP/1.1\r\nHost: x\r\n" + strings.Repeat("a:\r\n", 1000) + "\r\n",
	} {
		if got := k.raw(in); !strings.HasPrefix(got, "HTTP/1.1 400 ") {
			t.Errorf("%q: %q", in, got)
		}
	}
	select {
	case path := <-reached:
		t.Errorf("the server got %s", path)
	default:
	}
}

// A server that does not read the body of a GET cannot take it for another request.
func TestBodyOfGet(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				for r := bufio.NewReader(c); ; {
					request, err := http.ReadRequest(r)
					if err != nil {
						return
					}
					fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(request.URL.Path), request.URL.Path)
					if request.Close {
						return
					}
				}
			}()
		}
	}()
	k := newKit(t, &policy.L7Rules{HTTP: []policy.HTTPRule{{Path: "/public"}}}, l.Addr())
	const hidden = "GET /secret HTTP/1.1\r\nHost: x\r\n\r\n"
	for _, method := range []string{"GET", "DELETE"} {
		got := k.raw(fmt.Sprintf("%s /public HTTP/1.1\r\nHost: x\r\nConnection: keep-alive\r\nContent-Length: %d\r\n\r\n%s", method, len(hidden), hidden))
		if !strings.HasSuffix(got, "/public") || !strings.Contains(got, "\r\nConnection: close\r\n") {
			t.Errorf("%s: %q", method, got)
		}
	}
}

func TestServerGone(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = l.Close()
	k := newKit(t, public, l.Addr())
	if got := k.raw("GET /public HTTP/1.1\r\nHost: x\r\n\r\n"); !strings.HasPrefix(got, "HTTP/1.1 503 ") || !strings.Contains(got, "refused") {
		t.Errorf("%q", got)
	}
}

// upgrade is a handler that switches to another protocol if the client asks for it: it echoes lines.
func upgrade(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != "websocket" {
		echo(w, r)
		return
	}
	c, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer c.Close()
	_, _ = rw.WriteString("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	_ = rw.Flush()
	_, _ = io.Copy(c, rw.Reader)
}

func TestUpgrade(t *testing.T) {
	s := newServer(t, upgrade)
	k := newKit(t, public, s.Listener.Addr())
	ask := func(path, protocol string) string {
		return "GET " + path + " HTTP/1.1\r\nHost: x\r\nConnection: Upgrade, HTTP2-Settings\r\nHTTP2-Settings: AAMAAABk\r\nUpgrade: " + protocol + "\r\n\r\n"
	}
	if got := k.raw(ask("/public", "websocket") + "GET /secret HTTP/1.1\r\n\r\n"); !strings.HasPrefix(got, "HTTP/1.1 101 ") || !strings.HasSuffix(got, "GET /secret HTTP/1.1\r\n\r\n") {
		t.Errorf("%q", got)
	}
	if got := k.raw(ask("/secret", "websocket")); !strings.HasPrefix(got, "HTTP/1.1 403 ") {
		t.Errorf("%q", got)
	}
	// The proxy must not let a client upgrade to HTTP/2, since it could not check the requests. Servers read
	// the protocols of all Upgrade fields, so all must be checked.
	for _, protocols := range []string{"h2c", "websocket, h2c", "h2c\r\nUpgrade: websocket", "websocket\r\nUpgrade: h2c"} {
		if got := k.raw(ask("/public", protocols)); !strings.HasPrefix(got, "HTTP/1.1 200 ") {
			t.Errorf("%s: %q", protocols, got)
		}
	}
}

// dialSilent connects, through a proxy, to a server that never responds.
func dialSilent(t *testing.T) net.Conn {
	t.Helper()
	hang := make(chan struct{})
	s := newServer(t, func(http.ResponseWriter, *http.Request) { <-hang })
	k := newKit(t, public, s.Listener.Addr())
	t.Cleanup(func() { close(hang) })
	c, err := net.Dial("tcp4", k.at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// A client that sends requests and gets no response cannot fill the proxy's memory.
func TestRequestsWithoutResponse(t *testing.T) {
	c := dialSilent(t)
	if _, err := io.WriteString(c, "GET /public HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	more := []byte(strings.Repeat("GET /secret HTTP/1.1\r\nHost: x\r\n\r\n", 1000))
	_ = c.SetWriteDeadline(time.Now().Add(2 * time.Second))
	for sent := 0; ; sent++ {
		if _, err := c.Write(more); err != nil {
			break // the buffers between client and proxy are full
		}
		if sent == 5000 {
			t.Fatal("the proxy reads on and on")
		}
	}
}

func TestHTTP2(t *testing.T) {
	s := newServer(t, echo)
	k := newKit(t, public, s.Listener.Addr())
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols}
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport}
	big := bytes.Repeat([]byte("0123456789abcdef"), 1<<16)
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			path, want, status := fmt.Sprint("/public/", i), fmt.Sprintf("POST /public/%d |%s", i, big), 200
			if i%2 == 0 {
				path, want, status = "/secret", "", 403
			}
			request, err := http.NewRequestWithContext(t.Context(), "POST", "http://"+k.at+path, bytes.NewReader(big))
			if err != nil {
				t.Error(err)
				return
			}
			response, err := client.Do(request)
			if err != nil {
				t.Errorf("%s: %v", path, err)
				return
			}
			defer response.Body.Close()
			got, err := io.ReadAll(response.Body)
			if err != nil || string(got) != want || response.StatusCode != status || response.ProtoMajor != 2 {
				t.Errorf("%s: %d, %d bytes, %v", path, response.StatusCode, len(got), err)
			}
			if sum := response.Trailer.Get("X-Sum"); status == 200 && !strings.HasPrefix(sum, fmt.Sprint(len(big), " <nil>")) {
				t.Errorf("%s: trailer %q", path, sum)
			}
		})
	}
	wg.Wait()
	if seen := k.seen(20); len(seen) != 20 {
		t.Errorf("%q", seen)
	}
}

// The same is true for a client that opens endless streams, or sends only the first bytes of large frames.
func TestStreamsWithoutResponse(t *testing.T) {
	c := dialSilent(t)
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	var block bytes.Buffer
	enc := hpack.NewEncoder(&block)
	for _, f := range []hpack.HeaderField{{Name: ":method", Value: "GET"}, {Name: ":scheme", Value: "http"}, {Name: ":authority", Value: "x"}, {Name: ":path", Value: "/public"}} {
		if err := enc.WriteField(f); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := io.WriteString(c, preface); err != nil {
		t.Fatal(err)
	}
	f := http2.NewFramer(c, c)
	err := f.WriteSettings()
	go func() {
		for id := range uint32(maxStreams + 1) {
			_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 2*id + 1, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true})
		}
	}()
	for err == nil {
		var got http2.Frame
		if got, err = f.ReadFrame(); err != nil {
			break
		}
		switch got := got.(type) {
		case *http2.SettingsFrame:
			if most, ok := got.Value(http2.SettingMaxConcurrentStreams); !got.IsAck() && (!ok || most > maxStreams) {
				t.Errorf("the client may open %d streams", most)
			}
			if size, ok := got.Value(http2.SettingMaxFrameSize); ok && size > smallestFrame {
				t.Errorf("the client may send frames of %d bytes", size)
			}
		case *http2.RSTStreamFrame:
			if got.StreamID != 2*maxStreams+1 || got.ErrCode != http2.ErrCodeRefusedStream {
				t.Errorf("%v", got)
			}
			return
		}
	}
	t.Fatal(err)
}

// A denied gRPC call must get an answer that gRPC libraries understand.
func TestDeniedCall(t *testing.T) {
	s := newServer(t, echo)
	k := newKit(t, public, s.Listener.Addr())
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: protocols}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(t.Context(), "POST", "http://"+k.at+"/shop.Orders/List", strings.NewReader("x"))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/grpc+proto")
	response, err := transport.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != 200 || response.Header.Get("Grpc-Status") != "7" {
		t.Errorf("%d %v", response.StatusCode, response.Header)
	}
}

// slow is a connection that writes one byte at a time.
type slow struct{ net.Conn }

func (s slow) Write(b []byte) (int, error) {
	for i := range b {
		if _, err := s.Conn.Write(b[i : i+1]); err != nil {
			return i, err
		}
	}
	return len(b), nil
}

func TestServerName(t *testing.T) {
	s := httptest.NewTLSServer(http.HandlerFunc(echo))
	defer s.Close()
	k := newKit(t, &policy.L7Rules{ServerNames: []string{"*.example.com."}}, s.Listener.Addr())
	for name, passes := range map[string]bool{"api.example.com": true, "example.com": false, "": false} {
		raw, err := net.Dial("tcp4", k.at)
		if err != nil {
			t.Fatal(err)
		}
		c := tls.Client(slow{raw}, &tls.Config{ServerName: name, InsecureSkipVerify: true}) //nolint:gosec // the test needs no trusted certificate
		err = c.Handshake()
		if passes != (err == nil) {
			t.Errorf("%q: %v", name, err)
		}
		if !passes && !strings.Contains(fmt.Sprint(err), "access denied") {
			t.Errorf("%q: %v", name, err)
		}
		_ = raw.Close()
	}
	if got := k.raw("GET / HTTP/1.1\r\nHost: api.example.com\r\n\r\n"); !strings.HasPrefix(got, "HTTP/1.1 403 ") {
		t.Errorf("plain HTTP: %q", got)
	}
}

// One client can use only its share of the connections, so that others can still connect.
func TestShareOfConnections(t *testing.T) {
	p := &Proxy{cfg: Config{Logger: slog.New(slog.DiscardHandler)}, maxConns: 3 * shareOf, conns: map[*conn]struct{}{}, perClient: map[netip.Addr]int{}}
	from := func(client string) *conn { return &conn{from: netip.AddrPortFrom(netip.MustParseAddr(client), 1)} }
	var first *conn
	for range 3 {
		first = from("10.0.0.1")
		if !p.admit(first) {
			t.Fatal("refused within its share")
		}
	}
	if p.admit(from("10.0.0.1")) {
		t.Error("admitted beyond its share")
	}
	if !p.admit(from("10.0.0.2")) {
		t.Error("another client pays for it")
	}
	p.ended(first)
	if !p.admit(from("10.0.0.1")) {
		t.Error("refused though one has ended")
	}
}

// If memory runs out, the client whose connections use the most memory must lose them.
func TestShareOfMemory(t *testing.T) {
	s := newServer(t, echo)
	k := newKit(t, public, s.Listener.Addr())
	greedy, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}).DialContext(t.Context(), "tcp4", k.at)
	if err != nil {
		t.Fatal(err)
	}
	defer greedy.Close()
	other, err := net.Dial("tcp4", k.at)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	for _, c := range []net.Conn{greedy, other} {
		if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := io.WriteString(greedy, "GET /public HTTP/1.1\r\nX: "+strings.Repeat("x", 3*bufferSize)); err != nil {
		t.Fatal(err)
	}
	k.proxy.memory = 4 * bufferSize
	go func() {
		for t.Context().Err() == nil {
			k.proxy.limitMemory()
			<-time.After(10 * time.Millisecond)
		}
	}()
	if _, err := greedy.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the greedy client got %v", err)
	}
	if _, err := io.WriteString(other, "GET /public HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if r, err := http.ReadResponse(bufio.NewReader(other), nil); err != nil || r.StatusCode != 200 {
		t.Errorf("the other client got %v, %v", r, err)
	}
}
