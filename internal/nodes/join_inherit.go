//go:build linux

package nodes

import (
	"context"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log/raftlog"
)

// inherit makes a state directory that begins an epoch with the log of a worker. The identity comes last, so after a
// crash the next start asks the workers again.
func (s *start) inherit(ctx context.Context, from *HandoverLog, number uint64) error {
	if err := s.giveUp(ctx, s.ID, func() error { return nil }); err != nil {
		return err
	}
	view := from.State.View()
	begin := &epoch.Recovery{
		Reason: "no node that may vote had the log, and it continues that of the worker " + from.From,
		Lost:   mayVote(view),
	}
	id, err := s.seedLog(ctx, from.State, func(dir string) error { return from.WriteHistory(dir, s.Logger) })
	if err != nil {
		return err
	}
	if err := (epoch.File{Epoch: number, Begin: begin, Survives: true}).Save(s.StateDir); err != nil {
		return err
	}
	return cluster.WriteIdentity(s.StateDir, id)
}

// seedLog calls [raftlog.Seed] for a cluster's first node. The caller must store the identity.
func (s *start) seedLog(ctx context.Context, state *fsm.State, fill func(dir string) error) (cluster.Identity, error) {
	id := cluster.Identity{Cluster: state.View().Cluster(), Node: s.Node, ServerID: cluster.NewServerID()}
	if err := s.becomeFirst(); err != nil {
		return id, err
	}
	config := raftlog.Config{Dir: s.path("log"), Cluster: id.Cluster, Raft: cluster.RaftConfig(id), Logger: s.Logger}
	return id, raftlog.Seed(ctx, config, state, fill)
}

// mayVote returns the server ids of the nodes that may vote. A worker could have put itself among them.
func mayVote(view fsm.View) (ids []string) {
	for n := range recorded.Members(view) {
		if !n.Left && !n.Worker {
			ids = append(ids, n.ServerID)
		}
	}
	return ids
}
