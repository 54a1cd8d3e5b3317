package raftlog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
)

// isOnlyVoter reports whether this server is the only voter. Then it is always the leader.
func (l *Log) isOnlyVoter() (bool, error) {
	members, id := l.Members(), string(l.config.Raft.LocalID)
	votes := slices.ContainsFunc(members, func(m Member) bool { return m.ID == id && m.Voter })
	if l.config.Transport == nil && (!votes || len(members) > 1) {
		return false, fmt.Errorf("%s belongs to the members %v, but this is server %s; restore the right identity of this node, or choose another directory",
			stableFile, members, id)
	}
	return votes && !l.hasSuccessor(), nil
}

// hasSuccessor reports whether there is another voter that could be the leader.
func (l *Log) hasSuccessor() bool {
	return slices.ContainsFunc(l.Members(), func(m Member) bool { return m.Voter && m.ID != string(l.config.Raft.LocalID) })
}

// leadAlone makes this server, the only voter, the leader, and applies every entry.
func (l *Log) leadAlone(ctx context.Context) error {
	if err := l.electSelf(ctx); err != nil {
		return err
	}
	// When the barrier is applied, all earlier entries are applied too.
	if err := l.await(ctx, l.currentRaft().Barrier(0)); err != nil {
		return err
	}
	if err := l.Err(); err != nil {
		return err
	}
	if err := l.compareHeads(); err != nil {
		return err
	}
	l.heal()
	if err := l.checkpointAfterGap(l.View()); err != nil {
		return err
	}
	return l.correctAddress(ctx)
}

func (l *Log) electSelf(ctx context.Context) error {
	r := l.currentRaft()
	// A Raft follower checks for a leader at once when its heartbeat timeout gets shorter. So the election starts
	// without waiting for the timeout.
	shorter := r.ReloadableConfig()
	shorter.HeartbeatTimeout--
	if err := r.ReloadConfig(shorter); err != nil {
		return err
	}
	for {
		select {
		case leads := <-r.LeaderCh():
			if leads {
				return nil
			}
		case <-l.stopped:
			return l.Err()
		case <-ctx.Done():
			return fmt.Errorf("elect a leader: %w", ctx.Err())
		}
	}
}

// correctAddress sets the address of this server for members that will be added. A server
// that was founded without a Transport has no address yet.
func (l *Log) correctAddress(ctx context.Context) error {
	id, address := l.config.Raft.LocalID, l.transport.LocalAddr()
	here := Member{ID: string(id), Address: string(address), Voter: true}
	if l.config.Transport == nil || slices.Contains(l.Members(), here) {
		return nil
	}
	return l.changeMembers(ctx, "move", here.ID, func(r *raft.Raft) raft.IndexFuture { return r.AddVoter(id, address, 0, 0) })
}

// canCommit reports whether this server can commit appends.
func (l *Log) canCommit() bool {
	r := l.currentRaft()
	return r != nil && r.State() == raft.Leader && !l.store.hangs()
}

// unfitReason returns the reason why this server should not be the leader, or nil.
func (l *Log) unfitReason() error {
	if err := l.config.checkSpace(l.config.ReserveBytes); err != nil {
		return err
	}
	return l.CheckClock()
}

// refusalReason returns the reason why this server accepts no entries from a leader, or nil. A
// follower with a full disk waits until there is space, and the others continue without it.
func (l *Log) refusalReason() error {
	if r := l.currentRaft(); r == nil || r.State() == raft.Leader || !l.hasSuccessor() {
		return nil
	}
	return l.config.checkSpace(l.config.ReserveBytes / 2)
}

// yieldCooldown is how long a server keeps the leadership if it is elected again after giving it up. Otherwise the
// leadership would move in circles when no server is fit to lead.
const yieldCooldown = time.Minute

// yieldLeadership gives up the leadership for a reason. It returns false if no other server
// takes it.
func (l *Log) yieldLeadership(reason error) bool {
	if time.Since(l.yielded) < yieldCooldown {
		return false
	}
	l.yielded = time.Now()
	if !l.handOver() {
		return false
	}
	l.config.Logger.Warn("transferred the leadership to another server", "reason", reason)
	return true
}

// HandOver transfers the leadership to another voter, if this server is the leader and
// there is one. Call it before you stop a node. Close does it too. It takes at most the
// time of an election.
func (l *Log) HandOver() { l.handOver() }

func (l *Log) handOver() bool {
	if !l.canCommit() || !l.hasSuccessor() {
		return false
	}
	err := l.TransferLeadership(context.Background()) // it returns after an election timeout at the latest
	if err != nil {
		l.config.Logger.Warn("no other server takes the leadership", "error", err)
	}
	return err == nil
}

// superviseRaft tells waiting callers when another server is the leader, and restarts Raft when
// askRestart requests it, until the log stops.
func (l *Log) superviseRaft() {
	for {
		select {
		case <-l.elections:
		case <-l.restarts:
			if err := l.recoverPanics(l.restartRaft); err != nil {
				l.fail(fmt.Errorf("restart Raft: %w", err))
				return
			}
		case <-l.stopped:
			return
		}
		l.leadership.wake()
	}
}

// askRestart stops Raft and lets attend start it again. It is called by one of Raft's own
// goroutines, which then handles no more messages.
func (l *Log) askRestart() {
	l.shutdownRaft()
	l.restarts <- struct{}{} // nobody else sends until Raft runs again
}

func (l *Log) restartRaft() error {
	l.mu.Lock()
	ends := l.shutdown
	l.mu.Unlock()
	if err := ends.Error(); err != nil {
		return err
	}
	// Raft applies all entries after its newest snapshot again. Without a snapshot, it does not reset the state.
	l.machine.state = fsm.New(l.config.Cluster)
	if err := l.machine.endReplay(); err != nil {
		return err
	}
	return l.startRaft()
}

// Vote lets this server take part in elections; see Config.Abstain.
func (l *Log) Vote() {
	if l.store != nil { // nil on a worker
		l.store.abstains.Store(false)
	}
}
