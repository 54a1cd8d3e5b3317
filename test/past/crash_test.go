package past

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

var crashesFlag = flag.Int("crashes", 5, "how often the writer of a short history is killed, in each of two")

// crashEvents is the number of events in each short history. crashStep is the distance between revisions
// whose states are compared.
const (
	crashEvents = 2500
	crashStep   = 100
)

// told has the expected states of a short history, computed directly from its events.
type told struct {
	m      genhistory.Mix
	events []*eventpb.Event
	lines  map[log.Revision]map[string]string
}

func tell(t *testing.T) *told {
	t.Helper()
	all := &told{m: shape(crashEvents), lines: map[log.Revision]map[string]string{}}
	simple := newModel(all.m.Cluster)
	all.lines[0] = simple.lines()
	for e, err := range all.m.From(0) {
		if err != nil {
			t.Fatal(err)
		}
		all.events = append(all.events, proto.CloneOf(e))
		at := log.Revision(len(all.events))
		if err := simple.apply(at, e); err != nil {
			t.Fatal(err)
		}
		if at%crashStep == 0 {
			all.lines[at] = simple.lines()
		}
	}
	return all
}

// A crash may come at any moment of appends, compactions, checkpoints, compression, deletion of old records,
// and restarts. No acknowledged event may be missing, and each stored state must be the expected one.
func TestCrashesLeaveNoGap(t *testing.T) {
	t.Parallel()
	seed := testseed.Get(t)
	all := tell(t)
	for name, maxBytes := range map[string]int64{"all is kept": 0, "retention": 60 << 10} {
		t.Run(name, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, uint64(maxBytes)))
			j := job{dir: t.TempDir(), events: crashEvents, maxBytes: maxBytes}
			acked := log.Revision(0)
			for range *crashesFlag {
				j.seed = random.Uint64()
				end := runWriter(t, j, drawMoment(random), time.Duration(random.Int64N(int64(15*time.Millisecond))))
				acked = max(acked, end.acked)
				first, last := all.check(t, j.dir, acked)
				t.Logf("killed after revision %d, doing %s; %d to %d are kept", acked, end.doing, first, last)
				if t.Failed() {
					return
				}
				if end.done {
					break
				}
			}
			j.seed = random.Uint64()
			if end := runWriter(t, j, never, 0); !end.done {
				t.Fatalf("the last writer ended after revision %d", end.acked)
			}
			first, last := all.check(t, j.dir, acked)
			if last != crashEvents || first == 1 && maxBytes > 0 {
				t.Errorf("in the end %d to %d are kept", first, last)
			}
		})
	}
}

// drawMoment chooses the moment of a crash: after some acknowledgements, or when another action happens for
// the n-th time.
func drawMoment(random *rand.Rand) func(string) bool {
	if random.IntN(2) == 0 {
		return afterAcks(1 + random.IntN(30))
	}
	what := []string{"doing open", "doing close", "doing keep", "doing keep", "doing compaction"}[random.IntN(5)]
	n := 1 + random.IntN(2)
	return func(says string) bool {
		if says == what {
			n--
		}
		return n == 0
	}
}

