package cluster

import (
	"time"

	"github.com/hashicorp/raft"
)

// The intervals of Raft. A lone server elects itself at once and waits for none of them.
const (
	// heartbeat is the shortest time without a message after which a follower considers its leader dead. It is some
	// hundred times as long as a message takes, because a busy machine answers late. An election needs a quorum of
	// nodes that have reached this timeout. With two followers this takes 0.9 s (median), and 1.3 s in 99 of 100 cases.
	heartbeat = 450 * time.Millisecond
	// lease is how long a leader stays the leader without an answer from a quorum.
	lease = 400 * time.Millisecond
	// commit is how long an idle leader waits before it repeats which entries are committed, in case a
	// follower has missed it.
	commit = 50 * time.Millisecond
)

// RaftConfig is the Raft configuration of a voter. Logger and the settings of snapshots
// are left to log/raftlog.
func RaftConfig(id Identity) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(id.ServerID)
	c.HeartbeatTimeout = heartbeat
	c.ElectionTimeout = heartbeat
	c.LeaderLeaseTimeout = lease
	c.CommitTimeout = commit
	// How many entries are applied in one batch after a restart. Later, one entry is in progress at a time.
	c.MaxAppendEntries = 64
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	return c
}
