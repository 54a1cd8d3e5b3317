package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Config holds the settings of a Log. For an optional field, the zero value means the
// default.
type Config struct {
	// Dir contains all files: raft.db, wal/, snapshots/, history/ and LOCK. It is created
	// if it does not exist.
	Dir string
	// Cluster is the name of the cluster. Digests and snapshots of the state contain it.
	Cluster string
	// Raft contains the id of this server (LocalID) and the timeouts. cluster.RaftConfig
	// returns it. The fields below replace its logger and its settings for snapshots.
	Raft *raft.Config
	// Transport connects this server to the others. The caller must close it, after Close.
	// Nil: there are no others, and the cluster has one node.
	Transport raft.Transport
	// Join: with an empty directory, do not found a cluster, but wait until a leader adds
	// this server (AddLearner).
	Join bool
	// Latest gives access to the log's state as soon as the log is open. Optional.
	Latest *Latest
	// Admit checks each event before this server commits it as the leader. It can reject
	// the event, or remove parts that some nodes cannot read. nil: all are accepted.
	Admit func(*eventpb.Event) error
	// ClockAhead returns how far this node's clock is ahead of those of most voters; negative
	// if it is behind. If they differ by more than ClockTolerance, the leader transfers the
	// leadership. It is called for each entry. Optional.
	ClockAhead func() time.Duration
	// Abstain keeps this server out of elections until Vote is called, unless it is the only voter. It still gets
	// entries from a leader. A server whose directory may be an old copy must abstain: with its vote, a leader
	// could be elected that lacks committed entries.
	Abstain bool
	// Forward sends appends to the leader if this node cannot commit them itself. Without
	// it, they fail with log.ErrNotLeader.
	Forward Forward
	// Newest returns the last revision of a leader that has just proved its leadership. With it and Forward, an append
	// survives that this server loses the leadership. Without it, the append fails with log.ErrUncertain.
	Newest func(context.Context) (log.Revision, error)
	// Sources yields the other voters, from which the log fetches the records that its history lacks. Each is used
	// only until the next is yielded. Without it, a follower asks its own source, and a voter needs calls of Backfill.
	Sources iter.Seq[Source]
	// KeepHistory says that the node has no retention. Otherwise a voter that has missed records which all others have
	// deleted also deletes its earlier ones.
	KeepHistory bool
	// Logger gets the messages of this package and of Raft; optional.
	Logger *slog.Logger

	// SnapshotThreshold and SnapshotBytes are how many events and how many bytes of entries
	// cause the next snapshot. They limit what a start must replay. The defaults are 32768
	// and 32 MiB.
	SnapshotThreshold uint64
	SnapshotBytes     uint64
	// TrailingLogs is how many entries before a snapshot are kept at most, for servers that
	// were away for a short time. The default is 1024, or 65536 with a Transport.
	// NoTrailingLogs keeps none.
	TrailingLogs   uint64
	NoTrailingLogs bool

	// Linger is how long a proposal waits for more requests. It waits only if the previous
	// entry had several, or if several are waiting. The default is 100 us. Negative: never.
	Linger time.Duration
	// MaxBatchEvents and MaxBatchBytes limit one Raft entry, and so also one Append. The
	// defaults are 4096 events and log.MaxBatchBytes.
	MaxBatchEvents int
	MaxBatchBytes  int

	// SegmentBytes is the size at which a segment of history is sealed and the next one
	// begins. The default is 64 MiB.
	SegmentBytes int64

	// ReserveBytes is how much disk space stays free. If there is less, appends fail with
	// log.ErrNoSpace, so that Raft itself can always write. The default is 64 MiB.
	ReserveBytes uint64
	// FreeBytes returns the free space of the directory's file system. The default uses
	// statfs.
	FreeBytes func() (uint64, error)
	// Observe, if set, is called for every entry, one after the other, just before its
	// requests get their answers. Entries wait for it.
	Observe func(Commit)
	// Clock returns nanoseconds since the Unix epoch. It is the only clock for the log's
	// time. The default is the system's clock.
	Clock func() int64
}

// Commit is the result of one Raft entry.
type Commit struct {
	Events int
	// Took is the time from the proposal until the entry was durable and applied.
	Took time.Duration
	// Results are those of its events, in order; nil after an error. Do not change them.
	Results []log.Result
	Err     error
}

const (
	defaultSnapshotThreshold = 32768
	defaultSnapshotBytes     = 32 << 20
	defaultTrailingLogs      = 1024
	sharedTrailingLogs       = 1 << 16
	defaultLinger            = 100 * time.Microsecond
	defaultMaxBatchEvents    = 4096
)

// withDefaults checks a Config and fills in the defaults.
func (c Config) withDefaults() (Config, error) {
	switch {
	case c.Dir == "":
		return c, errors.New("Dir: empty; give a directory")
	case c.Cluster == "":
		return c, errors.New("Cluster: empty; give the name of the cluster")
	case c.Raft == nil:
		return c, errors.New("Raft: nil; use cluster.RaftConfig")
	case c.Join && c.Transport == nil:
		return c, errors.New("Join: needs a Transport, so that a leader can reach this server")
	case c.Newest != nil && c.Forward == nil:
		return c, errors.New("Newest: needs Forward")
	case c.MaxBatchEvents < 0:
		return c, fmt.Errorf("MaxBatchEvents: %d; must not be negative", c.MaxBatchEvents)
	case c.MaxBatchBytes < 0 || c.MaxBatchBytes > log.MaxBatchBytes:
		return c, fmt.Errorf("MaxBatchBytes: %d; must be from 1 to %d", c.MaxBatchBytes, log.MaxBatchBytes)
	}
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, defaultSnapshotThreshold)
	c.SnapshotBytes = cmp.Or(c.SnapshotBytes, defaultSnapshotBytes)
	if c.Transport != nil {
		c.TrailingLogs = cmp.Or(c.TrailingLogs, sharedTrailingLogs)
	}
	c.TrailingLogs = cmp.Or(c.TrailingLogs, defaultTrailingLogs)
	c.Linger = cmp.Or(c.Linger, defaultLinger)
	c.MaxBatchEvents = cmp.Or(c.MaxBatchEvents, defaultMaxBatchEvents)
	c.MaxBatchBytes = cmp.Or(c.MaxBatchBytes, log.MaxBatchBytes)
	c.ReserveBytes = cmp.Or(c.ReserveBytes, durable.ReserveBytes)
	if c.NoTrailingLogs {
		c.TrailingLogs = 0
	}
	c.Latest = cmp.Or(c.Latest, new(Latest))
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Clock == nil {
		c.Clock = func() int64 { return time.Now().UnixNano() }
	}
	if c.ClockAhead == nil {
		c.ClockAhead = func() time.Duration { return 0 }
	}
	if c.FreeBytes == nil {
		dir := c.Dir
		c.FreeBytes = func() (uint64, error) { return freeBytes(dir) }
	}
	rc := *c.Raft
	rc.Logger = newLogger(c.Logger)
	rc.SnapshotThreshold = math.MaxUint64 // makeSnapshots decides instead
	rc.TrailingLogs = c.TrailingLogs
	rc.LeaderLeaseTimeout = min(rc.LeaderLeaseTimeout, rc.HeartbeatTimeout-1) // see electSelf
	c.Raft = &rc
	if err := raft.ValidateConfig(c.Raft); err != nil {
		return c, fmt.Errorf("Raft: %w", err)
	}
	return c, nil
}
