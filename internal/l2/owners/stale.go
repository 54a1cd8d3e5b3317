package owners

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// kernelWait is how long the programs of a node may take to say that they are further than its agent has said.
	kernelWait = time.Second
	// kernelAskers is how many nodes ask them.
	kernelAskers = 3
	// muteWait is how long they may be silent before they count as gone, and askKernelEvery how often they are asked.
	muteWait       = 3 * time.Second
	askKernelEvery = 500 * time.Millisecond
	// wordLife is how long the question of a speaker shows that it runs.
	wordLife = 2 * time.Second
	// maxStale is how many prefixes an event names.
	maxStale = 16384
)

// forTables are the rows on which a node's addresses and routes depend.
var forTables = []fsm.ChangeKind{
	fsm.ChangeService, fsm.ChangeBackend, fsm.ChangeEdge, fsm.ChangeAnnouncer, fsm.ChangeNode, fsm.ChangeCondition,
}

// tables is what the leader has worked out about the tables of a node that is away.
type tables struct {
	reached  log.Revision // their revision; 0: not known
	then     fsm.View     // the state at it, if it had to be replayed
	replayed bool

	askedAt time.Time // of its programs

	// The results, and what they are for.
	at            fsm.Position
	well          []string
	routes, owned bool
	outdated      map[netip.Addr]string // of the addresses that it owns
	since         time.Time             // when outdated stopped being empty
	gone, stale   []netip.Prefix        // addresses that it has owned and that no service has; routes
	reason, wrong string                // for one of the stale routes, and for one that it keeps
}

// checkTables finds the addresses and the routes for which the tables of a node that is away are wrong.
func (t *term) checkTables(ctx context.Context, view fsm.View, w *watch, well []string, want *fsm.Condition) {
	spoken, asks := t.speakerWord(w.name)
	t.mu.Lock()
	reached, seen := max(w.Enforced, w.kernel), w.signs
	t.mu.Unlock()
	if asks {
		reached = max(reached, spoken.revision)
	}
	x := &w.tables
	if x.reached != reached {
		*x = tables{reached: reached, askedAt: x.askedAt}
	}
	sameNode := x.routes == asks && x.owned == seen.owned
	if !sameNode || !view.SameRows(x.at, forTables...) || !slices.Equal(x.well, well) {
		x.at, x.well = view.Position(), well
		x.routes, x.owned = asks, seen.owned
		x.outdated, x.wrong = nil, ""
		if seen.owned || asks {
			then := t.stateOf(ctx, view, seen.confirmed, w)
			x.outdated, x.gone = outdatedOf(then, view, w.name)
			if asks {
				x.stale, x.reason, x.wrong = bgp.PlanIsStale(then, view, w.name, well)
			}
		}
	}
	if len(x.outdated)+len(x.gone) == 0 {
		x.since = time.Time{}
	} else if x.since.IsZero() {
		x.since = time.Now()
	}
	var outdated map[netip.Addr]string
	var gone []netip.Prefix
	certain := time.Since(x.since) >= kernelWait
	if certain {
		outdated, gone = x.outdated, x.gone
	}
	if !seen.muteSince.IsZero() && time.Since(seen.muteSince) > muteWait {
		outdated = map[netip.Addr]string{}
		for row := range view.AnnouncersOf(w.name) {
			outdated[row.Addr] = "has no programs that answer in the clients' network"
		}
	}
	x.describe(want, outdated, gone)
	t.mu.Lock()
	defer t.mu.Unlock()
	// What the last pass has found, and is still there, had no other node to go to.
	for _, a := range slices.SortedFunc(maps.Keys(outdated), netip.Addr.Compare) {
		if w.Outdated[a] != "" {
			want.Wrong = cmp.Or(want.Wrong, outdated[a])
		}
	}
	t.setOutdated(w, outdated)
	due := !certain || time.Since(x.askedAt) > askKernelEvery
	if seen.owned && !seen.answering && due {
		x.askedAt = time.Now()
		t.askKernel(view, w, well)
	}
}

