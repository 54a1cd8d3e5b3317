package retention

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// bench is a log without Raft: a history, with every View.
type bench struct {
	dir   string
	h     *history.History
	views []fsm.View
	space error
}

func (b *bench) View() fsm.View                 { return b.views[len(b.views)-1] }
func (b *bench) History() *history.History      { return b.h }
func (b *bench) Changed() <-chan struct{}       { return nil }
func (b *bench) Snapshot(context.Context) error { return nil }
func (b *bench) CheckSpace() error              { return b.space }
func (b *bench) Sparing(w io.Writer) io.Writer  { return w }

// events is the number of events of the test's small cluster.
const events = 2400

func newBench(t *testing.T) *bench {
	t.Helper()
	b := &bench{dir: t.TempDir()}
	b.open(t)
	m := genhistory.Mix{Seed: 5, Cluster: "bench", Events: events, Nodes: 3, Namespaces: 4, Endpoints: 60, Apps: 5, Policies: 20}
	l := memlog.New(t, m.Cluster).Fill(m.All())
	b.views = l.Views
	for batch := range slices.Chunk(l.Records, 20) {
		if err := b.h.Append(batch); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

// On an idle node, the whole history is read once a day. Then a lost record is known, and a
// checkpoint after it keeps later states available.
func TestCheckHistory(t *testing.T) {
	b := newBench(t)
	now := time.Unix(0, b.View().TimeNS())
	k := b.keeper(func(c *KeeperConfig) { c.Events, c.Now = math.MaxUint64, func() time.Time { return now } })
	idle := func() {
		t.Helper()
		for {
			if did, err := k.round(t.Context(), true); err != nil {
				t.Fatal(err)
			} else if !did {
				return
			}
		}
	}
	idle()
	if lost := b.h.Lost(); len(lost) != 0 {
		t.Fatalf("lost %v, and nothing was damaged", lost)
	}
	segments, err := b.h.Segments()
	if err != nil || len(segments) < 3 {
		t.Fatal(segments, err)
	}
	path := filepath.Join(b.dir, fmt.Sprintf("%020d.history", segments[1].First))
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)/2] ^= 2
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	idle()
	if lost := b.h.Lost(); len(lost) != 0 {
		t.Fatalf("lost %v within the day", lost)
	}
	now = now.Add(checkEvery)
	idle()
	lost := b.h.Lost()
	if len(lost) != 1 || lost[0].First < segments[1].First || lost[0].Last > segments[1].Last || !errors.Is(lost[0].Err, log.ErrCorrupt) {
		t.Fatalf("lost %v, of segment %+v", lost, segments[1])
	}
	head := b.View().Revision()
	if at := b.h.Checkpoints(); len(at) != 1 || at[0] != head {
		t.Errorf("checkpoints %v, want one at %d", at, head)
	}
	if v, err := b.past().View(t.Context(), head); err != nil || v.Digest() != b.View().Digest() {
		t.Errorf("the newest state over the loss: %v", err)
	}
	if _, err := b.past().View(t.Context(), lost[0].First); !errors.Is(err, log.ErrCorrupt) {
		t.Errorf("the state at a lost revision: %v", err)
	}
}

