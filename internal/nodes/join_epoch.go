//go:build linux

package nodes

import (
	"context"
	"errors"
	"log/slog"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
)

// askOrchestrator waits until the orchestrator names a cluster to join, or proves that no machine has the log.
func (s *start) askOrchestrator(ctx context.Context) error {
	key, err := NewKey()
	if err != nil {
		return err
	}
	h := &Healer{
		StateDir: s.StateDir, Key: key, Listen: s.ClusterAddress, Address: s.Request().PeerAddress,
		Registry: s.Registry, Node: s.Node, Request: s.Request, OnWait: s.OnWait, Logger: s.Logger,
		Self: func() (epoch.Self, int, bool) { return epoch.Self{MayVote: !s.Worker}, 0, true },
	}
	c := h.Run(ctx)
	if c == nil {
		return ctx.Err()
	}
	if c.Joined != nil {
		return s.enter(ctx, c)
	}
	if c.Inherited != nil {
		defer c.Inherited.Close()
		return s.inherit(ctx, c.Inherited, c.Epoch)
	}
	if !s.Known || !s.Voter || s.NoState || s.Removed {
		if err := s.giveUp(ctx, s.ID, func() error { return nil }); err != nil {
			return err
		}
	}
	s.gone = true
	s.lowest = c.Epoch
	s.Removed = false
	s.wasNode = false
	return errDecideAgain
}

// enter gives the node its place in the epoch of a change.
func (s *start) enter(ctx context.Context, c *EndpointChange) error {
	switch {
	case c.Joined == nil:
		return epoch.File{Epoch: c.Epoch, Begin: c.Begin, Survives: true}.Save(s.StateDir)
	case c.Joined.Kept:
		return s.keepPlace(c)
	}
	if err := s.giveUp(ctx, s.ID, func() error { return nil }); err != nil {
		return err
	}
	s.Logger.Info("joined the cluster", "cluster", c.Joined.Cluster, "node", c.Joined.Node, "epoch", c.Epoch)
	if c.Epoch > 0 {
		if err := (epoch.File{Epoch: c.Epoch}).Save(s.StateDir); err != nil {
			return err
		}
	}
	return c.Joined.Save(s.StateDir)
}

// keepPlace moves the node into an epoch whose log knows it. Its containers stay connected.
func (n JoinConfig) keepPlace(c *EndpointChange) error {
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

// RestoreEndpointsAfterJoin connects the containers again that the node had in a log that it has set aside. f is the epoch file
// as [Identity] has left it.
func RestoreEndpointsAfterJoin(ctx context.Context, stateDir string, f epoch.File, facts *cluster.Facts, logger *slog.Logger) error {
	if !f.SetAside {
		return nil
	}
	if err := RestoreEndpoints(ctx, facts, f.Endpoints); errors.Is(err, cluster.ErrNoAnswer) {
		return err
	} else if err != nil {
		logger.Error("some containers that only the lost events had created lose their network; restart them", "error", err)
	}
	return epoch.File{Epoch: f.Epoch}.Save(stateDir)
}
