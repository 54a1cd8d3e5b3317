//go:build linux

package bgp

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/bgp/plan"
	"github.com/varve-net/varve/internal/kit/speakerlink"
)

const (
	// announceTime is the time that another node gets to read an event, change its kernel and send a route.
	announceTime = time.Second
	// arrivalTime is the time that a new node gets to open a session, or the leader to find that it has none.
	arrivalTime = 10 * time.Second
)

// lingering has the routes that the plan has lost, and that stay until a better node has had time to announce them.
type lingering struct {
	routes map[speakerlink.Key]stay
	// recent has the moments of the last announceTime, and the one before them.
	recent []moment
}

type stay struct {
	addr  netip.Addr // in the route; the node still serves it
	until time.Time
}

type moment struct {
	plan.Moment
	since time.Time
}

// follow is called after each update of a plan, with the routes that it has lost. leaving says that a hand-over waits.
// It reports whether a route must go before its time.
func (l *lingering) follow(p *plan.Plan, lost []speakerlink.Key, leaving bool) (ended bool) {
	now := time.Now()
	l.expire(now)
	for _, k := range lost {
		l.add(p, k, now)
	}
	for k, s := range l.routes {
		if !p.CanServe(k, s.addr) {
			delete(l.routes, k)
			ended = true
		} else if leaving && s.until.Sub(now) > announceTime {
			l.routes[k] = stay{s.addr, now.Add(announceTime)}
		}
	}
	if m, ok := p.Moment(); ok {
		l.recent = append(l.recent, moment{m, now})
	} else {
		l.recent = nil
	}
	return ended
}

func (l *lingering) add(p *plan.Plan, k speakerlink.Key, now time.Time) {
	delete(l.routes, k)
	i := slices.IndexFunc(p.Lost(k), func(a netip.Addr) bool { return p.CanServe(k, a) })
	if i < 0 {
		return
	}
	addr := p.Lost(k)[i]
	switch p.Successor(addr, l.recent[0].Moment, l.recent[len(l.recent)-1].Moment) { // the plan that had the route had a moment
	case plan.Arriving:
		l.routes[k] = stay{addr, now.Add(arrivalTime)}
	case plan.Connected:
		l.routes[k] = stay{addr, now.Add(announceTime)}
	case plan.Announcing:
	}
}

func (l *lingering) expire(now time.Time) {
	maps.DeleteFunc(l.routes, func(_ speakerlink.Key, s stay) bool { return !s.until.After(now) })
	old := 0
	for old+1 < len(l.recent) && now.Sub(l.recent[old+1].since) >= announceTime {
		old++
	}
	l.recent = slices.Delete(l.recent, 0, old)
}

// list returns the routes for [speakerlink.Update.Linger].
func (l *lingering) list() (all []speakerlink.Linger) {
	now := time.Now()
	l.expire(now)
	for k, s := range l.routes {
		all = append(all, speakerlink.Linger{Key: k, For: s.until.Sub(now)})
	}
	return all
}

// Lingers reports whether routers still get routes that the log no longer gives this node.
func (b *BGP) Lingers() (yes bool) {
	b.locked(func() { yes = b.status.Lingering > 0 })
	return yes
}
