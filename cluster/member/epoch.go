package member

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// BeginEpoch makes a stopped node the only voter, if its state directory says that it has won a new epoch. Unless the
// directory says otherwise, it makes a new authority, so that no voter of an older epoch can reach any node
// of this one. If the directory says that the node catches up from a copy, it makes the node a worker. After an error or
// a crash, call it again.
func BeginEpoch(ctx context.Context, stateDir string, logger *slog.Logger) error {
	f, err := epoch.Load(stateDir)
	if err == nil && f.Follow != nil {
		return catchUp(stateDir, f)
	}
	if err != nil || !f.Survives {
		return err
	}
	s, err := OpenSurvivor(stateDir)
	if err != nil {
		return err
	}
	if !f.KeepsCA {
		if err := removeFiles(stateDir, AuthorityFile); err != nil {
			return err
		}
	}
	_, removed, err := s.begin(ctx, logger, func(fsm.View) (uint64, epoch.Recovery, error) { return f.Epoch, *f.Begin, nil })
	if err != nil {
		return err
	}
	logger.Warn("this node begins a new epoch of the cluster", "epoch", f.Epoch, "because", f.Begin.Reason, "removed", removed)
	return epoch.File{Epoch: f.Epoch, Unproved: f.Unproved}.Save(stateDir)
}

// begin makes the node the only voter, and records the epoch that plan returns. It returns the newest revision and the
// removed nodes. After an error or a crash, call it again.
func (s *Survivor) begin(
	ctx context.Context, logger *slog.Logger, plan func(fsm.View) (uint64, epoch.Recovery, error),
) (head log.Revision, removed []string, err error) {
	hasRaft := s.Voted
	if s.copied != nil {
		if err := s.copied.Unpack(s.StateDir); err != nil {
			return 0, nil, err
		}
		_, missing := os.Stat(filepath.Join(s.StateDir, "log", "raft.db")) // a follower's copy has only a history
		hasRaft = missing == nil
	}
	l, err := raftlog.Recover(ctx, s.logConfig(logger), hasRaft)
	if err != nil {
		return 0, nil, err
	}
	next, r, err := plan(l.View())
	if err == nil {
		removed, err = s.record(ctx, l, next, r)
	}
	address := ""
	if self, known := l.View().NodeByServer(s.ServerID); known {
		address = self.PeerAddress
	}
	head, _ = l.Head()
	if err = errors.Join(err, l.Close(ctx)); err != nil {
		return 0, nil, err
	}
	if err := s.saveAsOnlyVoter(address, r.Alone || len(r.Lost) > 0); err != nil {
		return 0, nil, err
	}
	return head, removed, epoch.EndCopy(s.StateDir)
}

// record appends the events of a recovery. If older nodes stay, which could not read the event of a new epoch, it leaves
// that one out.
func (s *Survivor) record(ctx context.Context, l *raftlog.Log, next uint64, r epoch.Recovery) (removed []string, err error) {
	known, err := KnownRevision(s.StateDir, s.Cluster)
	if err != nil {
		return nil, err
	}
	r.Known, r.NewCA = max(r.Known, known), s.NeedsNewAuthority()
	if view := l.View(); !r.NewCA && !view.Corrected(fsm.CorrectionSelectedBackends) && r.Keeps(view, s.ServerID) {
		next = 0
	}
	return r.Record(ctx, l, next, s.Node, s.ServerID)
}

// catchUp makes a worker of a stopped node whose log is a copy. It then gets the missing events from the voters in f.
// The copy's Raft log is not that of the cluster, so the node votes only after the leader has added it again.
func catchUp(stateDir string, f epoch.File) error {
	var voters []Peer
	for _, v := range f.Follow {
		voters = append(voters, Peer{ID: v.ID, Name: v.Name, Address: v.Address})
	}
	err := errors.Join(
		setVotes(stateDir, false),
		WriteVoters(filepath.Join(stateDir, VotersFile), voters),
		os.WriteFile(filepath.Join(stateDir, JoinedFile), nil, 0o640),
	)
	if err == nil {
		err = epoch.EndCopyAndFollow(stateDir)
	}
	if err != nil {
		return err
	}
	return epoch.File{Epoch: f.Epoch}.Save(stateDir)
}
