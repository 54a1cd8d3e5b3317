package dns

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/timing"
)

// refusals records which endpoints have exceeded their share of the proxy's sockets and time. It is safe for
// concurrent use.
type refusals struct {
	mu     sync.Mutex
	counts map[refusalKey]*refusal
}

type refusalKey struct {
	endpoint uint32
	share    relay.Share
}

type refusal struct {
	count uint64
	last  time.Time
}

func (r *refusals) add(endpoint uint32, share relay.Share, times uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	key := refusalKey{endpoint, share}
	x := r.counts[key]
	if x == nil {
		x = new(refusal)
		r.counts[key] = x
	}
	x.count += times
	x.last = time.Now()
}

// overuses returns the refusals of the last minute, sorted by name, and removes older ones.
func (r *refusals) overuses(by *rules) (out []link.Overuse) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, x := range r.counts {
		e := by.endpoints[key.endpoint]
		if e == nil || time.Since(x.last) > overuseWindow {
			delete(r.counts, key)
			continue
		}
		out = append(out, link.Overuse{Namespace: e.Namespace, Name: e.Name, Of: string(key.share), Refused: x.count})
	}
	slices.SortFunc(out, func(a, b link.Overuse) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Of, b.Of))
	})
	return out
}

// exceeded records that a client has exceeded its share.
func (p *Proxy) exceeded(client netip.Addr, share relay.Share) {
	if e := p.rules.Load().byAddr[client]; e != nil {
		p.refusals.add(e.ID, share, 1)
	}
}

// shareLogged is the share of the log of questions.
const shareLogged relay.Share = "the log of DNS questions"

// logEntriesDropped records that entries of an endpoint were removed from the log, to keep those of other endpoints.
func (p *Proxy) logEntriesDropped(endpoint string, entries uint64) {
	for _, e := range p.rules.Load().endpoints {
		if e.Namespace+"/"+e.Name == endpoint {
			p.refusals.add(e.ID, shareLogged, entries)
		}
	}
}

// overflowEvery is how often the sockets are checked for dropped packets.
const overflowEvery = time.Second

func (p *Proxy) watchOverflow(ctx context.Context) error {
	for timing.Tick(ctx, overflowEvery) {
		p.relay.Overflowed(func(endpoint uint32) { p.refusals.add(endpoint, relay.ShareReceived, 1) })
	}
	return nil
}

// openEndpointSockets opens sockets for the endpoints in the rules.
func (p *Proxy) openEndpointSockets(ctx context.Context, r *link.Rules) {
	ids := make([]uint32, len(r.Endpoints))
	for i := range r.Endpoints {
		ids[i] = r.Endpoints[i].ID
	}
	if err := p.relay.Serve(ctx, ids); err != nil {
		p.cfg.Logger.Warn("some containers have no separate sockets at the DNS proxy, so many questions of one can delay the others", "error", err)
	}
}
