package changes

import (
	"context"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/x/timing"
)

// A change that is ended while it is being staged fails as a whole.
const (
	// deadAfter is the pause between two parts after which an apply ends another change.
	deadAfter = 15 * time.Second
	// urgentAfter is how long a restore or a revert waits for another change, even if its parts still come.
	urgentAfter = 2 * time.Second
)

// StagingTurn describes a change that waits for others.
type StagingTurn struct {
	Actor  access.Actor
	Name   string // of its events; those of an earlier attempt are removed at once
	Urgent bool
	View   func() fsm.View
}

// AwaitTurn returns a state in which no other change is being staged.
func (a *StagedAppender) AwaitTurn(ctx context.Context, t StagingTurn) (fsm.View, error) {
	pause := timing.Backoff{First: 10 * time.Millisecond, Max: 200 * time.Millisecond}
	var seen fsm.Staging
	began := time.Now()
	since := began
	for {
		have := t.View()
		other, busy := have.Staging()
		if !busy {
			return have, nil
		}
		if other != seen {
			seen, since = other, time.Now()
		}
		switch {
		case other.Restore == t.Name, time.Since(since) > deadAfter:
			a.Abandon(ctx, t.Actor, other.Restore, "its next part did not come, and another change waits")
			return t.View(), nil
		case t.Urgent && time.Since(began) > urgentAfter:
			a.Abandon(ctx, t.Actor, other.Restore, "a restore or a revert waits")
			return t.View(), nil
		case !pause.Sleep(ctx):
			return have, ctx.Err()
		}
	}
}
