package owners

import (
	"context"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/l2/placement"
	"github.com/varve-net/varve/internal/x/timing"
)

// survey updates the addresses and the watched nodes. It returns false if nothing has changed for them.
func (t *term) survey(ctx context.Context, view fsm.View) bool {
	t.shareFindings()
	changed, regrouped := t.found.Follow(view)
	changes, known := view.ChangesAfter(t.seen)
	all := !known || regrouped || !view.SameRows(t.seen, fsm.ChangeEdge)
	if all {
		changes = slices.Collect(view.Rows(fsm.ChangeNode))
	}
	t.seen = view.Position()
	t.mu.Lock()
	defer t.mu.Unlock()
	if all {
		for name := range t.watches { // another state may lack their rows
			t.unreviewed[name] = true
		}
	}
	for _, c := range changes {
		if c.Kind == fsm.ChangeNode || c.Kind == fsm.ChangeCondition {
			t.unreviewed[c.Name()] = true
		}
	}
	if changed {
		t.takeAddresses()
	}
	for name := range drain(&t.unreviewed) {
		changed = t.review(ctx, view, name) || changed
	}
	return changed
}

// shareFindings tells the survey what the log does not say.
func (t *term) shareFindings() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.resurvey {
		return
	}
	unable := placement.Unable{}
	for name, w := range t.watches {
		unable[name] = w.unable
	}
	t.found.Know(unable, t.onlyVoter)
	t.resurvey = false
}

// takeAddresses takes those of the survey. The caller holds t.mu.
func (t *term) takeAddresses() {
	owners, before := map[string]bool{}, t.moved
	t.addresses = t.found.Addresses
	for i := range t.addresses {
		a := &t.addresses[i]
		if a.Node == "" {
			continue
		}
		owners[a.Node], t.moved = true, max(t.moved, a.Revision)
		if !t.owners[a.Node] {
			t.unreviewed[a.Node] = true
		}
		if w := t.watches[a.Node]; w != nil && a.Revision > before {
			timing.Wake(w.poke) // the question also makes a new owner act at once
			if a.Reason == placement.ReasonSpread {
				t.cfg.Moved(string(placement.CauseBalance))
			}
		}
	}
	for name := range t.owners {
		if !owners[name] {
			t.unreviewed[name] = true
		}
	}
	t.owners = owners
}

// review watches a node if it needs that, and else stops doing so. It returns false if it is not watched, before or after. The
// caller holds t.mu.
func (t *term) review(ctx context.Context, view fsm.View, name string) bool {
	n, ok := view.Node(name)
	if !ok {
		n = &fsm.Node{Left: true}
	}
	offered, speaks := t.found.Offers(name), bgp.Speaks(view, n)
	troubled := slices.Contains(t.missing, name) || view.Condition(name).Node != ""
	onlyDescribed := (n.ServerID == "" || n.PeerAddress == "") && name != t.cfg.Node // nobody can ask it
	concerned := !n.Left && !onlyDescribed && (speaks || troubled)
	needed := offered || concerned

	w := t.watches[name]
	if w == nil && !needed {
		return false
	}
	t.unsettled[name], t.unassessed[name] = true, true
	if w != nil && (!needed || !w.isOf(n)) {
		t.unwatch(w)
	}
	if !needed {
		return true
	}
	if t.watches[name] == nil {
		t.watch(ctx, view, n)
	}
	w = t.watches[name]
	w.offered, w.speaks = offered, speaks
	w.owns, w.owned = t.owners[name], w.owned || t.owners[name]
	return true
}

func (w *watch) isOf(n *fsm.Node) bool { return n.ServerID == w.id && n.PeerAddress == w.address }

func (t *term) watch(ctx context.Context, view fsm.View, n *fsm.Node) {
	ctx, stop := context.WithCancel(ctx)
	w := &watch{
		name: n.Name, id: n.ServerID, address: n.PeerAddress, added: time.Now(), stop: stop, poke: make(chan struct{}, 1), wanted: t.moved,
	}
	w.confirmed = view
	t.watches[n.Name] = w
	t.running.Go(func() { t.follow(ctx, w) })
}

func (t *term) unwatch(w *watch) {
	w.stop()
	delete(t.watches, w.name)
	t.noteWell(w.name)
	if len(w.unable) > 0 {
		t.resurvey = true
		timing.Wake(t.wake)
	}
}

// noteWell updates t.well for one node. The caller holds t.mu.
func (t *term) noteWell(name string) {
	w := t.watches[name]
	is := w != nil && w.State == placement.Well
	switch i, was := slices.BinarySearch(t.well, name); {
	case is && !was:
		t.well = slices.Concat(t.well[:i], []string{name}, t.well[i:])
	case was && !is:
		t.well = slices.Concat(t.well[:i], t.well[i+1:])
	}
}

// drain replaces a set with an empty one, and returns it. A loop over a map takes as long as when the map was largest.
func drain(set *map[string]bool) map[string]bool {
	full := *set
	*set = map[string]bool{}
	rowvisits.Add(len(full))
	return full
}
