package member

import (
	"context"
	"errors"
	"log/slog"

	"github.com/varve-net/varve/internal/epoch"
	"github.com/varve-net/varve/log/raftlog"
)

// BeginEpoch makes a stopped node the only voter, if its state directory says that it has won a new epoch. The agent
// then makes a new authority, so that no voter of an older epoch can reach any node of this one. After an error or a
// crash, call it again.
func BeginEpoch(ctx context.Context, stateDir string, logger *slog.Logger) error {
	f, err := epoch.Load(stateDir)
	if err != nil || !f.Survives {
		return err
	}
	s, err := OpenSurvivor(stateDir)
	if err != nil {
		return err
	}
	if f.Begin.Known, err = KnownRevision(stateDir, s.Cluster); err != nil {
		return err
	}
	l, err := raftlog.Recover(ctx, s.logConfig(logger), s.Voted)
	if err != nil {
		return err
	}
	removed, err := f.Begin.Record(ctx, l, f.Epoch, s.Node, s.ServerID)
	self, known := l.View().NodeByServer(s.ServerID)
	if err = errors.Join(err, l.Close(ctx)); err != nil {
		return err
	}
	address := ""
	if known {
		address = self.PeerAddress
	}
	if err := removeFiles(stateDir, AuthorityFile); err != nil {
		return err
	}
	if err := s.saveAsOnlyVoter(address); err != nil {
		return err
	}
	logger.Warn("this node begins a new epoch of the cluster", "epoch", f.Epoch, "because", f.Begin.Reason, "removed", removed)
	return epoch.File{Epoch: f.Epoch}.Save(stateDir)
}
