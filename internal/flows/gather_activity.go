package flows

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// maxRemembered limits the moments in [activities].
const maxRemembered = 50_000

// moment is the start or the end of a gap.
type moment struct {
	node    string
	ns      int64
	isStart bool
}

// activity says whether a node had something to record. It is zero before the node has joined.
type activity struct {
	created      uint32 // the number of endpoints that it has had until then
	hasEndpoints bool   // known only for the start of a gap
	hostPolicy   bool   // a policy selects the node itself
}

// activities looks moments up in the log, all in one pass. It remembers them, since the next question has nearly the
// same gaps. It is safe for concurrent use.
type activities struct {
	mu    sync.Mutex
	known map[moment]activity
}

// at leaves out the moments whose state cannot be computed.
func (a *activities) at(ctx context.Context, p *past.Past, moments []moment) map[moment]activity {
	found, missing := a.remembered(moments)
	if len(missing) == 0 {
		return found
	}
	newest := p.Newest()
	byRevision := resolve(ctx, p, missing)
	note := func(view fsm.View) error {
		occupied := sync.OnceValue(func() map[string]bool { return nodesWithEndpoints(view) })
		for _, m := range byRevision[view.Revision()] {
			found[m] = activityIn(view, m, occupied)
			if view.Revision() < newest { // else the log may still get an earlier event
				a.remember(m, found[m])
			}
		}
		return nil
	}
	for rest := slices.Sorted(maps.Keys(byRevision)); len(rest) > 0 && ctx.Err() == nil; {
		n := 1
		for n < len(rest) && p.Near(rest[n]) <= rest[n-1] { // a checkpoint is faster than a replay
			n++
		}
		_ = p.Walk(ctx, rest[:n], note) // the caller assumes the worst
		rest = rest[n:]
	}
	return found
}

func (a *activities) remembered(moments []moment) (found map[moment]activity, missing []moment) {
	a.mu.Lock()
	defer a.mu.Unlock()
	found = map[moment]activity{}
	for _, m := range moments {
		if known, ok := a.known[m]; ok {
			found[m] = known
		} else {
			missing = append(missing, m)
		}
	}
	return found, missing
}

func (a *activities) remember(m moment, found activity) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.known == nil || len(a.known) >= maxRemembered {
		a.known = map[moment]activity{}
	}
	a.known[m] = found
}

// resolve sorts moments by their revisions. If the log lacks a revision, an end gets a later one, and a start none.
func resolve(ctx context.Context, p *past.Past, moments []moment) map[log.Revision][]moment {
	byTime := map[int64][]moment{}
	for _, m := range moments {
		byTime[m.ns] = append(byTime[m.ns], m)
	}
	oldest := p.Oldest()
	byRevision := map[log.Revision][]moment{}
	for _, ns := range slices.Sorted(maps.Keys(byTime)) {
		at, err := p.Resolve(ctx, states.Stamp(min(ns, p.Now().UnixNano())))
		exact := err == nil && at.Revision >= oldest
		revision := max(at.Revision, oldest)
		if err != nil && !errors.Is(err, log.ErrCompacted) {
			revision = p.Newest()
		}
		for _, m := range byTime[ns] {
			if exact || !m.isStart {
				byRevision[revision] = append(byRevision[revision], m)
			}
		}
	}
	return byRevision
}

func activityIn(view fsm.View, m moment, occupied func() map[string]bool) (a activity) {
	n, ok := view.Node(m.node)
	if !ok {
		return a
	}
	a.created = n.NextEndpointID - 1
	if !n.Left {
		if m.isStart {
			a.hasEndpoints = m.node == recorded.Node || (a.created > 0 && occupied()[m.node])
		}
		_, _, a.hostPolicy = projections.HostOf(view, n)
	}
	return a
}

func nodesWithEndpoints(view fsm.View) map[string]bool {
	nodes := map[string]bool{}
	for e := range view.Endpoints() {
		nodes[e.Node] = true
	}
	return nodes
}
