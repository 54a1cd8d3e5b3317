package raftlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/log"
)

// Member is a server to which Raft replicates the log.
type Member struct {
	ID      string // cluster.Identity.ServerID
	Address string // where the others can reach it
	// Voter: the server counts for the quorum and can be the leader. Others only get the
	// log.
	Voter bool
}

// Members returns the members in the newest configuration that this server knows. A worker
// knows no members and no leader.
func (l *Log) Members() []Member {
	if l.currentRaft() == nil {
		return nil
	}
	return membersOf(l.currentRaft().GetConfiguration().Configuration())
}

func membersOf(c raft.Configuration) []Member {
	members := make([]Member, 0, len(c.Servers))
	for _, s := range c.Servers {
		members = append(members, Member{ID: string(s.ID), Address: string(s.Address), Voter: s.Suffrage == raft.Voter})
	}
	return members
}

// Leader returns the leader that this server knows. Both values are empty if there is none.
func (l *Log) Leader() (id, address string) {
	if l.currentRaft() == nil {
		return "", ""
	}
	a, i := l.currentRaft().LeaderWithID()
	return string(i), string(a)
}

// LeaderChanged returns a channel that is closed when the result of Leader may change. Call
// it before Leader, and then wait.
func (l *Log) LeaderChanged() <-chan struct{} { return l.leadership.next() }

// AddLearner starts the replication to a server that does not vote. For an existing member,
// it changes the address. Only the leader can change members. On other servers, the error
// wraps log.ErrNotLeader.
func (l *Log) AddLearner(ctx context.Context, id, address string) error {
	return l.changeMembers(ctx, "add", id, func(r *raft.Raft) raft.IndexFuture {
		return r.AddNonvoter(raft.ServerID(id), raft.ServerAddress(address), 0, 0)
	})
}

// LastContact returns when a member last accepted a message from this server as its leader;
// zero: never.
func (l *Log) LastContact(id string) time.Time {
	if l.transport == nil {
		return time.Time{}
	}
	answered, _ := l.transport.lastContact.Load(raft.ServerID(id))
	at, _ := answered.(time.Time)
	return at
}

// Promote makes a learner a voter. If the quorum needs its vote, appends are slow until it
// has the whole log.
func (l *Log) Promote(ctx context.Context, id string) error {
	for _, m := range l.Members() {
		if m.ID == id {
			return l.changeMembers(ctx, "promote", id, func(r *raft.Raft) raft.IndexFuture {
				return r.AddVoter(raft.ServerID(id), raft.ServerAddress(m.Address), 0, 0)
			})
		}
	}
	return fmt.Errorf("promote server %s: it is not a member; add it as a learner first", id)
}

// Remove ends the replication to a server. If a leader removes itself, it stops leading.
func (l *Log) Remove(ctx context.Context, id string) error {
	return l.changeMembers(ctx, "remove", id, func(r *raft.Raft) raft.IndexFuture { return r.RemoveServer(raft.ServerID(id), 0, 0) })
}

func (l *Log) changeMembers(ctx context.Context, verb, id string, ask func(*raft.Raft) raft.IndexFuture) error {
	err := log.ErrNotLeader
	if r := l.currentRaft(); r != nil {
		err = l.await(ctx, ask(r))
	}
	if err != nil {
		return fmt.Errorf("%s server %s: %w", verb, id, err)
	}
	return nil
}

// TransferLeadership transfers the leadership to the voter with the longest log. It returns
// when this server is no longer the leader.
func (l *Log) TransferLeadership(ctx context.Context) error {
	if l.currentRaft() == nil {
		return fmt.Errorf("transfer the leadership: %w", log.ErrNotLeader)
	}
	if err := l.await(ctx, l.currentRaft().LeadershipTransfer()); err != nil {
		return fmt.Errorf("transfer the leadership: %w", err)
	}
	return nil
}

// Linearize returns when this server has proved that it is the leader, with an entry that a
// quorum has stored. Then its View contains every append that was acknowledged anywhere
// before the call. On other servers, the error wraps log.ErrNotLeader: ask the leader, and
// then call Wait here with its Head.
func (l *Log) Linearize(ctx context.Context) error {
	if l.currentRaft() == nil {
		return fmt.Errorf("linearize: %w", log.ErrNotLeader)
	}
	err := l.await(ctx, l.currentRaft().Barrier(0))
	if errors.Is(err, log.ErrUncertain) { // a read changes nothing, so it can be repeated
		err = log.ErrNotLeader
	}
	if err != nil {
		return fmt.Errorf("linearize: %w", err)
	}
	return nil
}
