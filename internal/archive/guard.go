package archive

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/x/timing"
)

// guardRetry is the pause before a [Guard] reads the archive again.
const guardRetry = 5 * time.Second

// Guard keeps a copy from taking the archive of a cluster that still runs. A new epoch takes over the archive,
// and a copy begins one without proof if it had one voter, or if an operator is mistaken. Only that node knows whether it has a
// proof, so the other voters of an epoch assume that it has none.
type Guard struct {
	StateDir string
	Writer   *Writer

	problem atomic.Pointer[error]
}

// Await returns true when the node may write to the archive, and false if ctx ends.
func (g *Guard) Await(ctx context.Context) bool {
	for {
		err := g.awaitSilence(ctx)
		g.problem.Store(&err)
		if err == nil || !timing.Sleep(ctx, guardRetry) {
			return err == nil
		}
	}
}

func (g *Guard) awaitSilence(ctx context.Context) error {
	f, err := epoch.Load(g.StateDir)
	if err != nil {
		return err
	}
	if !f.Unproved {
		if takes, err := g.Writer.TakesOverForAnother(ctx); !takes {
			return err
		}
	}
	_, err = g.Writer.Archive.AwaitSilence(ctx, func(node string, limit time.Duration) {
		waits := fmt.Errorf("this node continues from a copy, and writes to the archive when its last leader, node %s, has been silent for %s",
			node, limit)
		g.problem.Store(&waits)
	})
	if errors.Is(err, ErrInUse) {
		err = g.awaitOwnLog(ctx, max(f.Epoch, f.Due), err)
	}
	if err != nil || !f.Unproved {
		return err
	}
	f.Unproved = false
	return f.Save(g.StateDir)
}

// awaitOwnLog waits until the archive has this node's log in the epoch that it has begun. The leader that has ended the
// silence may be another voter of that epoch. A later silence does not count, since it may be a pause.
func (g *Guard) awaitOwnLog(ctx context.Context, begun uint64, inUse error) error {
	refusal := fmt.Errorf("this node continues from a copy, and does not write to the archive: %w; "+
		"let this node join that cluster with --reset, or give it another --archive", inUse)
	for !g.Writer.Continues(ctx, begun) {
		g.problem.Store(&refusal)
		if !timing.Sleep(ctx, g.Writer.Interval) {
			return refusal
		}
	}
	return nil
}

// Before returns a check that says why the node does not write to the archive, or else calls check.
func (g *Guard) Before(check func(context.Context) (string, error)) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		if err := g.problem.Load(); err != nil && *err != nil {
			return "", *err
		}
		return check(ctx)
	}
}
