package restore

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/restore/restoreplan"
)

// ChangesSince returns how the objects of some streams differ from those at a request's seen_revision. If that is 0, none does.
func ChangesSince(ctx context.Context, reader *states.Reader, seen uint64, now fsm.View, streams []string) ([]restoreplan.Change, error) {
	if seen == 0 {
		return nil, nil
	}
	moment, err := reader.Moment(ctx, "seen_revision", fmt.Sprint(seen))
	if err != nil {
		return nil, err
	}
	then, err := reader.Past.View(ctx, moment.Revision)
	if err != nil {
		return nil, apierr.FromPast(ctx, fmt.Errorf("seen_revision: %w", err))
	}
	var all []restoreplan.Change
	for _, stream := range streams {
		c := restoreplan.Change{From: restoreplan.ObjectOf(then, stream), To: restoreplan.ObjectOf(now, stream)}
		if !restoreplan.Same(c.From, c.To) {
			all = append(all, c)
		}
	}
	return all, nil
}
