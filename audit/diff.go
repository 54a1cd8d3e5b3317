package audit

import (
	"cmp"
	"context"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// StateChange is a row of the state that differs between two revisions.
type StateChange struct {
	Kind string // that of an fsm.Table
	Name string // "NAMESPACE/ENDPOINT NAME" for a name that an endpoint learned
	// Was and Is are the text of the row before and after. Empty: there was no row. They are
	// equal if the text lacks what has changed.
	Was, Is string
	// Revision is that of the event that made the later row, or the earlier one if no later
	// one exists. It is 0 if the row does not remember it.
	Revision log.Revision
}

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

// DiffState calls fn for each row of fsm.ObjectTables that differs between two Views. It sorts by
// table and name.
func DiffState(was, is fsm.View, fn func(StateChange) error) error {
	format := func(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339Nano) }
	for d := range fsm.Diff(was, is, fsm.ObjectTables()) {
		change := StateChange{Kind: d.Table.Kind, Name: d.Row().Name, Was: d.Was.Text(format), Is: d.Is.Text(format), Revision: d.Revision()}
		if err := fn(change); err != nil {
			return err
		}
	}
	return nil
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
