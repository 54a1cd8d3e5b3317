package join

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/varve-net/varve/agent/internal/part"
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
	if err := refuseNestedCopy(n.StateDir); err != nil {
		return cluster.Identity{}, err
	}
	if lowest > 0 {
		begin := epoch.File{Epoch: lowest, Begin: &epoch.Recovery{Reason: "no machine with the log was left", Alone: true}}
		if err := begin.Save(n.StateDir); err != nil {
			return cluster.Identity{}, err
		}
	}
	return cluster.LoadOrCreateIdentity(n.StateDir, cmp.Or(n.Cluster, DefaultCluster), n.Node)
}

// refuseNestedCopy returns an error if a folder in a new state directory has a log. `cp -a COPY DIR` makes such a folder
// if DIR exists. A new cluster has no policies, so it would allow all that the copy denies.
func refuseNestedCopy(stateDir string) error {
	entries, _ := os.ReadDir(stateDir) // it may not exist yet
	for _, e := range entries {
		nested := filepath.Join(stateDir, e.Name())
		if _, err := os.Stat(filepath.Join(nested, "log", "history")); err == nil && !strings.HasPrefix(e.Name(), asidePrefix) {
			return fmt.Errorf("%w: state-dir: %s has no log, but its folder %s has one; to restore that, move the folder's content up into %[2]s; "+
				"to start a new cluster without policies, move the folder away", part.ErrConfig, stateDir, nested)
		}
	}
	return nil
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
