package l7

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
)

const plain = "GET /a?b=c HTTP/1.1\r\nHost: x\r\nX-Team: blue\r\n\r\n"

func TestRequest(t *testing.T) {
	var h Head
	in := "POST /a?b=c HTTP/1.1\r\nHost: x\r\nX-Team:  blue \t\r\nx-team: red\r\nContent-Length: 12\r\nExpect: 100-continue\r\n\r\n"
	if err := ParseRequest([]byte(in), &h); err != nil {
		t.Fatal(err)
	}
	if h.Method != "POST" || h.Target != "/a?b=c" || h.Host != "x" || h.Length != 12 || h.Chunked || !h.ExpectsContinue {
		t.Errorf("%+v", h)
	}
	if got := h.Values("x-team"); len(got) != 2 || got[0] != "blue" || got[1] != "red" {
		t.Errorf("%q", got)
	}
	want := "POST /a?b=c HTTP/1.1\r\nHost: x\r\nContent-Length: 12\r\nExpect: 100-continue\r\nx-team: green\r\n\r\n"
	if got := string(h.Append(nil, []string{"x-team"}, []string{"x-team: green\r\n"})); got != want {
		t.Errorf("%q", got)
	}
}

// A proxy connects to the target, so rules must see that as the host.
func TestHostOfConnect(t *testing.T) {
	var h Head
	if err := ParseRequest([]byte("CONNECT evil.io:443 HTTP/1.1\r\nHost: allowed.io:443\r\n\r\n"), &h); err != nil || h.Host != "evil.io:443" {
		t.Errorf("host %q, %v", h.Host, err)
	}
}

