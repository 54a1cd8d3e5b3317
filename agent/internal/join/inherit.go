package join

import (
	"context"

	"github.com/varve-net/varve/agent/internal/handover"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/log/raftlog"
)

// inherit makes a state directory that begins an epoch with the log of a worker. The identity comes last, so after a
// crash the next start asks the workers again.
func (s *start) inherit(ctx context.Context, from *handover.Log, number uint64) error {
	if err := s.giveUp(ctx, s.ID, func() error { return nil }); err != nil {
		return err
	}
	if err := s.becomeFirst(); err != nil {
		return err
	}
	view := from.State.View()
	id := cluster.Identity{Cluster: view.Cluster(), Node: s.Node, ServerID: cluster.NewServerID()}
	begin := &epoch.Recovery{Reason: "no node that may vote had the log, and it continues that of the worker " + from.From, Lost: mayVote(view)}
	config := raftlog.Config{Dir: s.path("log"), Cluster: id.Cluster, Raft: cluster.RaftConfig(id), Logger: s.Logger}
	if err := raftlog.Seed(ctx, config, from.State, func(dir string) error { return from.WriteHistory(dir, s.Logger) }); err != nil {
		return err
	}
	if err := (epoch.File{Epoch: number, Begin: begin, Survives: true}).Save(s.StateDir); err != nil {
		return err
	}
	return cluster.WriteIdentity(s.StateDir, id)
}

// mayVote returns the server ids of the nodes that may vote. A worker could have put itself among them.
func mayVote(view fsm.View) (ids []string) {
	for n := range view.Nodes() {
		if !n.Left && !n.Worker {
			ids = append(ids, n.ServerID)
		}
	}
	return ids
}
