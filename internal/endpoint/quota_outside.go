//go:build linux

package endpoint

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
)

// beyondInterval is how often the agent checks whether the kernel's connection table is getting full. Because
// of the limit on new connections, a container needs 15 s to use up the rest.
const beyondInterval = 2 * time.Second

// outsideShare keeps one container from using up the connections of all others to machines outside.
type outsideShare struct {
	share  func() ([]netfilter.Overuse, error)
	local  func() []*fsm.Endpoint
	logger *slog.Logger

	mu     sync.Mutex
	recent map[netfilter.Holder]recentOveruse
}

type recentOveruse struct {
	datapath.Overuse
	forgotten, dropped uint64 // their sum is Overuse.Refused
	at                 time.Time
}

func (b *outsideShare) run(ctx context.Context) {
	failed := false
	for timing.Tick(ctx, beyondInterval) {
		err := b.round(time.Now())
		if err != nil && !failed {
			b.logger.Warn("connections beyond this node cannot be shared fairly: a container with very many may block the others", "error", err)
		}
		failed = err != nil
	}
}

func (b *outsideShare) round(now time.Time) error {
	all, err := b.share()
	b.mu.Lock()
	defer b.mu.Unlock()
	recent := map[netfilter.Holder]recentOveruse{}
	for holder, x := range b.recent {
		if now.Sub(x.at) < overuseLasts {
			recent[holder] = x
		}
	}
	for _, x := range all {
		name := b.nameOf(x.Addr)
		if name == "" {
			continue
		}
		u := recent[x.Holder]
		u.at, u.Endpoint, u.Resource = now, name, "connections beyond this node"
		if x.Incoming {
			u.Resource = "connections to it from beyond this node"
		}
		if x.Removed > 0 {
			u.Uses, u.Limit = uint64(x.Had), uint64(x.Limit)
		}
		u.forgotten += uint64(x.Removed)
		u.dropped = max(u.dropped, x.Refused)
		u.Refused = u.forgotten + u.dropped
		recent[x.Holder] = u
	}
	b.recent = recent
	return err
}

func (b *outsideShare) nameOf(a netip.Addr) string {
	for _, e := range b.local() {
		if e.IPv4 == a || e.IPv6 == a {
			return e.Ref.String()
		}
	}
	return ""
}

// List returns the containers that have recently wanted more than their share.
func (b *outsideShare) List() (all []datapath.Overuse) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, x := range b.recent {
		all = append(all, x.Overuse)
	}
	return all
}
