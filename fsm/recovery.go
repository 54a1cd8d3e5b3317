package fsm

import (
	"fmt"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Recovery is the beginning of an epoch of the cluster. Each epoch has one log, which continues that of an earlier one.
// The zero value stands for a cluster that has never lost its voters.
type Recovery struct {
	Epoch    uint64
	Revision log.Revision // of the event that records it; earlier records belong to older epochs
}

// Recovery returns the beginning of the current epoch.
func (v View) Recovery() Recovery { return v.tables().recovery }

func (s *State) clusterRecovered(c *change, r *eventpb.ClusterRecovered) error {
	if err := policy.CheckName(r.Node); err != nil {
		return fmt.Errorf("node: %w", err)
	}
	if r.Epoch <= s.recovery.Epoch {
		return fmt.Errorf("epoch: %d, but the cluster is in epoch %d already; give a higher one", r.Epoch, s.recovery.Epoch)
	}
	if before := c.rev - 1; log.Revision(r.Revision) != before {
		return fmt.Errorf("revision: %d, but this log is at revision %d", r.Revision, before)
	}
	s.recovery = Recovery{Epoch: r.Epoch, Revision: c.rev}
	if r.Known > r.Revision {
		s.putRewind(c, r.Node, log.Revision(r.Known))
	}
	if n, ok := lookup(s.nodes, r.Node); ok && n.Worker {
		row := *n
		row.Worker, row.Revision = false, c.rev
		s.putNode(row)
	}
	return nil
}

// canon returns the bytes for digests; nil before the first recovery, as in older logs.
func (r Recovery) canon() []byte {
	if r.Epoch == 0 {
		return nil
	}
	return appendUint(appendUint([]byte("recovery"), r.Epoch), uint64(r.Revision))
}

func (r Recovery) pb() *eventpb.SnapshotRecovery {
	if r.Epoch == 0 {
		return nil
	}
	return &eventpb.SnapshotRecovery{Epoch: r.Epoch, Revision: uint64(r.Revision)}
}

func (l *loader) recovery(pb *eventpb.SnapshotRecovery) error {
	if pb == nil {
		return nil
	}
	if pb.Epoch == 0 || l.revisions(pb.Revision) != nil {
		return corruptf("recovery of revision %d: it has no epoch, or the log has no such revision", pb.Revision)
	}
	l.s.recovery = Recovery{Epoch: pb.Epoch, Revision: log.Revision(pb.Revision)}
	return nil
}
