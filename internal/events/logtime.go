//go:build linux

package events

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// This file sets the log's time back after a clock that was ahead has been corrected (ADR 94).

const (
	// interval is how often the leader compares its clock with the log's time.
	interval = time.Second
	// maxAhead is how far the log's time may be ahead. The clock catches up with that soon.
	maxAhead = time.Minute
	// The clock may be the one that is wrong, and then a set-back puts right times in doubt. So the leader waits for
	// minWait, and for one part in waitShare of the times that are ahead, but not longer than maxWait.
	minWait   = 5 * time.Second
	waitShare = 100
	maxWait   = time.Hour
)

// earliest is older than this program. A clock that shows less has not been set, as on a machine without an RTC.
var earliest = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// TimedHistory has the log's records, as a *past.Past does.
type TimedHistory interface {
	Oldest() log.Revision
	Record(context.Context, log.Revision) (log.Record, error)
}

// TimeCorrector is the part. It belongs on voters.
type TimeCorrector struct {
	Author  self.Author
	History TimedHistory
	// Trusted reports whether this node is the leader, and its clock agrees with those of most voters.
	Trusted func() bool
	Now     func() time.Time
	Logger  *slog.Logger

	aheadSince time.Time // on the monotonic clock; zero: the log's time is not ahead
	reported   string    // the last error
}

// Run works until ctx ends.
func (m *TimeCorrector) Run(ctx context.Context) {
	for timing.Tick(ctx, interval) {
		if err := m.round(ctx); err != nil && ctx.Err() == nil && err.Error() != m.reported {
			m.reported = err.Error()
			m.Logger.Warn("the log's time is ahead and could not be set back; it is tried again", "error", err)
		}
	}
}

func (m *TimeCorrector) round(ctx context.Context) error {
	view, now := m.Author.Log.View(), m.Now()
	ahead := time.Unix(0, view.TimeNS()).Sub(now)
	if ahead <= maxAhead || now.Before(earliest) || !m.Trusted() {
		m.aheadSince = time.Time{}
		return nil
	}
	if m.aheadSince.IsZero() {
		m.aheadSince = time.Now()
	}
	first, err := m.firstAhead(ctx, view, now.Add(interval).UnixNano()) // the event gets its time a moment later
	if err != nil {
		return err
	}
	if time.Since(m.aheadSince) < min(maxWait, minWait+time.Duration(view.TimeNS()-first.FirstUnixNs)/waitShare) {
		return nil
	}
	r, err := m.Author.AsAdmin(ctx, &eventpb.Event{Payload: &eventpb.Event_TimeSetBack{TimeSetBack: first}})
	if err == nil {
		m.Logger.Warn("the log's time was set back, because a clock had been ahead",
			"by", ahead.Round(time.Second), "revision", r.Revision, "wrong_since", first.First)
	}
	return err
}

// firstAhead finds the first record that is later than a time. It skips lost records.
func (m *TimeCorrector) firstAhead(ctx context.Context, view fsm.View, ns int64) (*eventpb.TimeSetBack, error) {
	found := &eventpb.TimeSetBack{First: uint64(view.Revision()), FirstUnixNs: view.TimeNS()}
	for low, high := m.History.Oldest()+1, view.Revision(); low < high; {
		middle := low + (high-low)/2
		r, err := m.History.Record(ctx, middle)
		if err != nil && !errors.Is(err, log.ErrCorrupt) {
			return nil, err
		}
		if at := view.LatestNS(middle, r.TimeNS); err == nil && at > ns {
			high, found.First, found.FirstUnixNs = middle, uint64(middle), at
		} else {
			low = middle + 1
		}
	}
	return found, nil
}
