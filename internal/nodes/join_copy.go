//go:build linux

package nodes

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// catchUp stores that the node follows the living voters, which [member.BeginEpoch] then arranges.
func (s *start) catchUp(reason string) error {
	s.Logger.Warn("the node catches up, and nothing is lost. Stop no other voter until `varve cluster status` shows all votes again",
		"reason", reason, "revision", s.Revision)
	return epoch.File{Epoch: max(s.epoch.Epoch, s.View.Recovery().Epoch), Follow: s.livingVoters()}.Save(s.StateDir)
}

// known returns the newest revision that has existed, as far as anybody knows.
func (s *start) known() log.Revision {
	known := max(s.View.Revision(), s.missing.Newest)
	if s.Copy {
		known = max(known, s.copied.Known)
	}
	for _, a := range s.answers {
		known = max(known, log.Revision(a.status.GetRevision()))
	}
	return known
}

// nextEpoch returns the lowest epoch that nobody is known to have.
func (s *start) nextEpoch() uint64 {
	next := max(s.lowest, s.epoch.Epoch+1, s.View.Recovery().Epoch+1)
	for _, a := range s.answers {
		next = max(next, a.status.GetEpoch()+1)
	}
	return next
}

// recover stores that the node begins an epoch, which [member.BeginEpoch] then does.
func (s *start) recover(ctx context.Context) error {
	r := &epoch.Recovery{Reason: "it continues from a copy of the log", Known: s.known(), By: s.confirmedBy(), Witnesses: s.missing.Witnesses}
	if !s.Copy {
		r.Reason = "it has lost files of its state directory"
		s.copied = &epoch.Copy{Revision: s.View.Revision()}
	} else if s.copied.Archive {
		r.Reason = "no machine with the log was left, and it continues from the archive"
	}
	c := s.copied
	c.Proved, c.Epoch = c.Proved || s.gone, max(c.Epoch, s.nextEpoch())
	proved, err := s.claim(ctx)
	if err == nil {
		err = c.Save(s.StateDir)
	}
	if err == nil && s.raft.Damage() != nil && s.raft.Salvaged() {
		err = s.repairRaftForRecovery(ctx)
	} else if err == nil && s.LostRaft != "" {
		err = s.setRaftAside()
	}
	if err != nil {
		return err
	}
	confirmed := r.By != ""
	r.Alone = c.Proved || (!s.CAKey && (confirmed || c.Archive))
	for _, p := range s.others {
		r.Lost = append(r.Lost, p.ID)
	}
	switch {
	case s.Consequence == "", s.CAKey && !s.Copy:
	case s.CAKey:
		s.Logger.Warn("the copy has keys, so the cluster keeps its CA", "consequence", s.Consequence)
	case !s.Orchestrated:
		s.Logger.Warn("the copy has no keys, so the cluster gets a new CA", "consequence", s.Consequence)
	}
	return epoch.File{Epoch: c.Epoch, Survives: true, KeepsCA: true, Unproved: !proved, Begin: r}.Save(s.StateDir)
}

// repairRaftForRecovery first copies the entries. A recovery may replace them all, and some may have events that it gives up.
func (s *start) repairRaftForRecovery(ctx context.Context) error {
	const entries = "log/wal"
	if s.raft.LostEntries != nil {
		aside, err := setAside(s.StateDir)
		if err != nil {
			return err
		}
		if err := os.CopyFS(filepath.Join(aside, entries), os.DirFS(s.path(entries))); err != nil {
			return err
		}
	}
	return s.raft.Repair(ctx)
}

// noteDueEpoch lets a voter whose whole directory was copied start as the voter that it was. It waits for no operator,
// because somebody may only have moved the directory to another disk.
func (s *start) noteDueEpoch(ctx context.Context) (err error) {
	f := s.epoch
	f.Due, f.Unproved = s.nextEpoch(), len(s.others) == 0
	if s.Registry != nil {
		f, err = s.reserveEpoch(ctx, f)
		if err != nil || f.Due == 0 {
			return err
		}
	}
	s.Logger.Warn("the state directory was copied, so the cluster begins an epoch. "+
		"If you have only moved it, nothing is lost, and you need to do nothing. "+
		"If it is an older copy, later events may be lost", "epoch", f.Due, "if_older", s.Consequence)
	return f.Save(s.StateDir)
}

// reserveEpoch waits for [epoch.Reserve]. Only the orchestrator knows which numbers other logs have (ADR 71).
func (s *start) reserveEpoch(ctx context.Context, f epoch.File) (epoch.File, error) {
	for {
		reserved, err := epoch.Reserve(ctx, s.Registry, f, s.isOwnCA)
		if err == nil {
			return reserved, nil
		}
		s.Logger.Warn("the state directory was copied, and the node waits for the number of a new epoch", "error", err)
		s.OnWait("the state directory was copied, and Kubernetes must hand out a new epoch: " + err.Error())
		if !timing.Sleep(ctx, askAgain) {
			return f, ctx.Err()
		}
	}
}

// readLog calls read with the history and the last state of a stopped node. It does not call it for an empty log.
func (n JoinConfig) readLog(ctx context.Context, read func(*past.Past, fsm.View) error) error {
	a, err := past.OpenArchive(ctx, n.StateDir, n.Logger)
	if err != nil && isEmpty(filepath.Join(n.StateDir, "log", "history"), n.Logger) {
		return nil
	}
	if err != nil {
		return err
	}
	head, _ := a.History.Last()
	view, err := a.ViewOnce(ctx, head)
	if err == nil {
		err = read(a.Past, view)
	}
	return errors.Join(err, a.History.Close())
}

func isEmpty(dir string, logger *slog.Logger) bool {
	h, err := history.OpenReadOnly(dir, logger) // in doubt, it has records
	if err != nil {
		return false
	}
	defer h.Close()
	last, _ := h.Last()
	return last == 0
}
