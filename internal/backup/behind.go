package backup

import (
	"context"
	"time"

	"github.com/varve-net/varve/cluster/stream"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// AwaitRevision waits until a log that had the state first gets a revision again, unless the cluster has lost it too.
// source is where the log comes from; nil if this node votes.
func AwaitRevision(ctx context.Context, l *raftlog.Log, source *stream.Source, first fsm.View, revision log.Revision) error {
	for range timing.Every(ctx, time.Second/10) {
		view, newest := l.View(), revision
		if source != nil && source.Health().Head.Revision > 0 {
			newest = min(newest, source.Health().Head.Revision)
		}
		if view.Revision() >= newest || view.Recovery().Epoch > first.Recovery().Epoch || l.Err() != nil {
			return l.Err()
		}
		if err := l.CheckSpace(); err != nil && source == nil { // Raft takes no entries
			return err
		}
	}
	return ctx.Err()
}
