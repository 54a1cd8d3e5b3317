package past

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// notRunning hides the View of a log, from which a Past would conclude that an agent runs.
type notRunning struct{ Log }

// small makes a history and keeps the View of every revision.
func small(t testing.TB, events int) (*memlog.Log, []fsm.View) {
	t.Helper()
	return drawn(t, genhistory.Mix{Seed: 7, Cluster: "bench", Events: events, Nodes: 3, Namespaces: 4, Endpoints: 60, Apps: 5, Policies: 20})
}

// drawn makes a history in memory from a mix of events, and keeps every View.
func drawn(t testing.TB, m genhistory.Mix) (*memlog.Log, []fsm.View) {
	t.Helper()
	f := memlog.New(t, m.Cluster).Fill(m.All())
	return f, f.Views
}

func same(t *testing.T, p *Past, at log.Revision, want fsm.View) {
	t.Helper()
	got, err := p.View(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	if got.Revision() != at || got.Digest() != want.Digest() || got.Chain() != want.Chain() || got.TimeNS() != want.TimeNS() {
		t.Fatalf("revision %d: got revision %d, digest %s; want %s", at, got.Revision(), got.Digest(), want.Digest())
	}
}

// Every state is right, in whatever order revisions are requested, with and without
// checkpoints.
func TestView(t *testing.T) {
	f, views := small(t, 1200)
	for _, checkpoints := range [][]int{nil, {1}, {0, 400, 401, 1000, 1200}} {
		f.Snapshots = map[log.Revision][]byte{}
		for _, at := range checkpoints {
			f.Checkpoint(views[at])
		}
		p := pastOf(f)
		for i := range 150 {
			at := (i*i*7919 + i*31) % len(views)
			same(t, p, log.Revision(at), views[at])
		}
		for at := len(views) - 1; at > len(views)-20; at-- {
			same(t, p, log.Revision(at), views[at])
		}
	}
	if _, err := New(Config{Log: notRunning{f}, Cluster: "bench"}).View(t.Context(), 1201); !errors.Is(err, ErrFuture) {
		t.Errorf("after the head: %v", err)
	}
}

// After a question, one about a neighbour reads only a few records, whether it is earlier
// or later.
func TestNeighboursAreNear(t *testing.T) {
	f, views := small(t, 3000)
	p := New(Config{Log: notRunning{f}, Cluster: "bench"})
	same(t, p, 2000, views[2000])
	for _, at := range []int{2001, 1999, 1990, 2100} {
		f.RecordsRead.Store(0)
		same(t, p, log.Revision(at), views[at])
		if f.RecordsRead.Load() > 150 {
			t.Errorf("revision %d: %d records were read", at, f.RecordsRead.Load())
		}
	}
}

// This is also true for a neighbour before a checkpoint, unless the checkpoint itself was
// requested.
func TestNeighboursBeyondACheckpointAreNear(t *testing.T) {
	f, views := small(t, 3000)
	for _, at := range []int{1000, 2000} {
		f.Checkpoint(views[at])
	}
	p := pastOf(f)
	same(t, p, 2100, views[2100])
	f.RecordsRead.Store(0)
	for _, at := range []int{2099, 1999, 1950, 1700} {
		same(t, p, log.Revision(at), views[at])
	}
	if f.RecordsRead.Load() > 1000 {
		t.Errorf("%d records were read", f.RecordsRead.Load())
	}
	f.RecordsRead.Store(0)
	same(t, pastOf(f), 2000, views[2000])
	if f.RecordsRead.Load() > 1 {
		t.Errorf("%d records were read for the state of a checkpoint", f.RecordsRead.Load())
	}
}

// A replay skips a checkpoint that is damaged, or belongs to another log or revision. The
// answer is still right.
func TestBadCheckpoints(t *testing.T) {
	f, views := small(t, 600)
	f.Checkpoint(views[300])
	good := f.Snapshots[300]
	other := genhistory.Mix{Seed: 8, Cluster: "bench", Events: 300, Nodes: 3, Namespaces: 4, Endpoints: 60, Apps: 5, Policies: 20}
	foreign, otherViews := drawn(t, other)
	foreign.Checkpoint(otherViews[300])
	flipped := bytes.Clone(good)
	flipped[len(flipped)/2] ^= 4
	for name, bad := range map[string][]byte{"flipped": flipped, "cut": good[:len(good)-9], "foreign": foreign.Snapshots[300], "empty": {}} {
		t.Run(name, func(t *testing.T) {
			f.Snapshots = map[log.Revision][]byte{300: bad}
			f.Checkpoint(views[100])
			same(t, pastOf(f), 450, views[450])
			f.Snapshots[400] = good
			same(t, pastOf(f), 450, views[450])
		})
	}
}

// After a compaction, the states since the oldest checkpoint can be computed, and earlier
// ones are refused.
func TestCompacted(t *testing.T) {
	f, views := small(t, 600)
	f.DropUpTo(300)
	p := pastOf(f)
	if _, err := p.View(t.Context(), 400); !errors.Is(err, log.ErrCompacted) {
		t.Errorf("without a checkpoint: %v", err)
	}
	f.Checkpoint(views[300])
	same(t, p, 300, views[300])
	same(t, p, 400, views[400])
	if _, err := p.View(t.Context(), 299); !errors.Is(err, log.ErrCompacted) {
		t.Errorf("before the checkpoint: %v", err)
	}
	if m, err := p.Resolve(t.Context(), time.Unix(0, views[301].TimeNS()-1).UTC().Format(time.RFC3339Nano)); err != nil || m.Revision != 300 {
		t.Errorf("a time between the checkpoint and the oldest record: %v, %v", m, err)
	}
	if m, err := p.Resolve(t.Context(), time.Unix(0, views[300].TimeNS()-1).UTC().Format(time.RFC3339Nano)); !errors.Is(err, log.ErrCompacted) {
		t.Errorf("a time before the checkpoint: %v, %v", m, err)
	}
}

// Questions in the order of revisions share one replay, and each answer knows what has
// changed since the one before.
func TestGoingOn(t *testing.T) {
	f, views := small(t, 3000)
	f.Checkpoint(views[1500])
	p := pastOf(f)
	last := p.must(t, 1000)
	f.RecordsRead.Store(0)
	for _, at := range []log.Revision{1001, 1040, 2000, 3000} {
		same(t, p, at, views[at])
		v := p.must(t, at)
		if changes, ok := v.ChangesSince(last); !ok || len(changes) == 0 {
			t.Errorf("from %d to %d: %d changes, %v", last.Revision(), at, len(changes), ok)
		}
		last = v
	}
	if f.RecordsRead.Load() != 2000 {
		t.Errorf("%d records were read, want 2000", f.RecordsRead.Load())
	}
}

func (p *Past) must(t *testing.T, at log.Revision) fsm.View {
	t.Helper()
	v, err := p.View(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestDamagedRecord(t *testing.T) {
	f, views := small(t, 600)
	f.Checkpoint(views[300])
	f.Records[200].Chain[3] ^= 1
	p := pastOf(f)
	same(t, p, 450, views[450])
	same(t, p, 200, views[200])
	var corrupt *log.CorruptError
	if _, err := p.View(t.Context(), 250); !errors.As(err, &corrupt) || corrupt.Revision != 201 {
		t.Errorf("over the damaged record: %v", err)
	}
	// From the known state, the replay would be as short, but it meets the damage.
	p = pastOf(f)
	same(t, p, 200, views[200])
	same(t, p, 310, views[310])
}

func TestTables(t *testing.T) {
	f, views := small(t, 900)
	p := New(Config{Log: notRunning{f}, Cluster: "bench"})
	for i := range 60 {
		at := log.Revision(100 + (i*i*331)%800)
		node := genhistory.Node(i % 3)
		got, err := p.Tables(t.Context(), at, node)
		if err != nil {
			t.Fatal(err)
		}
		want, err := projections.Build(views[at], node)
		if err != nil {
			t.Fatal(err)
		}
		if got.Digest() != want.Digest() || got.Revision != at {
			t.Fatalf("revision %d, node %s: revision %d, digest %s, want %s", at, node, got.Revision, got.Digest(), want.Digest())
		}
	}
	if _, err := p.Tables(t.Context(), 0, genhistory.Node(0)); !errors.Is(err, projections.ErrUnknownNode) {
		t.Errorf("before the node joined: %v", err)
	}
}

func TestResolve(t *testing.T) {
	f, views := small(t, 300)
	now := time.Unix(0, views[300].TimeNS()).Add(time.Hour)
	p := New(Config{Log: notRunning{f}, Cluster: "bench", Now: func() time.Time { return now }})
	utc := func(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339Nano) }
	for text, want := range map[string]log.Revision{
		"0": 0, "17": 17, "300": 300, "now": 300, " 17 ": 17,
		utc(views[17].TimeNS()):            17,
		utc(views[17].TimeNS() + 1):        17,
		utc(views[18].TimeNS() - 1):        17,
		utc(views[1].TimeNS() - 1):         0,
		"2001-02-03":                       0,
		"2001-02-03 04:05":                 0,
		"-1h":                              300,
		"1h":                               300,
		"-59m":                             300,
		"-1d1h":                            0,
		fmt.Sprintf("-%dms", 60*60*1000+1): 299,
	} {
		if m, err := p.Resolve(t.Context(), text); err != nil || m.Revision != want || m.TimeNS != views[want].TimeNS() {
			t.Errorf("%q: %+v, %v; want revision %d", text, m, err, want)
		}
	}
	for text, want := range map[string]error{
		"301": ErrFuture, utc(now.UnixNano() + 1): ErrFuture,
		"": ErrMoment, "+2h": ErrMoment, "--2h": ErrMoment, "-": ErrMoment, "-2": ErrMoment, "yesterday": ErrMoment, "2026-13-01": ErrMoment, "-1": ErrMoment, "-+2h": ErrMoment, "1e3": ErrMoment,
	} {
		if m, err := p.Resolve(t.Context(), text); !errors.Is(err, want) {
			t.Errorf("%q: %+v, %v; want %v", text, m, err, want)
		}
	}
}

// Retention deletes the records after a state that an earlier question has left in memory.
func TestStatesInMemoryOutliveTheirRecords(t *testing.T) {
	f, views := small(t, 100)
	p := pastOf(f)
	same(t, p, 10, views[10])
	f.Checkpoint(views[50])
	f.DropUpTo(50)
	same(t, p, 60, views[60])
	same(t, p, 50, views[50])
}