func (b *bench) open(t *testing.T) {
	t.Helper()
	var err error
	if b.h, err = history.Open(b.dir, 64<<10, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	h := b.h
	t.Cleanup(func() { h.Close() })
}

func (b *bench) past() *past.Past {
	return past.New(past.Config{Log: past.HistoryLog{History: b.h}, Cluster: "bench", Checkpoints: b.h})
}

func (b *bench) keeper(change func(*KeeperConfig)) *Keeper {
	c := KeeperConfig{Log: b, Past: b.past(), Events: 300, Bytes: math.MaxInt64, Logger: slog.New(slog.DiscardHandler)}
	change(&c)
	return NewKeeper(c)
}

// settle lets a keeper do all pending work.
func settle(t *testing.T, k *Keeper) {
	t.Helper()
	for range 1000 {
		did, err := k.round(t.Context(), true)
		if err != nil {
			t.Fatal(err)
		}
		if !did {
			return
		}
	}
	t.Fatal("the keeper does not finish")
}

func (b *bench) answers(t *testing.T, from, to int) {
	t.Helper()
	p := b.past()
	for at := from; at <= to; at += 61 {
		v, err := p.View(t.Context(), log.Revision(at))
		if err != nil || v.Digest() != b.views[at].Digest() {
			t.Fatalf("revision %d: %v", at, err)
		}
	}
	v, err := p.Verify(t.Context(), b.h, log.Revision(to))
	if err != nil || v.Digest != b.views[to].Digest() || int(v.From) > from {
		t.Errorf("verify: %+v, %v", v, err)
	}
}

// A keeper catches up on a history that had none: it writes checkpoints at regular
// distances and packs every sealed segment. The answers stay the same.
func TestSettle(t *testing.T) {
	b := newBench(t)
	settle(t, b.keeper(func(*KeeperConfig) {}))
	at := log.Revision(0)
	for _, next := range append(b.h.Checkpoints(), events) {
		if next-at > 450 {
			t.Errorf("no checkpoint from %d to %d", at, next)
		}
		at = next
	}
	segments, err := b.h.Segments()
	if err != nil || len(segments) < 5 {
		t.Fatalf("%+v, %v: the test wants segments", segments, err)
	}
	for _, s := range segments {
		if s.Packed != s.Sealed {
			t.Errorf("%+v", s)
		}
	}
	b.answers(t, 0, events)
}

// A keeper also maintains a history whose older records are still missing.
func TestHistoryWithoutItsBeginning(t *testing.T) {
	b := newBench(t)
	whole := b.h
	b.dir = t.TempDir()
	b.open(t)
	if err := b.h.Begin(1000, b.views[1000].Chain()); err != nil {
		t.Fatal(err)
	}
	if err := whole.Read(t.Context(), 1001, events, func(r log.Record) error { return b.h.Append([]log.Record{r}) }); err != nil {
		t.Fatal(err)
	}
	if err := b.h.WriteCheckpoint(1800, b.views[1800].WriteSnapshot); err != nil {
		t.Fatal(err)
	}
	settle(t, b.keeper(func(c *KeeperConfig) { c.Events = 200 }))
	b.answers(t, 1800, events)
}

func TestCheckpointsByBytes(t *testing.T) {
	b := newBench(t)
	k := b.keeper(func(c *KeeperConfig) { c.Events, c.Bytes = 1e9, 100<<10 })
	if did, err := k.checkpoint(t.Context()); !did || err != nil || len(b.h.Checkpoints()) != 1 {
		t.Errorf("%v, %v, %v", did, err, b.h.Checkpoints())
	}
	if did, err := k.checkpoint(t.Context()); did || err != nil {
		t.Errorf("again: %v, %v", did, err)
	}
}

// After a restart with a lower size limit, the newest segment may be too large to continue.
// Then the history begins an empty one.
func TestEmptySegment(t *testing.T) {
	b := newBench(t)
	if err := b.h.Close(); err != nil {
		t.Fatal(err)
	}
	var err error
	if b.h, err = history.Open(b.dir, 1<<10, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	defer b.h.Close()
	segments, err := b.h.Segments()
	if err != nil || segments[len(segments)-1].First != events+1 {
		t.Fatalf("no empty segment in %+v: %v", segments, err)
	}
	k := b.keeper(func(c *KeeperConfig) { c.Events = 1e9 })
	if did, err := k.checkpoint(t.Context()); did || err != nil {
		t.Errorf("%v, %v", did, err)
	}
}

// Events that change many rows lead to an earlier checkpoint.
func TestCheckpointsByRows(t *testing.T) {
	b := newBench(t)
	rows := b.View().Cost()
	if rows < events {
		t.Fatalf("%d events changed %d rows", events, rows)
	}
	k := b.keeper(func(c *KeeperConfig) { c.Events, c.Rows = 1e9, rows+1 })
	if did, err := k.checkpoint(t.Context()); did || err != nil {
		t.Errorf("before its time: %v, %v", did, err)
	}
	k.Rows = rows
	if did, err := k.checkpoint(t.Context()); !did || err != nil || len(b.h.Checkpoints()) != 1 {
		t.Errorf("%v, %v, %v", did, err, b.h.Checkpoints())
	}
	if did, err := k.checkpoint(t.Context()); did || err != nil {
		t.Errorf("again: %v, %v", did, err)
	}
}

// Retention by size and by age keeps the records within its limits, and all of them can be
// replayed.
func TestRetention(t *testing.T) {
	for name, change := range map[string]func(*bench, *KeeperConfig){
		"size": func(_ *bench, c *KeeperConfig) { c.MaxBytes = 70 << 10 },
		"age": func(b *bench, c *KeeperConfig) {
			c.MaxAge = time.Minute
			c.Now = func() time.Time { return time.Unix(0, b.views[1500].TimeNS()).Add(time.Minute) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			k := b.keeper(func(c *KeeperConfig) { change(b, c) })
			settle(t, k)
			first := int(b.h.First())
			if first == 1 || first > 1501 && name == "age" {
				t.Fatalf("first %d", first)
			}
			segments, err := b.h.Segments()
			if err != nil {
				t.Fatal(err)
			}
			var bytes int64
			for _, s := range segments {
				bytes += s.Bytes
			}
			if name == "size" && bytes > 70<<10 {
				t.Errorf("%d bytes are kept", bytes)
			}
			b.answers(t, first-1, events)
			if _, err := b.past().View(t.Context(), log.Revision(first-2)); !errors.Is(err, log.ErrCompacted) {
				t.Errorf("before what is kept: %v", err)
			}
			if err := b.h.Close(); err != nil {
				t.Fatal(err)
			}
			b.open(t)
			b.answers(t, first-1, events)
		})
	}
}

// An operator is told before records are deleted. A new history causes no such warning.
func TestOutlook(t *testing.T) {
	b := newBench(t)
	now := func() time.Time { return time.Unix(0, b.View().TimeNS()) }
	for _, tt := range []struct {
		name   string
		change func(*KeeperConfig)
		soon   bool
	}{
		{"no limit", func(*KeeperConfig) {}, false},
		{"far from its limit", func(c *KeeperConfig) { c.MaxBytes = 1 << 30 }, false},
		{"nearly full", func(c *KeeperConfig) { c.MaxBytes = 1 << 20 }, true},
		{"young", func(c *KeeperConfig) { c.MaxAge = 365 * 24 * time.Hour }, false},
		{"nearly old enough", func(c *KeeperConfig) { c.MaxAge = 24 * time.Hour }, true},
	} {
		o, err := b.keeper(func(c *KeeperConfig) { c.Now = now; tt.change(c) }).Forecast(t.Context())
		if err != nil || o.Soon() != tt.soon || strings.Contains(o.String(), "will be deleted") != tt.soon || o.Bytes == 0 {
			t.Errorf("%s: %+v, %q, %v", tt.name, o, o, err)
		}
	}
}

// Without disk space, the keeper writes nothing, and nothing is lost. When there is space
// again, it catches up.
func TestNoSpace(t *testing.T) {
	b := newBench(t)
	b.space = fmt.Errorf("the disk: %w", log.ErrNoSpace)
	k := b.keeper(func(c *KeeperConfig) { c.MaxBytes = 70 << 10 })
	for range 3 {
		if _, err := k.round(t.Context(), true); !errors.Is(err, log.ErrNoSpace) {
			t.Fatalf("%v", err)
		}
	}
	if b.h.First() != 1 || len(b.h.Checkpoints()) != 0 {
		t.Errorf("first %d, checkpoints %v", b.h.First(), b.h.Checkpoints())
	}
	b.answers(t, 0, events)
	b.space = nil
	settle(t, k)
	b.answers(t, int(b.h.First())-1, events)
}

// Run does the pending work, and ends as soon as its context does, in each of its pauses.
func TestRunEnds(t *testing.T) {
	for name, after := range map[string]time.Duration{"between two tasks": idleInterval / 2, "while idle": time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				var ended atomic.Bool
				k := b.keeper(func(*KeeperConfig) {})
				go func() { k.Run(ctx); ended.Store(true) }()
				time.Sleep(after)
				synctest.Wait()
				if ended.Load() {
					t.Fatal("Run has ended before its context")
				}
				if at := b.h.Checkpoints(); !slices.Contains(at, b.View().Revision()) {
					t.Errorf("checkpoints %v, want one at %d", at, b.View().Revision())
				}
				stop()
				synctest.Wait()
				if !ended.Load() {
					t.Error("Run still waits after its context has ended")
				}
			})
		})
	}
}

