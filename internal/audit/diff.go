package audit

import (
	"cmp"
	"context"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// EventsBetween calls fn for each record after one revision and up to another.
func (a *Auditor) EventsBetween(ctx context.Context, after, until log.Revision, fn func(Event) error) error {
	if after >= until {
		return nil
	}
	view, _ := a.Past.View(ctx, after) // without it, the event of a node does not say what it changes
	settings := newNodeSettings(view)
	return a.Past.Read(ctx, after+1, until, func(r log.Record) error {
		e, payload, err := eventOf(&r)
		if err != nil {
			return err
		}
		if r.Outcome == log.OutcomeApplied {
			e.Text = cmp.Or(settings.follow(payload), e.Text)
		}
		return fn(e)
	})
}

// DiffTable calls fn for each row that differs between two tables: first for the rows of
// the later table, in its order, then for the removed ones. Either table may be nil.
func DiffTable[K, V comparable](was, is *projections.Table[K, V], fn func(was, is *projections.Row[K, V]) error) error {
	for row := range is.All() {
		old, ok := was.Get(row.Key)
		if ok && old.Value == row.Value {
			continue
		}
		if err := fn(old, row); err != nil {
			return err
		}
	}
	for row := range was.All() {
		if _, ok := is.Get(row.Key); !ok {
			if err := fn(row, nil); err != nil {
				return err
			}
		}
	}
	return nil
}
