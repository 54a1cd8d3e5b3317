package self

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/hostnet"
)

const (
	// maxGateways is how many gateways a node announces.
	maxGateways = 16
	// gatewayLinger is how long a node still announces a gateway after another one has replaced it.
	gatewayLinger = time.Minute
)

// gatewayMemory keeps gateways in the node's description while the default routes change. So a route that flaps
// appends no events, and no pool gives out the address of a router that is away for a moment.
type gatewayMemory struct {
	mu       sync.Mutex
	replaced map[netip.Addr]time.Time // since when
}

// choose returns the gateways to announce, sorted. recorded are those in the log, and present those of the host.
// A recorded one stays for as long as the host has no gateway of its family, as during a boot.
func (g *gatewayMemory) choose(recorded, present []netip.Addr, now time.Time) (chosen []netip.Addr) {
	g.mu.Lock()
	defer g.mu.Unlock()
	replaced := map[netip.Addr]time.Time{}
	for _, a := range recorded {
		if !slices.Contains(present, a) && slices.ContainsFunc(present, func(o netip.Addr) bool { return o.Is4() == a.Is4() }) {
			since, known := g.replaced[a]
			if !known {
				since = now
			}
			replaced[a] = since
			if now.Sub(since) >= gatewayLinger {
				continue
			}
		}
		chosen = append(chosen, a)
	}
	g.replaced = replaced
	for _, a := range present {
		if len(chosen) < maxGateways && !slices.Contains(chosen, a) {
			chosen = append(chosen, a)
		}
	}
	slices.SortFunc(chosen, netip.Addr.Compare)
	return chosen
}

// lingers reports whether a later call of choose may drop a gateway.
func (g *gatewayMemory) lingers() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.replaced) > 0
}

// findGateways returns the [fsm.Node.Gateways] of this node; none while some node may not read them.
func (n *Announcer) findGateways(view fsm.View) ([]netip.Addr, error) {
	if !view.Corrected(fsm.CorrectionPoolsAroundNodes) && !isEmpty(view) && !n.allReadGateways.Load() {
		return nil, nil
	}
	present, err := hostnet.Gateways()
	if err != nil {
		return nil, err
	}
	var recorded []netip.Addr
	if self, ok := In(view, n.Identity); ok {
		recorded = self.Gateways
	}
	return n.gateways.choose(recorded, present, time.Now()), nil
}

// AnnounceGateways appends the node's gateways before [fsm.CorrectionPoolsAroundNodes] holds. Call it only when all
// nodes know that correction.
func (n *Announcer) AnnounceGateways(ctx context.Context) error {
	n.allReadGateways.Store(true)
	return n.announceWith(ctx, false)
}
