package subscription

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// quietLog has some records, and gets no more.
type quietLog []log.Record

func newQuietLog(t *testing.T, records int) quietLog {
	t.Helper()
	h, err := genhistory.EveryKind(1, 0)
	if err != nil {
		t.Fatal(err)
	}
	return h.Records[:records]
}

func (l quietLog) Head() (log.Revision, log.Hash) { return l[len(l)-1].Revision, l[len(l)-1].Chain }

func (l quietLog) Subscribe(ctx context.Context, after log.Revision, fn func(log.Record) error) error {
	for _, r := range l[after:] {
		if err := errors.Join(ctx.Err(), fn(r)); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return ctx.Err()
}

// reader notes what it gets, and when.
type reader struct {
	log   quietLog
	began time.Time
	got   []string
}

func (r *reader) Send(m *varvev1.Record) error {
	if m.Revision > 0 && !bytes.Equal(m.Chain, r.log[m.Revision-1].Chain[:]) {
		return fmt.Errorf("revision %d has a wrong chain value", m.Revision)
	}
	text := fmt.Sprint("record ", m.Revision)
	if m.Mark != nil {
		text = fmt.Sprintf("mark %d of %d in epoch %d", m.Revision, m.Mark.Head, m.Mark.Epoch)
	}
	r.got = append(r.got, text)
	return nil
}

func (r *reader) Flush() error {
	r.got = append(r.got, fmt.Sprint("flush at ", time.Since(r.began)))
	return nil
}

func TestWhatASubscriberGets(t *testing.T) {
	l := newQuietLog(t, 3)
	epoch := func() uint64 { return 7 }
	for name, tt := range map[string]struct {
		Subscription
		want []string
	}{
		"no marks unless asked for": {
			Subscription{After: 1, Chain: &l[0].Chain},
			[]string{"record 2", "record 3", "flush at 0s"},
		},
		"marks pass what the filter leaves out": {
			Subscription{After: 1, Chain: &l[0].Chain, Epoch: epoch, Filter: Filter{prefixes: []string{"note"}}},
			[]string{"mark 1 of 3 in epoch 7", "flush at 0s", "mark 3 of 3 in epoch 7", "flush at 2s", "mark 3 of 3 in epoch 7", "flush at 4s"},
		},
		"no mark with an unknown chain value": {
			Subscription{After: 2, Epoch: epoch},
			[]string{"record 3", "flush at 0s", "mark 3 of 3 in epoch 7", "flush at 2s", "mark 3 of 3 in epoch 7", "flush at 4s"},
		},
		"records come before the lost leader": {
			Subscription{After: 2, Lost: func() error { return ErrNoLeader }},
			[]string{"record 3", "flush at 0s"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				r, want := &reader{log: l, began: time.Now()}, context.DeadlineExceeded
				tt.Log = l
				if tt.Lost != nil {
					want = ErrNoLeader
				}
				if err := tt.Run(ctx, r); !errors.Is(err, want) {
					t.Errorf("ended with %v, want %v", err, want)
				}
				if diff := cmp.Diff(tt.want, r.got); diff != "" {
					t.Error(diff)
				}
			})
		})
	}
}

func TestOnlyALastingLossOfTheLeaderCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var leaderless, growing atomic.Bool
		var head log.Revision
		w := &LeaderWatch{
			Patience: 15 * time.Second,
			Check: func() error {
				if leaderless.Load() {
					return errors.New("no leader")
				}
				return nil
			},
			Head: func() (log.Revision, log.Hash) {
				if growing.Load() {
					head++
				}
				return head, log.Hash{}
			},
		}
		go w.Run(t.Context())
		timing.Sleep(t.Context(), checkEvery/2)
		for i, step := range []struct {
			leaderless, growing bool
			seconds             int
			want                error
		}{
			{true, false, 14, nil}, // two elections
			{false, false, 1, nil},
			{true, false, 14, nil},
			{true, false, 2, ErrNoLeader},
			{false, false, 1, nil},
			{true, true, 60, nil}, // the records come from another node
			{true, false, 16, ErrNoLeader},
		} {
			leaderless.Store(step.leaderless)
			growing.Store(step.growing)
			timing.Sleep(t.Context(), time.Duration(step.seconds)*time.Second)
			if err := w.Err(); !errors.Is(err, step.want) {
				t.Errorf("step %d: %v, want %v", i, err, step.want)
			}
		}
	})
}

// gapLog has a head, but gives no record.
type gapLog struct{ quietLog }

func (gapLog) Subscribe(ctx context.Context, _ log.Revision, _ func(log.Record) error) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestASubscriberDoesNotWaitForEverAtAGap(t *testing.T) {
	l := newQuietLog(t, 3)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		s := Subscription{Log: gapLog{l}, After: 1, Lacks: func(_ context.Context, next log.Revision) error {
			return fmt.Errorf("lacks %d", next)
		}}
		if got := fmt.Sprint(s.Run(ctx, &reader{log: l})); got != "lacks 2" {
			t.Error(got)
		}
	})
}
