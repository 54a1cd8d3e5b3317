package dns

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// The proxies of a DaemonSet take turns, and none ends before it is told to.
func TestProxiesThatLinger(t *testing.T) {
	t.Parallel()
	w := newResolvers(t)
	start := func() *testbin.Process { return w.run(append([]string{"dns-proxy", "--linger=1h"}, w.places()...)...) }
	serves := func(p *testbin.Process) {
		t.Helper()
		testwait.Until(t, "the turn of a proxy", func(ctx context.Context) error {
			s, err := w.proxy.Status(ctx)
			if err == nil && (s.PID != p.PID() || s.Rules == 0) {
				err = fmt.Errorf("process %d serves revision %d, want process %d", s.PID, s.Rules, p.PID())
			}
			return err
		})
	}
	w.agent.Stop()
	older, first := w.proxyPID(), start()
	testwait.True(t, "a proxy that stands by", func() bool { return strings.Contains(first.Log(), "stands by") })
	if pid := w.proxyPID(); pid != older {
		t.Fatalf("process %d has taken over from a proxy that does not linger", pid)
	}
	w.killProxy()
	serves(first)

	broken := start()
	serves(broken)
	broken.Kill()
	serves(first)

	victim := w.askSteadily()
	second := start()
	serves(second)
	first.Stop()
	w.Must(unix.Kill(second.PID(), unix.SIGTERM)) // its pod is deleted before the next one starts
	serves(start())
	victim.done()
	w.start()
	w.equal()
}
