package owners

import (
	"context"
	"crypto/ed25519"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/agent/internal/owners/placement"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/bgp/link"
	"github.com/varve-net/varve/internal/feature/bgp/plan"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/internal/view/fitness"
	"github.com/varve-net/varve/log"
)

const (
	// kernelWait is how long the programs of a node may take to say that they are further than its agent has said.
	kernelWait = time.Second
	// kernelAskers is how many nodes ask them.
	kernelAskers = 3
	// wordLife is how long the question of a speaker shows that it runs.
	wordLife = 2 * time.Second
	// maxStale is how many prefixes an event names.
	maxStale = 16384
)

// tables is what the leader has worked out about the tables of a node that is away.
type tables struct {
	reached  log.Revision // their revision; 0: not known
	then     fsm.View     // the state at it, if it had to be replayed
	replayed bool

	// The results, and what they are for.
	at       log.Revision
	well     []string
	routes   bool
	outdated map[netip.Addr]string
	since    time.Time // when outdated stopped being empty
	stale    []netip.Prefix
	reason   string
}

// checkTables finds the addresses and the routes for which the tables of a node that is away are wrong.
func (t *term) checkTables(ctx context.Context, view fsm.View, w *watch, well []string, want *fsm.Condition) {
	spoken, asks := t.speakerWord(w.name)
	t.mu.Lock()
	reached, confirmed, owns := max(w.InForce, w.kernel, spoken), w.confirmed, w.owns
	t.mu.Unlock()
	x := &w.tables
	if x.reached != reached {
		*x = tables{reached: reached}
	}
	if x.at != view.Revision() || x.routes != asks || !slices.Equal(x.well, well) {
		x.at, x.routes, x.well, x.outdated = view.Revision(), asks, well, nil
		if owns || asks {
			then := t.stateOf(ctx, view, confirmed, w)
			if x.outdated = outdatedOf(then, view, w.name); asks {
				x.stale, x.reason = plan.Stale(then, view, w.name, well)
			}
		}
	}
	if asks { // else nobody would withdraw them
		want.Stale, want.StaleReason = x.stale[:min(len(x.stale), maxStale)], printable(x.reason)
	}
	if len(x.outdated) == 0 {
		x.since = time.Time{}
	} else if x.since.IsZero() {
		x.since = time.Now()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(x.since) >= kernelWait {
		t.setOutdated(w, x.outdated)
		return
	}
	t.setOutdated(w, nil)
	t.askKernel(view, w, well, slices.MinFunc(slices.Collect(maps.Keys(x.outdated)), netip.Addr.Compare))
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
		w.Outdated = outdated
		timing.Wake(t.wake)
	}
}

// askKernel lets some nodes in the network of an address ask the programs of its owner. The caller holds t.mu.
func (t *term) askKernel(view fsm.View, of *watch, well []string, a netip.Addr) {
	policies, asked := placement.Policies(view, a), 0
	for _, name := range well {
		n, ok := view.Node(name)
		if w := t.watches[name]; ok && w != nil && asked < kernelAskers &&
			slices.ContainsFunc(policies, func(p *fsm.EdgeObject) bool { return fsm.SelectsNode(p.Set.L2Policy.NodeSelector, n) }) {
			if asked++; !slices.Contains(w.stopped, of.name) {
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
		x.reached > confirmed.Revision() && !now.MayDiffer(confirmed, fsm.ChangeService, fsm.ChangeBackend, fsm.ChangeEdge, fsm.ChangeAnnouncer, fsm.ChangeNode, fsm.ChangeCondition):
		return confirmed
	case !x.replayed:
		var err error
		if x.then, err = t.cfg.ViewAt(ctx, x.reached); err != nil && ctx.Err() == nil {
			t.cfg.Logger.Warn("the tables of a node that is away cannot be computed, so they count as wrong", "node", w.name, "revision", x.reached, "error", err)
		}
		x.replayed = true
	}
	return x.then
}

// outdatedOf says what is wrong for those addresses that a node owns now.
func outdatedOf(then, now fsm.View, node string) map[netip.Addr]string {
	all := map[netip.Addr]string{}
	for row := range now.Announcers() {
		if row.Node != node {
			continue
		}
		if row.Revision > then.Revision() {
			all[row.Addr] = "has not taken the address over"
		} else if why := fitness.Outdated(then, now, node, row.Addr); why != "" {
			all[row.Addr] = printable(why)
		}
	}
	return all
}

// word is what a node's BGP speaker has said with its last question.
type word struct {
	revision log.Revision
	at       time.Time
}

// speakerWord returns the revision of a node's routes, if its speaker asks at present.
func (o *Owners) speakerWord(node string) (_ log.Revision, asks bool) {
	value, _ := o.speakers.Load(node)
	if w, ok := value.(word); ok && time.Since(w.at) < wordLife {
		return w.revision, true
	}
	return 0, false
}

// AnswerSpeaker tells the BGP speaker of another node which routes it must withdraw. Anybody can call it.
func (o *Owners) AnswerSpeaker(q link.Question) (link.Answer, error) {
	view, key := o.cfg.Log.View(), -1
	n, ok := view.Node(q.Node)
	if ok && n.Cluster() == "" {
		key = slices.IndexFunc(n.Keys, func(k fsm.NodeKey) bool {
			return ed25519.Verify(k.Key[:], link.PassText(view.Cluster(), q.Node), q.Pass)
		})
	}
	switch {
	case key < 0:
		return link.Answer{}, errors.New("no node of this cluster has signed the pass")
	case n.Left || key < len(n.Keys)-1: // another machine has the name now
		return link.Answer{Revision: uint64(view.Revision()), Removed: true}, nil
	}
	o.speakers.Store(q.Node, word{log.Revision(q.Revision), time.Now()})
	found := view.Condition(q.Node)
	return link.Answer{Revision: uint64(view.Revision()), Since: uint64(found.Revision), Stale: found.Stale, Reason: found.StaleReason}, nil
}