// Requests that two servers could read differently must be refused.
func TestSmuggling(t *testing.T) {
	post := func(fields string) string { return "POST / HTTP/1.1\r\nHost: x\r\n" + fields + "\r\n" }
	for name, in := range map[string]string{
		"two lengths":            post("Content-Length: 1\r\nContent-Length: 1\r\n"),
		"a list of lengths":      post("Content-Length: 1, 1\r\n"),
		"a signed length":        post("Content-Length: +1\r\n"),
		"length and chunks":      post("Content-Length: 1\r\nTransfer-Encoding: chunked\r\n"),
		"chunks and length":      post("Transfer-Encoding: chunked\r\nContent-Length: 1\r\n"),
		"chunks twice":           post("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n"),
		"unknown coding":         post("Transfer-Encoding: xchunked\r\n"),
		"coding after another":   post("Transfer-Encoding: gzip, chunked\r\n"),
		"vertical tab":           post("Transfer-Encoding: \x0bchunked\r\n"),
		"space before the colon": post("Content-Length : 1\r\n"),
		"folded line":            post("X: a\r\n b\r\n"),
		"folded coding":          post("Transfer-Encoding:\r\n chunked\r\n"),
		"bare line feed":         post("X: a\nContent-Length: 1\r\n"),
		"bare carriage return":   post("X: a\rContent-Length: 1\r\n"),
		"only line feeds":        "GET / HTTP/1.1\nHost: x\r\n\r\n",
		"NUL":                    post("X: a\x00\r\n"),
		"no name":                post(": a\r\n"),
		"no colon":               post("X\r\n"),
		"two hosts":              post("Host: y\r\n"),
		"no host":                "GET / HTTP/1.1\r\n\r\n",
		"odd host":               "GET / HTTP/1.1\r\nHost: a b\r\n\r\n",
		"two spaces":             "GET  / HTTP/1.1\r\nHost: x\r\n\r\n",
		"a tab":                  "GET\t/ HTTP/1.1\r\nHost: x\r\n\r\n",
		"space in the path":      "GET /a b HTTP/1.1\r\nHost: x\r\n\r\n",
		"no version":             "GET /\r\nHost: x\r\n\r\n",
		"version 1.2":            "GET / HTTP/1.2\r\nHost: x\r\n\r\n",
		"chunks in 1.0":          "POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n",
		"neither path nor URL":   "GET y HTTP/1.1\r\nHost: x\r\n\r\n",
		"dropped by Connection":  post("Connection: close, Content-Length\r\nContent-Length: 1\r\n"),
	} {
		if err := ParseRequest([]byte(in), new(Head)); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestResponse(t *testing.T) {
	var h Head
	if err := ParseResponse([]byte("HTTP/1.1 204\r\nX: y\r\n\r\n"), &h); err != nil || h.Status != 204 || h.HasBody("GET") {
		t.Errorf("%+v, %v", h, err)
	}
	for _, in := range []string{"HTTP/1.1 20\r\n\r\n", "HTTP/1.1 099 x\r\n\r\n", "HTTP/1.1 2000\r\n\r\n", "HTTP/2 200 OK\r\n\r\n", "x\r\n\r\n"} {
		if err := ParseResponse([]byte(in), &h); !errors.Is(err, ErrMalformed) {
			t.Errorf("%q: %v", in, err)
		}
	}
}

// follow reads a chunked body in pieces of this size.
func follow(b []byte, piece int) (size int, done bool, err error) {
	var c Chunks
	for size < len(b) && !done && err == nil {
		var n int
		n, done, err = c.Next(b[size:min(len(b), size+piece)])
		size += n
	}
	return size, done, err
}

func TestChunks(t *testing.T) {
	for in, whole := range map[string]bool{
		"0\r\n\r\n": true,
		"5\r\nhello\r\nA;x=\"y\"\r\n0123456789\r\n0\r\nX: y\r\n\r\n": true,
		"5\r\nhello\r\n": false,
	} {
		for piece := 1; piece <= len(in); piece++ {
			size, done, err := follow([]byte(in + "GET")[:len(in)+3*btoi(whole)], piece)
			if err != nil || done != whole || size != len(in) {
				t.Errorf("%q by %d: %d, %v, %v", in, piece, size, done, err)
			}
		}
	}
	for _, in := range []string{
		"5\nhello\r\n", "5\r\nhello0\r\n\r\n", "+5\r\nhello\r\n", "0x5\r\nhello\r\n", "5 \r\nhello\r\n", " 5\r\nhello\r\n", "\r\n", "-1\r\n",
		"11111111111111111\r\n", "5;\x00\r\nhello\r\n", "0\r\nContent-Length: 5\r\n\r\n", "0\r\n X: y\r\n\r\n", "5\r\nhello\n0\r\n\r\n",
	} {
		if _, _, err := follow([]byte(in), len(in)); !errors.Is(err, ErrMalformed) {
			t.Errorf("%q: %v", in, err)
		}
	}
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// Go's own server must read each accepted request in the same way, with the same body.
func FuzzRequest(f *testing.F) {
	f.Add([]byte(plain))
	f.Add([]byte("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: Chunked\r\n\r\n5\r\nhello\r\n0\r\nX: y\r\n\r\n"))
	f.Add([]byte("POST /x HTTP/1.0\r\nContent-Length: 3\r\n\r\nabcd"))
	f.Add([]byte("OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n"))
	f.Fuzz(func(t *testing.T, in []byte) {
		size := Size(in)
		var h Head
		if size == 0 || ParseRequest(in[:size], &h) != nil {
			return
		}
		if again := h.Append(nil, nil, nil); !bytes.Equal(again, in[:size]) {
			t.Fatalf("%q became %q", in[:size], again)
		}
		r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(in)))
		if err != nil {
			return // Go's server refuses more, such as invalid escapes
		}
		if r.Method != h.Method || r.RequestURI != h.Target || h.Method != "CONNECT" && r.URL.Host == "" && !strings.EqualFold(r.Host, h.Host) {
			t.Fatalf("%s %s of %s, but %s %s of %s", r.Method, r.RequestURI, r.Host, h.Method, h.Target, h.Host)
		}
		if chunked := len(r.TransferEncoding) > 0; chunked != h.Chunked || !chunked && r.ContentLength != max(0, h.Length) {
			t.Fatalf("%v %d, but %v %d", r.TransferEncoding, r.ContentLength, h.Chunked, h.Length)
		}
		if !h.Chunked {
			return
		}
		_, done, err := follow(in[size:], 7)
		if _, theirs := io.ReadAll(r.Body); done && theirs != nil {
			t.Fatalf("a body that Go refuses: %v", theirs)
		} else if _, whole, _ := follow(in[size:], 1<<20); whole != done {
			t.Fatalf("in pieces %v, %v; whole %v", done, err, whole)
		}
	})
}

func FuzzResponse(f *testing.F) {
	f.Add([]byte("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello"))
	f.Add([]byte("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"))
	f.Fuzz(func(t *testing.T, in []byte) {
		size := Size(in)
		var h Head
		if size == 0 || ParseResponse(in[:size], &h) != nil {
			return
		}
		r, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(in)), nil)
		if err == nil && r.StatusCode != h.Status {
			t.Fatalf("%d, but %d", r.StatusCode, h.Status)
		}
	})
}

func BenchmarkParseRequest(b *testing.B) {
	in := []byte("GET /public/index.html HTTP/1.1\r\nHost: api.example.com\r\nUser-Agent: curl/8\r\nAccept: */*\r\nX-Request-Id: 0123456789abcdef\r\n\r\n")
	b.Run("own", func(b *testing.B) {
		var h Head
		for b.Loop() {
			if err := ParseRequest(in[:Size(in)], &h); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("net/http", func(b *testing.B) {
		src := bytes.NewReader(in)
		r := bufio.NewReader(src)
		for b.Loop() {
			src.Reset(in)
			r.Reset(src)
			if _, err := http.ReadRequest(r); err != nil {
				b.Fatal(err)
			}
		}
	})
}
