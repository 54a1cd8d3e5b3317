//go:build linux

package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log/raftlog"
)

// ErrState is returned by [CheckState] if the state differs from the one computed from the history.
var ErrState = errors.New(
	"a snapshot or a checkpoint of the log was changed, and the state is not the one that follows from the history: " +
		"see \"The state was changed\" in docs/log/snapshots.md; what the kernel enforces stays in force")

// CheckState compares the state from Raft's snapshot with the one computed from the history. Somebody who
// changes a snapshot can also correct its checksums, and could so change what the kernel enforces.
func CheckState(ctx context.Context, p *past.Past, rlog *raftlog.Log, met *metrics.Metrics, logger *slog.Logger) error {
	live := rlog.View()
	replayed, err := p.ViewOnce(ctx, live.Revision())
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		logger.Warn("the state is not compared with the history", "error", err)
	case !slices.Equal(live.TableHashes(), replayed.TableHashes()):
		met.DigestMismatch(metrics.DigestState)
		return fmt.Errorf("%w: at revision %d its digest is %s, and from the history it is %s",
			ErrState, live.Revision(), live.Digest(), replayed.Digest())
	}
	return nil
}
