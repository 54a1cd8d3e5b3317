package raftlog

import (
	"context"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// snapshotPauseFactor is the pause after a snapshot while many events arrive, in multiples of
	// the time that the snapshot took.
	snapshotPauseFactor = 4
	// snapshotRetry is the pause after an error, for example a full disk.
	snapshotRetry = 10 * time.Second
	// trailingBytes limits the size of the entries that Raft keeps from before a snapshot.
	// If there are other servers, sharedTrailingBytes applies. That is more than what
	// arrives while one of them installs a snapshot.
	trailingBytes       = 8 << 20
	sharedTrailingBytes = 64 << 20
)

// snapshotTrigger counts what a start would replay: the events and bytes applied after the last
// snapshot. Raft itself counts only entries, but one entry can contain thousands of events.
type snapshotTrigger struct {
	events, bytes uint64
	due           chan struct{} // capacity 1: it is time for a snapshot
}

// add counts one applied entry.
func (u *snapshotTrigger) add(c *Config, events, bytes int) {
	u.events, u.bytes = u.events+uint64(events), u.bytes+uint64(bytes)
	if u.events >= c.SnapshotThreshold || u.bytes >= c.SnapshotBytes {
		timing.Wake(u.due)
	}
}

// reset is called when a snapshot takes the state.
func (u *snapshotTrigger) reset() {
	u.events, u.bytes = 0, 0
	select {
	case <-u.due:
	default:
	}
}

// makeSnapshots writes a snapshot each time that it is due, until the log stops.
func (l *Log) makeSnapshots() {
	for {
		select {
		case <-l.machine.unsaved.due:
		case <-l.stopped:
			return
		}
		began := time.Now()
		err := l.Snapshot(context.Background())
		rest := snapshotPauseFactor * time.Since(began)
		for err != nil && l.Err() == nil {
			l.config.Logger.Warn("cannot write a snapshot, so a restart takes longer; will try again", "error", err)
			if !l.sleep(snapshotRetry) {
				return
			}
			err = l.Snapshot(context.Background())
		}
		if !l.sleep(rest) {
			return
		}
	}
}

// sleep returns false if the log has stopped.
func (l *Log) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-l.stopped:
		return false
	}
}

// limitTrailing tells Raft how many entries to keep from before the next snapshot: at most
// TrailingLogs, and not more than allowed by trailingBytes.
func (l *Log) limitTrailing() error {
	r, most := l.currentRaft(), int64(trailingBytes)
	if len(l.Members()) > 1 {
		most = sharedTrailingBytes
	}
	rc := r.ReloadableConfig()
	rc.TrailingLogs = min(l.config.TrailingLogs, l.files.entries.CountNewest(most))
	return r.ReloadConfig(rc)
}
