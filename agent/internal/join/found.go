package join

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/log/raftlog"
)

// found gives a machine without a log the identity of a cluster's first node. lowest is the lowest epoch that the
// cluster may have. If the archive has a log, the cluster continues it.
func (n Config) found(ctx context.Context, lowest uint64) (cluster.Identity, error) {
	if err := member.DropUnfinishedJoin(n.StateDir); err != nil {
		return cluster.Identity{}, err
	}
	if n.Archive != "" {
		newest, err := n.awaitArchive(ctx)
		if err != nil {
			return cluster.Identity{}, err
		}
		if newest.State != nil {
			return n.continueArchive(ctx, newest, lowest)
		}
	}
	if lowest > 0 {
		begin := epoch.File{Epoch: lowest, Begin: &epoch.Recovery{Reason: "no machine with the log was left", Alone: true}}
		if err := begin.Save(n.StateDir); err != nil {
			return cluster.Identity{}, err
		}
	}
	return cluster.LoadOrCreateIdentity(n.StateDir, cmp.Or(n.Cluster, DefaultCluster), n.Node)
}

// RecordEpoch appends the event with which this node begins an epoch, if the state directory says that it is due.
func RecordEpoch(ctx context.Context, stateDir string, id cluster.Identity, l *raftlog.Log, logger *slog.Logger) error {
	f, err := epoch.Load(stateDir)
	if err != nil || f.Begin == nil {
		return err
	}
	removed, err := f.Begin.Record(ctx, l, f.Epoch, id.Node, id.ServerID)
	if err != nil {
		return err
	}
	logger.Warn("this node begins a new epoch of the cluster", "epoch", f.Epoch, "because", f.Begin.Reason, "removed", removed)
	f.Begin = nil
	return f.Save(stateDir)
}
