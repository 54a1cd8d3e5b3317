package audit

import (
	"cmp"
	"context"

	"github.com/varve-net/varve/log"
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
