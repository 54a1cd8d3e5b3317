//go:build linux

package proxy

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/proxy/link"
)

// slowProxy does not answer until a time.
type slowProxy struct {
	link.Proxy
	up     time.Time
	loaded bool
}

func (p *slowProxy) LoadRules(context.Context, *link.Rules) error {
	p.loaded = !time.Now().Before(p.up)
	if !p.loaded {
		return errors.New("connection refused")
	}
	return nil
}

func TestRulesWaitForAProxyThatStarts(t *testing.T) {
	needed := &link.Rules{Endpoints: []link.Endpoint{{ID: 1}}}
	for name, c := range map[string]struct {
		rules          *link.Rules
		starts         bool
		upAfter, waits time.Duration
	}{
		"a container needs it":   {needed, true, 3 * time.Second, 3 * time.Second},
		"no container needs it":  {&link.Rules{}, true, 3 * time.Second, 0},
		"it never answers":       {needed, true, time.Hour, firstStartLimit},
		"another has started it": {needed, false, 3 * time.Second, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			proxy := &slowProxy{up: began.Add(c.upAfter)}
			d := &dnsRules{proxy: proxy, logger: slog.New(slog.DiscardHandler)}
			if c.starts {
				d.firstStart.begin()
			}
			d.load(t.Context(), c.rules)
			if waited := time.Since(began); waited != c.waits || proxy.loaded != (c.waits == c.upAfter) {
				t.Errorf("%s: waited %s, want %s; loaded: %t", name, waited, c.waits, proxy.loaded)
			}
		})
	}
}