// describe puts the results into a condition. Routes change only while the speaker asks, since else nobody withdraws them.
func (x *tables) describe(want *fsm.Condition, outdated map[netip.Addr]string, gone []netip.Prefix) {
	if x.routes {
		want.Stale, want.StaleReason = x.stale, printable(x.reason)
	}
	if len(gone) > 0 {
		want.Stale, want.StaleReason = slices.Concat(want.Stale, gone), cmp.Or(want.StaleReason, "still serves "+gone[0].Addr().String())
		slices.SortFunc(want.Stale, netip.Prefix.Compare)
		want.Stale = slices.Compact(want.Stale)
	}
	want.Stale = want.Stale[:min(len(want.Stale), maxStale)]
	if x.wrong == "" && len(outdated) == 0 {
		want.Wrong = ""
	}
	want.Wrong = cmp.Or(want.Wrong, printable(x.wrong)) // the first reason stays, so that not each change is an event
}

// forgetTables is for a node that is not away.
func (t *term) forgetTables(w *watch) {
	w.tables = tables{}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setOutdated(w, nil)
}

// setOutdated tells the placement. The caller holds t.mu.
func (t *term) setOutdated(w *watch, outdated map[netip.Addr]string) {
	if !maps.Equal(w.Outdated, outdated) {
		w.Outdated, t.unsettled[w.name] = outdated, true
		timing.Wake(t.wake)
	}
}

// askKernel lets some nodes in the same network ask the programs of a node. The caller holds t.mu.
func (t *term) askKernel(view fsm.View, of *watch, well []string) {
	owner, known := view.Node(of.name)
	policies := slices.DeleteFunc(slices.Collect(view.VIPConfigs(eventpb.EdgeKind_L2_POLICY)), func(p *fsm.VIPConfig) bool {
		return !known || !fsm.SelectsNode(p.Set.L2Policy.NodeSelector, owner)
	})
	asked := 0
	for _, name := range well {
		n, ok := view.Node(name)
		w := t.watches[name]
		able := ok && w != nil && len(w.unable) == 0
		if able && asked < kernelAskers &&
			slices.ContainsFunc(policies, func(p *fsm.VIPConfig) bool { return fsm.SelectsNode(p.Set.L2Policy.NodeSelector, n) }) {
			asked++
			if !slices.Contains(w.stopped, of.name) {
				w.stopped = append(w.stopped, of.name)
			}
			timing.Wake(w.poke)
		}
	}
}

// stateOf returns the state from which a node has built its tables. If nobody knows their revision, that is the newest
// state that it can have.
func (t *term) stateOf(ctx context.Context, now, confirmed fsm.View, w *watch) fsm.View {
	x := &w.tables
	switch {
	case x.reached >= now.Revision():
		return now
	case x.reached == 0 || x.reached == confirmed.Revision(),
		x.reached > confirmed.Revision() && !now.MayDiffer(confirmed, forTables...):
		return confirmed
	case !x.replayed:
		var err error
		x.then, err = t.cfg.ViewAt(ctx, x.reached)
		if err != nil && ctx.Err() == nil {
			t.cfg.Logger.Warn("the tables of a node that is away cannot be computed, so they count as wrong",
				"node", w.name, "revision", x.reached, "error", err)
		}
		x.replayed = true
	}
	return x.then
}

// outdatedOf says what is wrong for those addresses that a node owns now, and which of its addresses are gone.
func outdatedOf(then, now fsm.View, node string) (all map[netip.Addr]string, gone []netip.Prefix) {
	for row := range then.AnnouncersOf(node) {
		if _, stays := now.Announcer(row.Addr); !stays {
			gone = append(gone, netip.PrefixFrom(row.Addr, row.Addr.BitLen()))
		}
	}
	all = map[netip.Addr]string{}
	for row := range now.AnnouncersOf(node) {
		if row.Revision > then.Revision() {
			all[row.Addr] = "has not taken the address over"
		} else if why := fitness.Outdated(then, now, node, row.Addr); why != "" {
			all[row.Addr] = printable(why)
		}
	}
	return all, gone
}
