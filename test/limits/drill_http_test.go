package limits

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// On servedPort, a server responds to each request. On manualPort, the test plays the server.
const (
	servedPort = 80
	manualPort = 81
)

const httpPolicy = `spec: {endpointSelector: {matchLabels: {app: server}}, ingress: [
  {toPorts: [{ports: [{port: "80", protocol: TCP}, {port: "81", protocol: TCP}], rules: {http: [{path: "/public.*"}]}}]}]}`

// httpDrill has a server with HTTP rules, and two clients.
type httpDrill struct {
	trafficDrill
	client, other *testns.NS
	server        netip.Addr
	served        *atomic.Int64 // requests that have reached servedPort
	manual        net.Listener
}

func newHTTPDrill(t *testing.T) httpDrill {
	t.Helper()
	d := httpDrill{trafficDrill: newTrafficDrill(t), served: new(atomic.Int64)}
	d.client, d.other = d.connectClient("client"), d.connectClient("other")
	ns, addr := d.ConnectByAPI(d.m, "server", map[string]string{"app": "server"})
	d.server, d.manual = addr, d.Listen(ns, "tcp", fmt.Sprint(":", manualPort))

	// The server's own limits are far above those of the proxy. A query says how large the response's header is.
	server := &http.Server{MaxHeaderBytes: 1 << 30, MaxHeaderValueCount: 1 << 30, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d.served.Add(1)
		size, _ := strconv.Atoi(r.URL.RawQuery) // 0 without a query
		w.Header().Set("Padding", strings.Repeat("x", size))
	})
	l := d.Listen(ns, "tcp", fmt.Sprint(":", servedPort))
	go func() { _ = server.Serve(l) }() // it ends with Close
	t.Cleanup(func() { server.Close() })

	d.Apply(d.m, "policy", cilium(httpPolicy))
	d.Eventually("the proxy enforces the rule", d.otherIsServed)
	return d
}

func (d httpDrill) otherIsServed(ctx context.Context) error {
	allowed, err := d.sendHTTP1(ctx, d.other, http1Head("/public", ""))
	denied, deniedErr := d.sendHTTP1(ctx, d.other, http1Head("/secret", ""))
	if allowed != "200" || denied != "403" {
		return fmt.Errorf("the other container gets %q and %q: %w", allowed, denied, errors.Join(err, deniedErr))
	}
	return nil
}

// tryHead wants a result for a request, and that the request reaches the server only if reaches is set.
func (d httpDrill) tryHead(name, want string, reaches bool, send func(context.Context) (string, error)) {
	d.Helper()
	d.step(name, func(ctx context.Context) error {
		before := d.served.Load()
		got, err := send(ctx)
		if reached := d.served.Load() > before; got != want || reached != reaches {
			return fmt.Errorf("%q (%v), and reaches the server: %t; want %q and %t", got, err, reached, want, reaches)
		}
		return d.otherIsServed(ctx)
	})
}

// accept returns the proxy's next connection to manualPort, which closes when ctx ends.
func (d httpDrill) accept(ctx context.Context) (net.Conn, error) {
	deadline, _ := ctx.Deadline()
	d.Must(d.manual.(*net.TCPListener).SetDeadline(deadline))
	c, err := d.manual.Accept()
	if err == nil {
		context.AfterFunc(ctx, func() { c.Close() })
	}
	return c, err
}

func http1Head(path, fields string) string {
	return "GET " + path + " HTTP/1.1\r\nHost: x\r\n" + fields + "\r\n"
}

func http1HeadOfSize(size int) string {
	return http1Head("/public", "a: "+strings.Repeat("x", size-len(http1Head("/public", "a: \r\n")))+"\r\n")
}

// sendHTTP1 returns the status of the response.
func (d httpDrill) sendHTTP1(ctx context.Context, from *testns.NS, head string) (string, error) {
	c, err := dialUntilDone(ctx, from, "tcp", netip.AddrPortFrom(d.server, servedPort))
	if err != nil {
		return "", err
	}
	defer c.Close()
	go io.WriteString(c, head) // the proxy does not read all of a head that is too large
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", err
	}
	return strconv.Itoa(response.StatusCode), response.Body.Close()
}

func TestDrillOfHTTP1Heads(t *testing.T) {
	d := newHTTPDrill(t)
	ofFields := func(n int) string { return http1Head("/public", strings.Repeat("a: b\r\n", n-1)) }
	for _, c := range []struct {
		name, head, want string
		reaches          bool
	}{
		{"size at the limit", http1HeadOfSize(64 << 10), "200", true},
		{"size far above", http1HeadOfSize(64 << 20), "431", false},
		{"start line far above", http1Head("/public"+strings.Repeat("x", 64<<20), ""), "431", false},
		{"fields at the limit", ofFields(1000), "200", true},
		{"fields far above", ofFields(10_000), "400", false},
		{"millions of fields", ofFields(10_000_000), "431", false},
		{"size of a response below the limit", http1Head(fmt.Sprint("/public?", 64<<10-256), ""), "200", true},
		{"size of a response far above", http1Head(fmt.Sprint("/public?", 64<<20), ""), "502", true},
	} {
		d.tryHead(c.name, c.want, c.reaches, func(ctx context.Context) (string, error) { return d.sendHTTP1(ctx, d.client, c.head) })
	}
}

