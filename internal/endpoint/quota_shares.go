//go:build linux

package endpoint

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/internal/x/timing"
)

// The code in quota*.go keeps one container from using up what all containers share (ADR 17), and says which ones tried.

const (
	// overuseInterval is how often the agent asks the kernel and the DNS proxy which containers have used up
	// their share.
	overuseInterval = 2 * time.Second
	// overuseLasts is how long a container stays in the list after the kernel last refused it a resource.
	overuseLasts = 30 * time.Second
)

// shareNames has the names of the shares in the kernel: for packets that a container sends, and for packets
// sent to it.
var shareNames = [abi.ShareCount][2]string{
	abi.ShareFlows:     {"connections", "connections to it"},
	abi.ShareFragments: {"fragmented datagrams", "fragmented datagrams to it"},
	abi.ShareHeld:      {"fragments that came too early", "fragments to it that came too early"},
	abi.ShareEvents:    {"unread events", "unread events of what is sent to it"},
}

// QuotaConfig says whom a [QuotaWatcher] asks.
type QuotaConfig struct {
	Kernel interface {
		Refusals() []dataplane.Refusal
		EnforceConntrackShares() ([]netfilter.Overuse, error)
	}
	Endpoints *Manager
	// Proxy returns the overuses of the DNS proxy's shares. It is nil if the node has no DNS proxy.
	Proxy   func(context.Context) ([]datapath.Overuse, error)
	Publish func(datapath.Event)
	Logger  *slog.Logger
}

// NewQuotaWatcher returns a Watcher that knows of no endpoint yet.
func NewQuotaWatcher(c QuotaConfig) *QuotaWatcher {
	outside := &outsideShare{share: c.Kernel.EnforceConntrackShares, local: c.Endpoints.Local, logger: c.Logger}
	return &QuotaWatcher{kernel: c.Kernel, nameOf: c.Endpoints.NameOf, proxy: c.Proxy, beyond: outside, publish: c.Publish, logger: c.Logger}
}

// QuotaWatcher is the part that keeps the list of endpoints that have used up a share, and reports each new one to monitors.
type QuotaWatcher struct {
	kernel  interface{ Refusals() []dataplane.Refusal }
	nameOf  func(id uint32) string                            // returns an endpoint's "namespace/name"; empty if it no longer exists
	proxy   func(context.Context) ([]datapath.Overuse, error) // nil: no DNS proxy
	beyond  *outsideShare                                     // overuse of connections to the outside
	publish func(datapath.Event)
	logger  *slog.Logger

	refused map[refusal]refusedMore // counters of the kernel; only the running goroutine uses it

	mu  sync.Mutex
	now []datapath.Overuse
}

type refusal struct {
	holder abi.HolderID
	of     abi.Share
}

type refusedMore struct {
	times uint32
	last  time.Time // zero: before this agent started
}

// List returns these endpoints, sorted by name. It returns at once.
func (o *QuotaWatcher) List() []datapath.Overuse {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.now
}

// Run implements [component.Component].
func (o *QuotaWatcher) Run(ctx context.Context) error {
	var outside sync.WaitGroup
	outside.Go(func() { o.beyond.run(ctx) })
	defer outside.Wait()
	o.ofKernel(time.Now()) // ignore what was refused before the agent's start
	var names []datapath.Overuse
	for timing.Tick(ctx, overuseInterval) {
		if o.proxy != nil {
			wait, cancel := context.WithTimeout(ctx, overuseInterval)
			now, err := o.proxy(wait)
			cancel()
			if err == nil {
				names = now
			}
		}
		o.take(slices.Concat(o.ofKernel(time.Now()), o.beyond.List(), names))
	}
	return nil
}

// ofKernel returns the endpoints that have recently exceeded a share in the kernel.
func (o *QuotaWatcher) ofKernel(now time.Time) (all []datapath.Overuse) {
	first := o.refused == nil
	before := o.refused
	o.refused = map[refusal]refusedMore{}
	for _, r := range o.kernel.Refusals() {
		key := refusal{r.Holder, r.Resource}
		is := before[key]
		if is.times != r.Times {
			is.times = r.Times
			if !first {
				is.last = now
			}
		}
		o.refused[key] = is
		if is.last.IsZero() || now.Sub(is.last) > overuseLasts {
			continue
		}
		if name := o.nameOf(r.Endpoint); name != "" {
			all = append(all, datapath.Overuse{
				Endpoint: name, Resource: shareNames[r.Resource][r.Holder.Direction()], Uses: uint64(r.Uses), Limit: uint64(max(r.Limit,
					1)), Refused: uint64(r.Times),
			})
		}
	}
	return all
}

// take replaces the list.
func (o *QuotaWatcher) take(now []datapath.Overuse) {
	type use struct{ endpoint, of string }
	before := map[use]bool{}
	for _, u := range o.List() {
		before[use{u.Endpoint, u.Resource}] = true
	}
	for _, u := range now {
		if !before[use{u.Endpoint, u.Resource}] {
			o.logger.Warn("a container has used up its share", "endpoint", u.Endpoint, "of", u.Resource, "uses", u.Uses, "limit", u.Limit, "refused",
				u.Refused)
			o.publish(datapath.Event{Overuse: &u, SinceBoot: system.SinceBoot()})
		}
	}
	o.mu.Lock()
	o.now = now
	o.mu.Unlock()
}
