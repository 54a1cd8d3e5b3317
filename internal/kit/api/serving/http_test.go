package serving

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/kit/api/access"
)

// The caller of ServeHTTP closes the connections next, or exits. By then each stream must have said why it ends.
func TestServeHTTPWaitsForTheLastWords(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var said atomic.Bool
	h := NewHTTP(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		stop()
		<-r.Context().Done()
		time.Sleep(20 * time.Millisecond)
		said.Store(true)
	}), access.Authenticator{UID: uint32(os.Geteuid())}, slog.New(slog.DiscardHandler))
	c, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write([]byte("GET / HTTP/1.1\r\nHost: varve\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	if err := serveHTTP(ctx, h, l, time.Hour); err != nil || !said.Load() {
		t.Errorf("error %v; the call has ended: %v", err, said.Load())
	}
}