// pipeline sends rounds of 64 requests without waiting. The server must get each round only after it has responded to
// the one before, and the client must get all responses.
func (d httpDrill) pipeline(ctx context.Context, rounds int) error {
	const limit = 64
	head := http1HeadOfSize(32 << 10)
	g, ctx := errgroup.WithContext(ctx)
	client, err := dialUntilDone(ctx, d.client, "tcp", netip.AddrPortFrom(d.server, manualPort))
	if err != nil {
		return err
	}
	g.Go(func() (err error) {
		for i := 0; i < rounds*limit && err == nil; i++ {
			_, err = io.WriteString(client, head)
		}
		return err
	})
	responses := strings.Repeat("HTTP/1.1 204 No Content\r\n\r\n", limit)
	g.Go(func() error {
		server, err := d.accept(ctx)
		if err != nil {
			return err
		}
		requests := bufio.NewReaderSize(server, 1<<20)
		for round := range rounds {
			if err := wantToRead(requests, strings.Repeat(head, limit)); err != nil {
				return fmt.Errorf("requests of round %d: %w", round, err)
			}
			if requests.Buffered() > 0 {
				return fmt.Errorf("the server gets more than %d requests in round %d", limit, round)
			}
			if err := d.otherIsServed(ctx); err != nil {
				return err
			}
			_, err := io.WriteString(server, responses)
			if err = errors.Join(err, wantToRead(client, responses)); err != nil {
				return fmt.Errorf("responses of round %d: %w", round, err)
			}
		}
		return nil
	})
	return g.Wait()
}

func wantToRead(r io.Reader, want string) error {
	got := make([]byte, len(want))
	_, err := io.ReadFull(r, got)
	if err == nil && string(got) != want {
		err = fmt.Errorf("read %.100q, want %.100q", got, want)
	}
	return err
}

func TestDrillOfHTTP1Pipelining(t *testing.T) {
	d := newHTTPDrill(t)
	d.step("requests at the limit", func(ctx context.Context) error { return d.pipeline(ctx, 1) })
	d.step("requests far above", func(ctx context.Context) error { return d.pipeline(ctx, 256) })
}

// h2Peer is one end of an HTTP/2 connection that ignores the other end's limits. One goroutine may read, and one write.
type h2Peer struct{ *http2.Framer }

func newH2Peer(c net.Conn) (h2Peer, error) {
	p := h2Peer{http2.NewFramer(c, bufio.NewReader(c))}
	p.ReadMetaHeaders, p.MaxHeaderListSize = hpack.NewDecoder(4096, nil), 1<<30
	return p, p.WriteSettings()
}

func (d httpDrill) dialHTTP2(ctx context.Context, port uint16) (h2Peer, error) {
	c, err := dialUntilDone(ctx, d.client, "tcp", netip.AddrPortFrom(d.server, port))
	if err != nil {
		return h2Peer{}, err
	}
	if _, err := io.WriteString(c, http2.ClientPreface); err != nil {
		return h2Peer{}, err
	}
	return newH2Peer(c)
}

// headerBlock encodes fields. Repeated fields take one byte each.
func headerBlock(fields ...hpack.HeaderField) []byte {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, f := range fields {
		_ = encoder.WriteField(f) // a buffer does not fail
	}
	return block.Bytes()
}

func http2Head(path string, more ...hpack.HeaderField) []hpack.HeaderField {
	return append([]hpack.HeaderField{
		{Name: ":method", Value: "GET"}, {Name: ":scheme", Value: "http"}, {Name: ":authority", Value: "x"}, {Name: ":path", Value: path},
	}, more...)
}

// http2HeadOfSize counts as HTTP/2 does: each field has 32 bytes more than its name and value.
func http2HeadOfSize(size int) []hpack.HeaderField {
	fields := http2Head("/public", hpack.HeaderField{Name: "a"})
	for _, f := range fields {
		size -= int(f.Size())
	}
	fields[len(fields)-1].Value = strings.Repeat("x", size)
	return fields
}

// writeBlock sends a message without a body.
func (p h2Peer) writeBlock(stream uint32, block []byte) (err error) {
	parts := slices.Collect(slices.Chunk(block, 16<<10))
	err = p.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: parts[0], EndStream: true, EndHeaders: len(parts) == 1})
	for i := 1; i < len(parts) && err == nil; i++ {
		err = p.WriteContinuation(stream, i == len(parts)-1, parts[i])
	}
	return err
}

