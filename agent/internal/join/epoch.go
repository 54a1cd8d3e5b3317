package join

import (
	"context"
	"errors"
	"log/slog"

	"github.com/varve-net/varve/agent/internal/heal"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/feature/epoch"
)

// enterEpoch gives the node its place in an epoch, and returns its identity. own is zero if it has none. Without a
// change that the parts have ended with, it waits until the machine can join a cluster or begin one.
func (n Config) enterEpoch(ctx context.Context, own cluster.Identity) (cluster.Identity, error) {
	c := n.Change
	if c == nil {
		if c = n.awaitChange(ctx); c == nil {
			return own, ctx.Err()
		}
	}
	return n.enter(ctx, own, c)
}

// awaitChange waits until a machine without a log can join a cluster or begin one. It returns nil when ctx ends.
func (n Config) awaitChange(ctx context.Context) *heal.Change {
	h := &heal.Healer{
		Registry: n.Registry, Node: n.Node, Request: n.Request, OnWait: n.OnWait, Logger: n.Logger,
		Self: func() (epoch.Self, int, bool) { return epoch.Self{MayVote: !n.Worker}, 0, true },
	}
	return h.Run(ctx)
}

// enter gives the node its place in the epoch of a change.
func (n Config) enter(ctx context.Context, own cluster.Identity, c *heal.Change) (cluster.Identity, error) {
	switch {
	case c.Joined != nil && c.Joined.Kept:
		return own, n.keepPlace(c)
	case c.Joined == nil && n.Change != nil:
		return own, epoch.File{Epoch: c.Epoch, Begin: c.Begin, Survives: true}.Save(n.StateDir)
	}
	if err := n.giveUp(ctx, own, func() error { return nil }); err != nil {
		return own, err
	}
	if c.Joined == nil {
		return n.found(ctx, c.Epoch)
	}
	n.Logger.Info("joined the cluster", "cluster", c.Joined.Cluster, "node", c.Joined.Node, "epoch", c.Epoch)
	if c.Epoch > 0 {
		if err := (epoch.File{Epoch: c.Epoch}).Save(n.StateDir); err != nil {
			return own, err
		}
	}
	return c.Joined.Identity, c.Joined.Save(n.StateDir)
}

// keepPlace moves the node into an epoch whose log knows it. Its containers stay connected.
func (n Config) keepPlace(c *heal.Change) error {
	if c.Joined.Diverged {
		if err := n.setDivergedLogAside(c.Endpoints); err != nil {
			return err
		}
	}
	if err := c.Joined.Save(n.StateDir); err != nil {
		return err
	}
	return n.noteEpoch(c.Epoch)
}

// RestoreEndpoints connects the containers again that the node had in a log that it has set aside. f is the epoch file
// as [Identity] has left it.
func RestoreEndpoints(ctx context.Context, stateDir string, f epoch.File, facts *cluster.Facts, logger *slog.Logger) error {
	if !f.SetAside {
		return nil
	}
	if err := heal.RestoreEndpoints(ctx, facts, f.Endpoints); errors.Is(err, cluster.ErrNoAnswer) {
		return err
	} else if err != nil {
		logger.Error("some containers that only the lost events had created lose their network; restart them", "error", err)
	}
	return epoch.File{Epoch: f.Epoch}.Save(stateDir)
}