// check reads the files of a killed writer, and returns the first and last revision.
func (all *told) check(t *testing.T, dir string, acked log.Revision) (first, last log.Revision) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(dir, "log", "history")); errors.Is(err, os.ErrNotExist) && acked == 0 {
		return 1, 0 // killed before the first revision
	}
	archive, err := past.OpenArchive(t.Context(), dir, slog.New(slog.DiscardHandler))
	if err != nil {
		if acked > 0 {
			t.Errorf("after revision %d: %v", acked, err)
		}
		return 1, 0
	}
	defer archive.History.Close()
	first = archive.First()
	last, _ = archive.History.Last()
	// After a crash, the newest records may be only in the Raft log. The next start adds them to the history.
	if _, err := archive.Verify(t.Context(), archive.History, last); err != nil {
		t.Errorf("%d to %d: %v", first, last, err)
	}
	next := first
	err = archive.History.Read(t.Context(), first, last, func(r log.Record) error {
		event, err := log.Unmarshal(r.Event)
		if err != nil {
			return err
		}
		want := proto.CloneOf(all.events[next-1])
		want.TimeUnixNs = event.TimeUnixNs
		if r.Revision != next || !proto.Equal(want, event) {
			return fmt.Errorf("revision %d, where %d has to follow, is %v, was %v", r.Revision, next, event, want)
		}
		next++
		return nil
	})
	if err != nil || next != last+1 {
		t.Errorf("%d to %d: the records end before %d; %v", first, last, next, err)
	}
	for _, at := range slices.Sorted(maps.Keys(all.lines)) {
		if at > last {
			break
		}
		v, err := archive.View(t.Context(), at)
		if at+1 < first {
			if !errors.Is(err, log.ErrCompacted) {
				t.Errorf("revision %d of %d to %d: %v", at, first, last, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("revision %d of %d to %d: %v", at, first, last, err)
		} else if diff := compare(all.lines[at], linesOf(v)); diff != "" {
			t.Errorf("revision %d (-events +state):\n%.2000s", at, diff)
		}
	}
	all.reopen(t, dir, acked)
	return first, last
}

// reopen opens the log again, like the agent's next start.
func (all *told) reopen(t *testing.T, dir string, acked log.Revision) {
	t.Helper()
	l, err := raftlog.Open(t.Context(), logConfig(dir, all.m))
	if err != nil {
		t.Errorf("the next start: %v", err)
		return
	}
	if head, _ := l.Head(); head < acked {
		t.Errorf("the next start is at revision %d, %d were acknowledged", head, acked)
	}
	if err := errors.Join(l.Verify(t.Context(), 1), l.Close(context.Background())); err != nil {
		t.Errorf("the next start: %v", err)
	}
}

// A node has received a snapshot without the records before it. At the start, the log must report the missing
// revisions. Reading them must fail until they are there.
func TestAReceivedSnapshotLeavesNoSilentGap(t *testing.T) {
	t.Parallel()
	m := shape(crashEvents)
	behind, ahead := t.TempDir(), t.TempDir()
	grow := func(dir string, events int) log.Revision {
		t.Helper()
		l, err := raftlog.Open(t.Context(), logConfig(dir, m))
		if err != nil {
			t.Fatal(err)
		}
		head, _ := l.Head()
		for group, err := range groups(m, int(head), rand.New(rand.NewPCG(1, 1))) {
			if err != nil {
				t.Fatal(err)
			}
			if _, err := l.Append(t.Context(), group...); err != nil {
				t.Fatal(err)
			}
			if head, _ = l.Head(); int(head) >= events {
				break
			}
		}
		if err := errors.Join(l.Snapshot(t.Context()), l.Close(t.Context())); err != nil {
			t.Fatal(err)
		}
		return head
	}
	have := grow(behind, 500)
	if err := os.CopyFS(filepath.Join(ahead, "log"), os.DirFS(filepath.Join(behind, "log"))); err != nil {
		t.Fatal(err)
	}
	newest := grow(ahead, 900)

	// A snapshot of another replica arrives, and the node dies before the records arrive.
	for _, part := range []string{"snapshots", "wal"} {
		replace(t, filepath.Join(behind, "log", part), filepath.Join(ahead, "log", part))
	}
	// The node has stored the sender's term before.
	if err := os.Rename(filepath.Join(ahead, "log", "raft.db"), filepath.Join(behind, "log", "raft.db")); err != nil {
		t.Fatal(err)
	}
	over := func(lost ...log.Revision) *raftlog.Log {
		t.Helper()
		l, err := raftlog.Open(t.Context(), logConfig(behind, m))
		if err != nil {
			t.Fatal(err)
		}
		var got []log.Revision
		for _, part := range l.History().Lost() {
			got = append(got, part.First, part.Last)
		}
		if head, _ := l.Head(); head != newest || !slices.Equal(got, lost) {
			t.Errorf("the start is at revision %d and lacks %v, want %d and %v", head, got, newest, lost)
		}
		return l
	}
	l := over(have+1, newest)
	for _, at := range []log.Revision{have, have + 1, newest} {
		_, err := l.History().Record(t.Context(), at)
		if missing := at > have; errors.Is(err, log.ErrCorrupt) != missing || !missing && err != nil {
			t.Errorf("revision %d: %v", at, err)
		}
	}
	if err := l.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	replace(t, filepath.Join(behind, "log", "history"), filepath.Join(ahead, "log", "history"))
	l = over()
	if err := errors.Join(l.Verify(t.Context(), 1), l.Close(t.Context())); err != nil {
		t.Error(err)
	}
}

// replace replaces a folder with a copy of another.
func replace(t *testing.T, dir, from string) {
	t.Helper()
	if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(from))); err != nil {
		t.Fatal(err)
	}
}
