package reach

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/log"
)

// lagWatcher lets the leader note the nodes that do not confirm revisions in time (ADR 175).
type lagWatcher struct {
	view  func() fsm.View
	leads func() bool
	// enforced returns the revision that a node has last reported to this leader, or 0.
	enforced func(*fsm.Node) log.Revision
	read     func(context.Context, log.Revision) (lagnote.Note, error)
	append   func(context.Context, lagnote.Note) error

	heads []headAt // of the last moments, the oldest first
	term  *lagTerm // nil while another node leads
}

type headAt struct {
	time     time.Time
	revision log.Revision
}

// lagTerm is what this node knows while it leads.
type lagTerm struct {
	since     time.Time
	confirmed map[string]log.Revision // by node
	checked   log.Revision            // each node has confirmed it, or has its note
}

// unwatched is how long before an election the last leader may have missed a node that lags.
const unwatched = 2 * lagnote.Patience

// round must be called about once a second, also while another node leads.
func (w *lagWatcher) round(ctx context.Context, now time.Time) error {
	view := w.view()
	for len(w.heads) > 1 && now.Sub(w.heads[1].time) >= unwatched {
		w.heads = slices.Delete(w.heads, 0, 1)
	}
	w.heads = append(w.heads, headAt{now, view.Revision()})
	if !w.leads() || !view.Corrected(fsm.CorrectionLaggingNodes) {
		w.term = nil
		return nil
	}
	if w.term == nil {
		w.beginTerm(view, now)
	}
	due, behind := w.headBefore(now.Add(-lagnote.Patience)), lagnote.Behind(view)
	err := w.noteCurrent(ctx, view, behind, due)
	if due == w.term.checked || now.Sub(w.term.since) < lagnote.Patience { // a new leader has no reports
		return err
	}
	return errors.Join(err, w.noteBehind(ctx, view, behind, due))
}

// beginTerm assumes that each node without a note has confirmed what the last leader was able to check.
func (w *lagWatcher) beginTerm(view fsm.View, now time.Time) {
	w.term = &lagTerm{since: now, confirmed: map[string]log.Revision{}}
	for n := range view.Nodes() {
		w.term.confirmed[n.Name] = w.heads[0].revision
	}
}

// headBefore returns the newest revision that the log is known to have had at a time, or else the oldest one that is known.
func (w *lagWatcher) headBefore(t time.Time) log.Revision {
	revision := w.heads[0].revision
	for _, h := range w.heads {
		if !h.time.After(t) {
			revision = h.revision
		}
	}
	return revision
}

func (w *lagWatcher) noteBehind(ctx context.Context, view fsm.View, behind map[string]log.Revision, due log.Revision) error {
	for n := range view.Nodes() {
		if n.Left || n.ServerID == "" {
			delete(w.term.confirmed, n.Name)
			continue
		}
		confirmed, isKnown := w.term.confirmed[n.Name]
		if !isKnown { // it has just joined
			confirmed = view.Revision()
		}
		confirmed = max(confirmed, w.enforced(n))
		w.term.confirmed[n.Name] = confirmed
		if confirmed >= due || behind[n.Name] != 0 {
			continue
		}
		if err := w.append(ctx, lagnote.Note{Node: n.Name, Confirmed: confirmed}); err != nil {
			return err
		}
	}
	w.term.checked = due
	return nil
}

func (w *lagWatcher) noteCurrent(ctx context.Context, view fsm.View, behind map[string]log.Revision, due log.Revision) error {
	for name, since := range behind {
		if n, exists := view.Node(name); exists && !n.Left && w.enforced(n) < max(due, since) {
			continue
		}
		note, err := w.read(ctx, since)
		if err != nil {
			return err
		}
		if err := w.append(ctx, lagnote.Note{Node: name, IsCurrent: true, Confirmed: note.Confirmed}); err != nil {
			return err
		}
	}
	return nil
}
