package echo_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/echo"
)

// Many requests at the same time must each get their own answer. A request without an answer must end in
// time.
func TestPing(t *testing.T) {
	ns, err := testns.New("echo")
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	if _, err := ns.Output(t.Context(), "ip", "link", "set", "lo", "up"); err != nil {
		t.Fatal(err)
	}
	var s *echo.Socket
	if err := ns.Do(func() (err error) { s, err = echo.Open(net.ListenConfig{}, netip.Addr{}, netip.Addr{}); return err }); err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var all sync.WaitGroup
	for range 20 {
		for _, to := range []string{"127.0.0.1", "127.0.0.2", "::1"} {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if took, err := s.Ping(ctx, netip.MustParseAddr(to), 0); err != nil || took <= 0 {
					t.Errorf("%s: %s, %v", to, took, err)
				}
			})
		}
	}
	all.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.Ping(ctx, netip.MustParseAddr("127.0.0.1"), 0); err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("a request that nobody waits for: %v", err)
	}
}
