package past

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/units"
	"github.com/varve-net/varve/log"
)

// Moment is a point in the past.
type Moment struct {
	Revision log.Revision
	// TimeNS is the effective time of Revision, 0 for revision 0.
	TimeNS int64
	// AskedNS is the requested time, in Unix time. It is not before TimeNS. If a revision
	// was requested, it is the time of that revision. Something may have expired between
	// the two times.
	AskedNS int64
}

// Resolve finds the moment that a text names:
//
//	4711                        a revision
//	2026-03-01T03:00:00Z        a time (RFC 3339): the last revision until then
//	2026-03-01, 2026-03-01T03:00, 2026-03-01 03:00:00     the same, in UTC (see WithZone)
//	2h, -2h, -1h30m, 7d         that long before now
//	now                         the newest revision
//
// The error is ErrMoment for any other text, ErrFuture for a moment in the future,
// log.ErrCompacted for one whose records are no longer kept, and ErrClock for a time that
// a wrong clock has left in doubt.
func (p *Past) Resolve(ctx context.Context, text string) (Moment, error) {
	text = strings.TrimSpace(text)
	head, _ := p.Log.Head()
	if text == "now" {
		m, err := p.moment(ctx, head)
		return m.askedAt(p.Now().UnixNano()), err
	}
	if n, err := strconv.ParseUint(text, 10, 64); err == nil {
		if log.Revision(n) > head {
			return Moment{}, fmt.Errorf("revision %d: %w; the newest is %d", n, ErrFuture, head)
		}
		m, err := p.moment(ctx, log.Revision(n))
		return m.askedAt(0), err
	}
	now := p.Now()
	at, err := Time(text, now)
	if err != nil {
		return Moment{}, err
	}
	// The CLI sends the end of a printed millisecond. In an archive, now is the time of the last record, which lies within it.
	endOfMillisecond := now.Truncate(time.Millisecond).Add(time.Millisecond - time.Nanosecond)
	if at.Equal(endOfMillisecond) {
		at = now
	}
	if at.After(now) {
		return Moment{}, fmt.Errorf("%s: %w; it is %s", text, ErrFuture, now.UTC().Format(units.EventTime))
	}
	m, err := p.until(ctx, at.UnixNano(), now.UnixNano())
	return m.askedAt(at.UnixNano()), err
}

// askedAt returns the moment with the requested time.
func (m Moment) askedAt(ns int64) Moment {
	m.AskedNS = max(ns, m.TimeNS)
	return m
}

// Time returns the time that a text names: a time of RFC 3339, a short form of it, now, or a
// duration before now, with or without a minus. The error is ErrMoment for any other text.
func Time(text string, now time.Time) (time.Time, error) {
	text = strings.TrimSpace(text)
	if text == "now" {
		return now, nil
	}
	if d, err := units.ParseDuration(text); err == nil && !strings.HasPrefix(text, "+") {
		return clampTime(now.Add(-d.Abs())), nil
	}
	for _, layout := range layouts {
		if t, err := time.ParseInLocation(layout, text, time.UTC); err == nil {
			return clampTime(t), nil
		}
	}
	return time.Time{}, noMoment(text)
}

// layouts are the accepted forms of a time: RFC 3339 and its short forms.
var layouts = []string{
	time.RFC3339Nano, "2006-01-02T15:04:05.999999999", "2006-01-02 15:04:05.999999999", "2006-01-02T15:04Z07:00",
	"2006-01-02T15:04", "2006-01-02 15:04", "2006-01-02",
}

// WithZone adds a time zone to a time that has none. It returns any other text unchanged.
func WithZone(text string, zone *time.Location) string {
	trimmed := strings.TrimSpace(text)
	for _, layout := range layouts {
		if t, err := time.ParseInLocation(layout, trimmed, zone); err == nil && !strings.HasSuffix(layout, "Z07:00") {
			return t.Format(time.RFC3339Nano)
		}
	}
	return text
}

// clampTime moves a time into the years 1900 to 2190. Records have none outside of them, and within them nanoseconds
// since 1970 and their differences fit into an int64.
func clampTime(t time.Time) time.Time {
	if earliest := time.Date(1900, 1, 1, 0, 0, 0, 0, time.UTC); t.Before(earliest) {
		return earliest
	}
	if latest := time.Date(2190, 1, 1, 0, 0, 0, 0, time.UTC); t.After(latest) {
		return latest
	}
	return t
}

func noMoment(text string) error {
	return fmt.Errorf("%q %w; write for example 4711, 2026-03-01T03:00:00Z, 2026-03-01, -2h, -7d or now", text, ErrMoment)
}

// until finds the last revision whose time is not after ns.
func (p *Past) until(ctx context.Context, ns, nowNS int64) (Moment, error) {
	first := p.Log.First()
	head, _ := p.Log.Head()
	times, err := p.times(ctx, head, nowNS)
	if err != nil {
		return Moment{}, err
	}
	// Revisions before low are not after the time, and revisions from high on are.
	low, high := first, head+1
	last := Moment{Revision: first - 1}
	for low < high {
		mid := low + (high-low)/2
		m, ok, err := p.firstReadable(ctx, mid, high)
		if err != nil {
			return Moment{}, err
		}
		if ok && times.latest(m) <= ns {
			low, last = m.Revision+1, m
		} else {
			high = mid
		}
	}
	var next Moment
	if last.Revision < head {
		// The time of a lost record is unknown, so the answer could be one of these.
		if next, err = p.moment(ctx, last.Revision+1); errors.Is(err, log.ErrCorrupt) && last.Revision >= first {
			return Moment{}, fmt.Errorf("the last revision at %s is unknown, because records are lost; name a revision: %w",
				time.Unix(0, ns).UTC().Format(units.EventTime), err)
		}
	}
	if last.Revision < first && first > 1 {
		// The state before the first record was in force from its own time on.
		if last, err = p.moment(ctx, first-1); err != nil && !errors.Is(err, log.ErrCompacted) {
			return Moment{}, err
		}
		if err != nil || times.latest(last) > ns || first <= head && next.TimeNS == 0 { // or the first record is lost
			return Moment{}, fmt.Errorf("%s is before the oldest revision kept, %d: %w",
				time.Unix(0, ns).UTC().Format(units.EventTime), min(first, head), log.ErrCompacted)
		}
	}
	return last, times.check(ns, last, next)
}

// firstReadable returns the first moment in a range of revisions whose record is not lost; false
// if there is none.
func (p *Past) firstReadable(ctx context.Context, from, before log.Revision) (Moment, bool, error) {
	for ; from < before; from++ {
		m, err := p.moment(ctx, from)
		if !errors.Is(err, log.ErrCorrupt) {
			return m, err == nil, err
		}
	}
	return Moment{}, false, nil
}

// moment returns a revision with its time. The revision before the oldest record counts as
// kept if there is a checkpoint of it.
func (p *Past) moment(ctx context.Context, revision log.Revision) (Moment, error) {
	if revision == 0 {
		return Moment{}, nil
	}
	if first := p.Log.First(); revision+1 == first {
		v, err := p.View(ctx, revision)
		return Moment{Revision: revision, TimeNS: v.TimeNS()}, err
	}
	r, err := p.Record(ctx, revision)
	return Moment{Revision: revision, TimeNS: r.TimeNS}, err
}
