package audit

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/fallbacknote"
	"github.com/varve-net/varve/internal/kit/guardnote"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/log"
)

const (
	// noteSpan is how long before a change an answer looks for notes.
	noteSpan = time.Hour
	// maxNotes limits the notes in an answer to the newest ones.
	maxNotes = 20
)

// Notes returns the newest note of each stream in a View, but none older than sinceNS. They
// are sorted by revision.
func (a *Auditor) Notes(ctx context.Context, view fsm.View, sinceNS int64) ([]Event, error) {
	var found []log.Revision
	for n := range view.Notes() {
		// One for each node, policy or watched change would hide the users' notes.
		isOneOfMany := strings.HasPrefix(n.Stream, fallbacknote.Streams) || strings.HasPrefix(n.Stream, recorded.ForeignSet)
		isOneOfMany = isOneOfMany || guardnote.IsReserved(n.Stream) || lagnote.IsReserved(n.Stream)
		if n.TimeNS >= sinceNS && !isOneOfMany {
			found = append(found, n.Revision)
		}
	}
	slices.SortFunc(found, func(a, b log.Revision) int { return cmp.Compare(b, a) })
	found = found[:min(len(found), maxNotes)]
	slices.Reverse(found)
	out := make([]Event, 0, len(found))
	for _, revision := range found {
		e, err := a.event(ctx, revision)
		if err != nil {
			return nil, err
		}
		out = append(out, e)
	}
	return out, nil
}

// notesBefore returns the notes of the noteSpan up to a revision. later is a View of that revision or a later one. Unless
// a note came in between, it has the same notes, which saves a replay.
func (a *Auditor) notesBefore(ctx context.Context, later fsm.View, at log.Revision) ([]Event, error) {
	e, err := a.event(ctx, at)
	if err != nil {
		return nil, err
	}
	if e.Kept && !slices.ContainsFunc(slices.Collect(later.Notes()), func(n *fsm.Note) bool { return n.Revision > at }) {
		return a.Notes(ctx, later, e.TimeNS-int64(noteSpan))
	}
	view, err := a.Past.View(ctx, at)
	if err != nil {
		return nil, err
	}
	return a.Notes(ctx, view, view.TimeNS()-int64(noteSpan))
}
