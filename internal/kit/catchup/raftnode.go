package catchup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// This file implements Log for a node of a cluster.

// stallAfter is how long a leader tries to prove that it leads. It is shorter than Timeout, so that the reason
// reaches other nodes.
const stallAfter = 7 * time.Second

// RaftNode has the parts of a node that it needs to catch up.
type RaftNode struct {
	// Self is the id of the node's server.
	Self string
	// Voter is the node's log, or nil if the node does not vote.
	Voter *raftlog.Log
	// ProveLead is Linearize of raftlog.Log.
	ProveLead func(context.Context) error
	// CheckQuorum is CheckQuorum of member.Coordinator. Only a voter needs it.
	CheckQuorum func() error
	// Newest is Newest of member.Peers.
	Newest func(context.Context) (log.Revision, error)
	// Await is Wait of raftlog.Log.
	Await func(context.Context, log.Revision) error
}

// CatchUp implements Log.
func (n RaftNode) CatchUp(ctx context.Context) error {
	if n.Voter != nil {
		if n.isOnlyVoter() {
			return nil // no other node can have committed an event
		}
		if leader, _ := n.Voter.Leader(); leader == n.Self && n.Voter.CheckHang() == nil {
			if err := n.ConfirmLead(ctx); !errors.Is(err, log.ErrNotLeader) {
				return err
			}
		}
	}
	head, err := n.Newest(ctx)
	if err != nil {
		return err
	}
	return n.Await(ctx, head)
}

func (n RaftNode) isOnlyVoter() bool {
	voters := slices.DeleteFunc(n.Voter.Members(), func(m raftlog.Member) bool { return !m.Voter })
	return len(voters) == 1 && voters[0].ID == n.Self
}

// ConfirmLead is ProveLead with a time limit. If the voters do not store the proof in time, the error is a
// raftlog.StalledError with the reason, or else log.ErrNotLeader.
func (n RaftNode) ConfirmLead(ctx context.Context) error {
	wait, cancel := context.WithTimeout(ctx, stallAfter)
	defer cancel()
	proved := make(chan error, 1)
	go func() { proved <- n.ProveLead(wait) }() // Raft does not even take the request while its disk hangs
	select {
	case err := <-proved:
		if err == nil || wait.Err() == nil {
			return err
		}
	case <-wait.Done():
	}
	if why := n.CheckQuorum(); why != nil {
		return raftlog.StalledError{Detail: ": " + why.Error()}
	}
	return log.ErrNotLeader
}
