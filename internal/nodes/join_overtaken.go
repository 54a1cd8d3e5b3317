//go:build linux

package nodes

import (
	"context"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
)

// LeaveOldEpoch is for a stopped worker whose log differs from that of its voters. If they have begun a newer epoch,
// it sets the log aside and returns true. The worker then takes the log of that epoch, and keeps its containers. It
// uses only StateDir and Logger.
func (n JoinConfig) LeaveOldEpoch(ctx context.Context) (left bool, err error) {
	s, err := member.OpenSurvivor(n.StateDir)
	if err != nil || s.Voted {
		return false, err
	}
	var view fsm.View
	if err := n.readLog(ctx, func(_ *past.Past, last fsm.View) error { view = last; return nil }); err != nil || view.Revision() == 0 {
		return false, err
	}
	newest := view.Recovery().Epoch
	for _, a := range ask(ctx, n.StateDir, withMembers(s.Voters, view, askAtMost), view) {
		// A worker is not believed, or one worker could make the others give up their logs.
		if node, known := view.NodeByServer(a.status.GetServerId()); a.voters != nil && (!known || !node.Worker) {
			newest = max(newest, a.status.Epoch)
		}
	}
	if newest == view.Recovery().Epoch {
		return false, nil
	}
	if err := n.setDivergedLogAside(SaveEndpoints(view, s.Node)); err != nil {
		return false, err
	}
	return true, n.noteEpoch(newest)
}

// setDivergedLogAside moves away a log with events that a new epoch lacks. endpoints are the node's own in that log.
func (n JoinConfig) setDivergedLogAside(endpoints [][]byte) error {
	err := epoch.Update(n.StateDir, func(f *epoch.File) {
		f.SetAside = true
		f.Endpoints = append(f.Endpoints, endpoints...) // the node may have ended before it restored those of an earlier log
	})
	if err != nil {
		return err
	}
	aside, err := setAside(n.StateDir, "log")
	if err == nil {
		n.Logger.Warn("this node's log has events that the new epoch lacks, and was moved to another folder", "to", aside)
	}
	return err
}

// noteEpoch stores that the node has entered an epoch.
func (n JoinConfig) noteEpoch(entered uint64) error {
	return epoch.Update(n.StateDir, func(f *epoch.File) {
		n.Logger.Info("this node has entered a new epoch of its cluster", "epoch", entered)
		f.Epoch = entered
	})
}
