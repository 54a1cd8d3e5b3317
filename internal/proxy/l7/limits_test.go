//go:build !unit

package l7

import (
	"net/http"
	"strings"
	"testing"
)

func TestLimitsOfAHead(t *testing.T) {
	s := newServer(t, func(http.ResponseWriter, *http.Request) {})
	k := newKit(t, public, s.Listener.Addr())
	const start = "GET /public HTTP/1.1\r\nHost: x\r\n"
	ofSize := func(n int) string {
		return start + "a: " + strings.Repeat("x", n-len(start)-len("a: \r\n\r\n")) + "\r\n\r\n"
	}
	ofFields := func(n int) string { return start + strings.Repeat("a: b\r\n", n-1) + "\r\n" }
	for _, c := range []struct{ head, want string }{
		{ofSize(MaxHead), "200"}, {ofSize(MaxHead + 1), "431"}, {ofFields(1000), "200"}, {ofFields(1001), "400"},
	} {
		if got := k.raw(c.head); !strings.HasPrefix(got, "HTTP/1.1 "+c.want) {
			t.Errorf("a head of %d bytes gets %.100q, want %s", len(c.head), got, c.want)
		}
	}
}
