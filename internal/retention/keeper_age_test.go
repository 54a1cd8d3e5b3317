package retention

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/log"
)

// aging returns a keeper for which the records before a time are too old.
func (b *bench) aging(limit *time.Time) *Keeper {
	return b.keeper(func(c *KeeperConfig) {
		c.MaxAge, c.Now = time.Second, func() time.Time { return limit.Add(time.Second) }
	})
}

func (b *bench) timeOf(revision log.Revision) time.Time {
	return time.Unix(0, b.views[revision].TimeNS())
}

// The age limit deletes exactly the old records, also from the segment that is written to, and at last all.
func TestAgeNeedsNoFullSegment(t *testing.T) {
	b := newBench(t)
	for _, at := range []log.Revision{700, events - 5, events} {
		limit := b.timeOf(at).Truncate(time.Second)
		if at == events {
			limit = b.timeOf(at).Add(1)
		}
		want := log.Revision(1)
		for want <= events && b.timeOf(want).Before(limit) {
			want++
		}
		k := b.aging(&limit)
		settle(t, k)
		if _, err := k.Forecast(t.Context()); err != nil {
			t.Error(err)
		}
		if err := b.h.Close(); err != nil {
			t.Fatal(err)
		}
		b.open(t)
		if err := b.h.Check(t.Context()); err != nil || b.h.First() != want || len(b.h.Lost()) > 0 {
			t.Fatalf("the history begins at %d, want %d; lost %v, error %v", b.h.First(), want, b.h.Lost(), err)
		}
		b.answers(t, int(want)-1, events)

		oldest := b.timeOf(want - 1)
		if m, err := b.past().Resolve(t.Context(), oldest.Format(time.RFC3339Nano)); err != nil || m.Revision != want-1 {
			t.Errorf("the time of the oldest checkpoint, %d, is %+v: %v", want-1, m, err)
		}
		if m, err := b.past().Resolve(t.Context(), oldest.Add(-1).Format(time.RFC3339Nano)); !errors.Is(err, log.ErrCompacted) {
			t.Errorf("a time before the oldest checkpoint is %+v: %v", m, err)
		}
	}
}

func TestAgeSparesWhatTheArchiveLacks(t *testing.T) {
	b := newBench(t)
	limit := b.timeOf(events).Add(time.Hour)
	k := b.aging(&limit)
	for _, archived := range []log.Revision{events - 1, events} {
		k.Archived = func() log.Revision { return archived }
		settle(t, k)
		if first := b.h.First(); first > archived+1 || (archived == events && first <= events) {
			t.Errorf("the archive has revision %d, and the history begins at %d", archived, first)
		}
	}
}

func TestAgeNeedsNoEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, began := newBench(t), time.Now()
		const age = 10 * time.Minute
		k := b.keeper(func(c *KeeperConfig) {
			c.MaxAge, c.Now = age, func() time.Time { return b.timeOf(events).Add(time.Since(began)) }
		})
		go k.Run(t.Context())
		time.Sleep(age - time.Second)
		if b.h.First() > events {
			t.Error("the newest record is deleted early")
		}
		time.Sleep(time.Minute)
		if first := b.h.First(); first != events+1 {
			t.Errorf("the history begins at %d", first)
		}
	})
}

// A damaged segment cannot be split. The keeper says so once, and continues its other work.
func TestAgeSkipsADamagedSegment(t *testing.T) {
	b := newBench(t)
	path := filepath.Join(b.dir, fmt.Sprintf("%020d.history", 1))
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)-2000] ^= 2
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	limit := b.timeOf(1).Add(time.Second + 1)
	k := b.aging(&limit)
	if _, err := k.retain(t.Context()); !errors.Is(err, log.ErrCorrupt) {
		t.Fatalf("the split: %v", err)
	}
	if did, err := k.retain(t.Context()); did || err != nil {
		t.Errorf("again: %v, %v", did, err)
	}
}

// A voter that was away may lack the end of a segment for good.
func TestAgePassesAGap(t *testing.T) {
	b := newBench(t)
	segments, err := b.h.Segments()
	if err != nil {
		t.Fatal(err)
	}
	end := segments[0].Last
	path := filepath.Join(b.dir, fmt.Sprintf("%020d.history", 1))
	if err := errors.Join(b.h.WriteCheckpoint(end, b.views[end].WriteSnapshot), os.Truncate(path, segments[0].Bytes/2)); err != nil {
		t.Fatal(err)
	}
	limit := b.timeOf(events).Add(time.Hour)
	if _, err := b.aging(&limit).retain(t.Context()); err != nil || b.h.First() != events+1 {
		t.Errorf("the history begins at revision %d, want %d: %v", b.h.First(), events+1, err)
	}
}
