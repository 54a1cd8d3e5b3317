package agent

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/server"
	"github.com/varve-net/varve/internal/witnesses"
)

// trustedReplica is a replica that agrees with what the kernel and the witnesses remember, or a confirmed backup.
type trustedReplica struct {
	*replica
	witnesses map[string]cluster.Witness
	backup    *backup.Confirmed // nil: it is none
	// stateChecked waits for the comparison of the state with the history.
	stateChecked func() error
}

// checkPast waits until the log can be trusted, and then lets the node vote.
func (m machine) checkPast(ctx context.Context, r *replica) (t trustedReplica, err error) {
	t = trustedReplica{replica: r, stateChecked: m.compareState(ctx, r)}
	t.witnesses, err = witnesses.OpenWitnesses(m.StateDir, m.WitnessFile)
	if err != nil {
		return t, err
	}
	config := backup.Config{
		Identity: m.id, StateDir: m.StateDir, BPFRoot: m.BPFRoot, Log: r.log, Past: r.past, Witnesses: t.witnesses, SetAside: m.epoch.SetAside,
		OnWait: m.met.NotReady, AwaitOperator: m.awaitOperator, Logger: m.Logger,
	}
	t.backup, err = backup.Check(ctx, config)
	if err != nil {
		return t, err
	}
	r.log.Vote()
	if err := epoch.MarkOriginal(m.StateDir); err != nil { // a node must start on a full disk
		m.Logger.Warn("the agent will not notice a copy of this state directory", "error", err)
	}
	if t.backup == nil { // else its confirmation begins the epoch
		if err := m.awaitEnforced(ctx, r); err != nil {
			return t, err
		}
		if err := m.beginDueEpoch(ctx, config); err != nil {
			return t, err
		}
	}
	return t, nodes.RecordEpoch(ctx, m.StateDir, m.id, r.log, m.Logger)
}

// awaitEnforced waits for the events that were in force before the boot, unless the cluster has lost them too.
func (m machine) awaitEnforced(ctx context.Context, r *replica) error {
	first := r.log.View()
	if first.Revision() >= m.enforced || member.Alone(m.StateDir, m.id.ServerID) {
		return nil
	}
	defer m.answerMeanwhile(ctx, nodes.BootBehind(m.StateDir, uint64(first.Revision()), uint64(m.enforced)))()
	return backup.AwaitRevision(ctx, r.log, r.source, first, m.enforced)
}

// answerMeanwhile says why the node is unavailable, until the result is called.
func (m machine) answerMeanwhile(ctx context.Context, reason string) (stop func()) {
	m.Logger.Warn("the node waits for its voters", "reason", reason)
	m.met.NotReady(reason)
	return nodes.JoinConfig{AwaitOperator: m.awaitOperator, Logger: m.Logger}.AnswerWith(ctx, errors.New(reason), 0)
}

// beginDueEpoch calls [backup.BeginDueEpoch]. One of several voters starts meanwhile, because it may have no quorum.
func (m machine) beginDueEpoch(ctx context.Context, config backup.Config) error {
	if m.epoch.Due == 0 || !m.votes {
		return nil
	}
	if member.Alone(m.StateDir, m.id.ServerID) {
		return backup.BeginDueEpoch(ctx, config, m.epoch.Due)
	}
	m.parts.Go(func(ctx context.Context) {
		if err := backup.BeginDueEpoch(ctx, config, m.epoch.Due); err != nil && ctx.Err() == nil {
			m.Logger.Error("the new epoch is not recorded; the next start tries again", "error", err)
		}
	})
	return nil
}

// compareState starts [backup.CheckState], which runs while the datapath is loaded. A node that does not vote computes
// its state from the history anyway.
func (m machine) compareState(ctx context.Context, r *replica) (wait func() error) {
	if !m.votes {
		return func() error { return nil }
	}
	ctx, stop := context.WithCancel(ctx)
	var g errgroup.Group
	g.Go(func() error { return backup.CheckState(ctx, r.past, r.log, m.met, m.Logger) })
	m.parts.OnClose(func() error {
		stop()
		_ = g.Wait() // enforce has returned the error
		return nil
	})
	return g.Wait
}

// awaitOperator is for [backup.Config].
func (m machine) awaitOperator(ctx context.Context, p epoch.Prompt) (epoch.Confirmation, error) {
	listener, err := m.socket.Listen()
	if err != nil {
		return epoch.Confirmation{}, err
	}
	m.waits()
	return server.AwaitBackup(ctx, server.Config{
		Listener: listener, Group: m.Group, ReaderGroup: m.ReaderGroup, RestoreGroup: m.RestoreGroup, Logger: m.Logger,
	}, p)
}
