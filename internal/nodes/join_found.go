//go:build linux

package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/log/raftlog"
)

// createFile exists from `varve cluster create` until the agent has done that.
const createFile = "create"

// AllowCreate lets the agent of a machine that is no node yet create a cluster, whatever its setting `join` is.
func AllowCreate(ctx context.Context, n JoinConfig) error {
	s := n.Read(ctx)
	switch {
	case s.err != nil:
		return s.err
	case s.Known:
		return fmt.Errorf("this machine is node %s of cluster %s already", s.ID.Node, s.ID.Cluster)
	}
	if d := DecideBoot(&BootEvidence{BootSettings: BootSettings{Create: true}, BootDirectory: s.BootDirectory}); d.Step != Create {
		return errors.New(d.Reason)
	}
	var calls errgroup.Group
	for _, address := range Addresses(n.Join) {
		calls.Go(func() error {
			c, err := (&net.Dialer{Timeout: joinTakes}).DialContext(ctx, "tcp", address)
			if err != nil {
				return ctx.Err() // an agent that waits has no port
			}
			defer c.Close()
			return fmt.Errorf("a node runs at %s, so the cluster exists; set `token` to one that `varve token create` prints there", address)
		})
	}
	if err := calls.Wait(); err != nil {
		return err
	}
	if err := os.MkdirAll(n.StateDir, 0o750); err != nil {
		return err
	}
	return os.WriteFile(s.path(createFile), nil, 0o640)
}

// create gives the machine the identity of a cluster's first node.
func (s *start) create() error {
	if err := s.becomeFirst(); err != nil {
		return err
	}
	if s.lowest > 0 {
		begin := epoch.File{Epoch: s.lowest, Begin: &epoch.Recovery{Reason: "no machine with the log was left", Alone: true}}
		if err := begin.Save(s.StateDir); err != nil {
			return err
		}
	}
	_, err := cluster.LoadOrCreateIdentity(s.StateDir, cmp.Or(s.Cluster, node.DefaultCluster), s.Node)
	return err
}

// becomeFirst puts away what the machine has of other clusters. `varve cluster create` counts only once, and the
// node then ignores a token in its settings.
func (s *start) becomeFirst() error {
	if err := member.DropUnfinishedJoin(s.StateDir); err != nil {
		return err
	}
	if s.hasRun() || s.has("log", cluster.IdentityFile, member.CredentialsFile) {
		aside, err := moveAside(s.StateDir)
		if err != nil {
			return err
		}
		s.Logger.Warn("a log without an identity was moved to another folder", "to", aside)
	}
	if !s.has(createFile) {
		return nil
	}
	s.Token = ""
	return os.Rename(s.path(createFile), s.path(member.JoinedFile))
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
