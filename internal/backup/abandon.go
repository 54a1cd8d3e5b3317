package backup

import (
	"context"
	"log/slog"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// AbandonRestore ends a restore that this node had begun when its agent stopped. Nothing of that restore is
// in force, but it would block other restores until it expires.
func AbandonRestore(ctx context.Context, id cluster.Identity, l *raftlog.Log, logger *slog.Logger) {
	s, ok := l.View().Staging()
	if !ok || s.Node != id.Node {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.FactTimeout)
	defer cancel()
	e := &eventpb.Event{
		Actor:  &eventpb.Actor{Role: eventpb.Role_ROLE_RESTORER, Name: "agent:" + id.Node},
		Origin: &eventpb.Origin{Cluster: id.Cluster, Node: id.Node},
		Stream: "restore/" + s.Restore,
		Payload: &eventpb.Event_SnapshotAbandoned{SnapshotAbandoned: &eventpb.SnapshotAbandoned{
			Restore: s.Restore, Reason: "the agent stopped before all parts were staged",
		}},
	}
	if _, err := log.AppendOne(ctx, l, e); err != nil {
		logger.Warn("an interrupted restore could not be ended; it expires 10 minutes after its last part", "restore", s.Restore, "error", err)
		return
	}
	logger.Warn("a restore was interrupted; nothing of it is in force", "restore", s.Restore, "parts", s.Parts)
}
