//go:build linux

package events

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// memoryLog is the History of a Corrector.
type memoryLog struct{ *memlog.Log }

func (*memoryLog) Oldest() log.Revision { return 0 }

func (l *memoryLog) Record(_ context.Context, at log.Revision) (log.Record, error) {
	return l.Records[at-1], nil
}

func TestMender(t *testing.T) {
	right, day := earliest.AddDate(1, 0, 0), 24*time.Hour
	for name, tc := range map[string]struct {
		ahead   []time.Duration // of the records' times
		clock   time.Time
		trusted bool
		after   time.Duration // 0: never
	}{
		"a short jump":                {[]time.Duration{-day, 0, 20 * day, 20 * day}, right, true, minWait},
		"days that may have been":     {[]time.Duration{-day, 0, day, 20 * day}, right, true, maxWait},
		"a little ahead":              {[]time.Duration{0, maxAhead}, right, true, 0},
		"the voters' clocks disagree": {[]time.Duration{0, day}, right, false, 0},
		"a clock that was never set":  {[]time.Duration{0}, time.Unix(60, 0), true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := &memoryLog{memlog.New(t, "c")}
				m := &TimeCorrector{
					Author: self.Author{Identity: cluster.Identity{Cluster: "c", Node: "n1"}, Log: l}, History: l,
					Trusted: func() bool { return tc.trusted },
					Now:     func() time.Time { return time.Unix(0, l.NowNS) }, Logger: slog.New(slog.DiscardHandler),
				}
				for _, ahead := range tc.ahead {
					l.NowNS = right.Add(ahead).UnixNano()
					_, err := m.Author.AsAdmin(t.Context(), &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: "a", Json: "1"}}})
					if err != nil {
						t.Fatal(err)
					}
				}
				l.NowNS = tc.clock.UnixNano()
				run := func(length time.Duration) *eventpb.TimeSetBack {
					ctx, cancel := context.WithTimeout(t.Context(), length)
					defer cancel()
					m.Run(ctx)
					last, err := log.Unmarshal(l.Records[len(l.Records)-1].Event)
					if err != nil {
						t.Fatal(err)
					}
					return last.GetTimeSetBack()
				}
				if tc.after == 0 {
					if got := run(2 * maxWait); got != nil {
						t.Errorf("the time was set back: %v", got)
					}
					return
				}
				if got := run(tc.after); got != nil {
					t.Errorf("the time was set back before %s: %v", tc.after, got)
				}
				if got := run(3 * interval); got.GetFirst() != 3 || l.View().TimeNS() != right.UnixNano() {
					t.Errorf("the event is %v, and the log's time %d", got, l.View().TimeNS())
				}
			})
		})
	}
}
