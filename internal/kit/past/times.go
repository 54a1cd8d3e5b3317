package past

import (
	"context"
	"fmt"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/units"
	"github.com/varve-net/varve/log"
)

// maxAhead is how far a record may be ahead of this machine's clock before its time counts as wrong.
const maxAhead = time.Minute

// times knows which records have the time of a wrong clock (ADR 94).
type times struct {
	head  fsm.View
	nowNS int64
}

// times reads the newest state. A filtered or damaged history may have none. Then only records that are ahead of the
// present count as wrong.
func (p *Past) times(ctx context.Context, head log.Revision, nowNS int64) (times, error) {
	if running, ok := p.Log.(viewer); ok {
		return times{running.View(), nowNS}, nil
	}
	view, _ := p.View(ctx, head) // without a state, no clock is known to have been wrong
	return times{view, nowNS}, ctx.Err()
}

// viewer is a Log that has its newest state.
type viewer interface{ View() fsm.View }

// latest returns the latest time at which a record can have been appended. It never falls as revisions rise.
func (t times) latest(m Moment) int64 {
	ns := t.head.LatestNS(m.Revision, m.TimeNS)
	if t.head.TimeNS() > t.nowNS+int64(maxAhead) { // the leader has not set the time back yet
		return min(ns, t.nowNS)
	}
	return ns
}

// check returns an error unless last was certainly in force at a time. next follows it, and is zero if nothing does.
func (t times) check(ns int64, last, next Moment) error {
	unknown := func(why string, args ...any) error {
		return fmt.Errorf("the last revision at %s is unknown, because %w: %s; name a revision, `varve log read` lists them",
			time.Unix(0, ns).UTC().Format(units.EventTime), ErrClock, fmt.Sprintf(why, args...))
	}
	if t.latest(next) < next.TimeNS {
		return unknown("revision %d has a time that was in the future", next.Revision)
	}
	for _, b := range t.head.SetBacks() {
		// Once the clock has passed these times again, nobody knows whether it was wrong before or after the set-back.
		repeated := b.FirstNS <= ns && ns <= b.LastNS
		if repeated && b.LastNS < t.nowNS && last.Revision >= b.Revision {
			return unknown("the log has this time twice, before revision %d and at revision %d", b.Revision, last.Revision)
		}
	}
	return nil
}
