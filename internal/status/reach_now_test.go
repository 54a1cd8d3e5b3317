//go:build linux

package status

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/audit"
)

func TestProbeNow(t *testing.T) {
	gateway, machine := netip.MustParseAddr("10.244.1.1"), netip.MustParseAddr("192.0.2.2")
	for name, c := range map[string]struct {
		passes   func(to netip.Addr, size int) bool
		answered time.Duration // earlier
		want     string
	}{
		"all pass":           {func(netip.Addr, int) bool { return true }, 1, ""},
		"only small ones":    {func(_ netip.Addr, size int) bool { return size == 0 }, 1, audit.TooLarge},
		"only the machine":   {func(to netip.Addr, _ int) bool { return to == machine }, 1, audit.Blocked},
		"none":               {func(netip.Addr, int) bool { return false }, 1, audit.Silent},
		"it ignores all":     {func(netip.Addr, int) bool { return false }, 0, ""},
		"it ignores its own": {func(to netip.Addr, _ int) bool { return to == gateway }, 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := NewProber(ProberConfig{MTU: func() int { return 1450 }})
				r.nodes = map[string]*probedNode{"n2": {host: probeStats{to: gateway, latency: c.answered}, machines: []netip.Addr{machine}}}
				r.ping = func(ctx context.Context, to netip.Addr, size int) (time.Duration, error) {
					if c.passes(to, size) {
						return time.Millisecond, nil
					}
					<-ctx.Done()
					return 0, ctx.Err()
				}
				began, got := time.Now(), ""
				for _, f := range r.ProbeNow(t.Context(), []string{"n1", "n2"}) {
					got += f.Fault
				}
				if got != c.want {
					t.Errorf("got %q, want %q", got, c.want)
				}
				if c.passes(gateway, 1450) && time.Since(began) > 0 {
					t.Error("it waits although the path works")
				}
			})
		})
	}
}