// next returns the stream of the next message or reset, and the status or the reset's code. A request has no status.
func (p h2Peer) next() (stream uint32, result string, err error) {
	for {
		frame, err := p.ReadFrame()
		if err != nil {
			return 0, "", err
		}
		switch f := frame.(type) {
		case *http2.MetaHeadersFrame:
			return f.StreamID, f.PseudoValue("status"), nil
		case *http2.RSTStreamFrame:
			return f.StreamID, f.ErrCode.String(), nil
		case *http2.GoAwayFrame:
			return 0, "GOAWAY", nil
		}
	}
}

// wantNext wants a result n times, and returns the streams.
func (p h2Peer) wantNext(n int, want string) (streams []uint32, err error) {
	for i := range n {
		stream, got, err := p.next()
		if err != nil || got != want {
			return nil, fmt.Errorf("result %d of %d: %q (%v), want %q", i+1, n, got, err, want)
		}
		streams = append(streams, stream)
	}
	return streams, nil
}

func TestDrillOfHTTP2Heads(t *testing.T) {
	d := newHTTPDrill(t)
	repeated := func(n, size int) []hpack.HeaderField {
		return http2Head("/public", slices.Repeat([]hpack.HeaderField{{Name: "a", Value: strings.Repeat("x", size)}}, n)...)
	}
	for _, c := range []struct {
		name    string
		fields  []hpack.HeaderField
		want    string
		reaches bool
	}{
		{"size at the limit", http2HeadOfSize(64 << 10), "200", true},
		{"size above", http2HeadOfSize(64<<10 + 1), "PROTOCOL_ERROR", false},
		{"size far above", http2HeadOfSize(64 << 20), "GOAWAY", false},
		{"40 MB in one compressed frame", repeated(10_000, 4000), "PROTOCOL_ERROR", false},
		{"fields at the limit", repeated(1000-4, 1), "200", true},
		{"fields far above", repeated(10_000, 1), "PROTOCOL_ERROR", false},
		{"a million fields", repeated(1_000_000, 1), "GOAWAY", false},
		{"size of a response below the limit", http2Head(fmt.Sprint("/public?", 64<<10-256)), "200", true},
		{"size of a response far above", http2Head(fmt.Sprint("/public?", 64<<20)), "GOAWAY", true},
	} {
		d.tryHead(c.name, c.want, c.reaches, func(ctx context.Context) (string, error) {
			client, err := d.dialHTTP2(ctx, servedPort)
			if err != nil {
				return "", err
			}
			go client.writeBlock(1, headerBlock(c.fields...)) // the proxy does not read all of a head that is too large
			_, result, err := client.next()
			return result, err
		})
	}
}

// openStreams opens streams at once, to a server without a limit. The proxy must announce its own limit, refuse the
// streams above it, and serve the others.
func (d httpDrill) openStreams(ctx context.Context, above int) error {
	const limit = 1000
	client, err := d.dialHTTP2(ctx, manualPort)
	if err != nil {
		return err
	}
	c, err := d.accept(ctx)
	if err != nil {
		return err
	}
	server, err := newH2Peer(c)
	if err != nil {
		return err
	}
	first, err := client.ReadFrame()
	settings, ok := first.(*http2.SettingsFrame)
	if !ok {
		return fmt.Errorf("the first frame is %v: %w", first, err)
	}
	announced, _ := settings.Value(http2.SettingMaxConcurrentStreams)

	var g errgroup.Group
	g.Go(func() (err error) {
		block := headerBlock(http2Head("/public" + strings.Repeat("x", 8<<10))...)
		for i := 0; i < limit+above && err == nil; i++ {
			err = client.writeBlock(uint32(2*i+1), block)
		}
		return err
	})
	if err := wantToRead(c, http2.ClientPreface); err != nil {
		return err
	}
	open, err := server.wantNext(limit, "")
	if err != nil {
		return err
	}
	if _, err := client.wantNext(above, "REFUSED_STREAM"); err != nil {
		return err
	}
	err = errors.Join(g.Wait(), d.otherIsServed(ctx))
	for _, stream := range open {
		err = errors.Join(err, server.writeBlock(stream, headerBlock(hpack.HeaderField{Name: ":status", Value: "204"})))
	}
	_, responseErr := client.wantNext(limit, "204")
	return errors.Join(err, responseErr, wantBetween("announced streams", int(announced), limit, limit))
}

func TestDrillOfHTTP2Streams(t *testing.T) {
	d := newHTTPDrill(t)
	d.step("streams at the limit", func(ctx context.Context) error { return d.openStreams(ctx, 0) })
	d.step("streams far above", func(ctx context.Context) error { return d.openStreams(ctx, 32_000) })
}
