//go:build linux

package status

import (
	"context"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/probe"
	"github.com/varve-net/varve/internal/x/echo"
)

func TestLostTCPCountsOnlyIfTheNodeWouldAnswer(t *testing.T) {
	for name, c := range map[string]struct {
		query        error // nil: a plain reply
		didReset     bool  // in the round before
		result       probe.TCPResult
		wantConnects bool
		want         probe.Fault
		wantNow      string
	}{
		"all pass":                {echo.ErrRefused, false, probe.TCPAnswered, true, probe.None, ""},
		"TCP is lost":             {echo.ErrRefused, false, probe.TCPLost, true, probe.NoTCP, audit.NoTCP},
		"the own firewall drops":  {echo.ErrRefused, false, probe.TCPUntested, true, probe.None, ""},
		"the last release":        {nil, false, probe.TCPLost, false, probe.None, ""},
		"its rules were flushed":  {nil, true, probe.TCPLost, true, probe.None, ""},
		"no query gets an answer": {context.DeadlineExceeded, false, probe.TCPLost, false, probe.None, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := NewProber(ProberConfig{ClusterPort: 4747, MTU: func() int { return 1450 }, Observe: func(string, time.Duration) {}})
				x := &probedNode{
					host: probeStats{to: netip.MustParseAddr("10.244.1.1")}, machines: []netip.Addr{netip.MustParseAddr("192.0.2.2")},
					clusterPort: 4747, resetsTCP: c.didReset,
				}
				r.nodes = map[string]*probedNode{"n2": x}
				var connects atomic.Bool
				r.ping = func(context.Context, netip.Addr, int) (time.Duration, error) { return time.Millisecond, nil }
				r.tcp.query = func(context.Context, netip.Addr, string) (time.Duration, error) { return time.Millisecond, c.query }
				r.tcp.connect = func(context.Context, netip.AddrPort) probe.TCP {
					connects.Store(true)
					return probe.TCP{Result: c.result, Latency: time.Millisecond}
				}
				for range 10 {
					r.probe(t.Context(), "n2", *x)
					time.Sleep(3 * time.Second)
				}
				if got := x.way.Fault(); got != c.want || connects.Load() != c.wantConnects {
					t.Errorf("fault %d, and it connects: %t; want %d, %t", got, connects.Load(), c.want, c.wantConnects)
				}
				if got := faultWords[r.faultNow(t.Context(), "n2")]; got != c.wantNow {
					t.Errorf("a probe for an audit finds %q, want %q", got, c.wantNow)
				}
			})
		})
	}
}