// The newest record is older than the limit by this machine's clock, which may be wrong.
func TestRetentionWaitsAfterAJump(t *testing.T) {
	b := newBench(t)
	settle(t, b.keeper(func(c *KeeperConfig) { c.MaxAge = time.Hour }))
	if first := b.h.First(); first != 1 {
		t.Errorf("the records before revision %d are deleted", first)
	}
}

// Retention must not rely on such a file either: no replay could start after the deletion.
func TestCutCheckpointsAreWrittenAgain(t *testing.T) {
	b := newBench(t)
	k := b.keeper(func(*KeeperConfig) {})
	for at, size := range map[int]int64{100: 50, 200: 50, 300: 0} {
		if err := errors.Join(k.write(b.views[at]), os.Truncate(filepath.Join(b.dir, fmt.Sprintf("%020d.checkpoint", at)), size)); err != nil {
			t.Fatal(err)
		}
	}
	if err := k.drop(t.Context(), 101); err != nil {
		t.Fatal(err)
	}
	if _, err := k.check(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, at := range []log.Revision{100, 200, 300} {
		r, err := b.h.OpenCheckpoint(at)
		if err != nil {
			t.Fatal(err)
		}
		if state, err := fsm.ReadSnapshot(r); err != nil || state.View().Digest() != b.views[at].Digest() {
			t.Errorf("checkpoint %d is wrong: %v", at, err)
		}
		r.Close()
	}
}

// A checkpoint for a gap needs a second state in memory.
func TestGapsOfALargeStateWaitForAQuestion(t *testing.T) {
	for mostRows, atOnce := range map[int]bool{0: true, 1000: true, 50: false} {
		b := newBench(t)
		p := past.New(past.Config{Log: past.HistoryLog{History: b.h}, Cluster: "bench", Checkpoints: b.h})
		k := NewKeeper(KeeperConfig{Log: b, Past: p, Events: 500, MostRows: mostRows, Logger: slog.New(slog.DiscardHandler)})
		for _, step := range []struct {
			ask  log.Revision
			want bool
		}{{1, atOnce}, {700, atOnce}, {2000, true}} {
			if _, err := p.View(t.Context(), step.ask); err != nil {
				t.Fatal(err)
			}
			if did, err := k.fill(t.Context()); did != step.want || err != nil {
				t.Errorf("with at most %d rows, after a question about revision %d: filled %v: %v", mostRows, step.ask, did, err)
			}
		}
	}
}
