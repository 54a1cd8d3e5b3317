package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// direct is a Source with direct access to a voter's log. After each change of the head, it
// returns only the newest record, so there are gaps.
type direct struct{ *Log }

func (d direct) Snapshot(context.Context) (io.ReadCloser, error) { return written(d.View()), nil }

func (d direct) Oldest(context.Context) (io.ReadCloser, error) {
	if d.First() == 1 {
		return written(fsm.New(testCluster).View()), nil
	}
	return d.history.OpenCheckpoint(d.history.Checkpoints()[0])
}

func written(view fsm.View) io.ReadCloser {
	r, w := io.Pipe()
	go func() { w.CloseWithError(view.WriteSnapshot(w)) }()
	return r
}

func (d direct) Follow(ctx context.Context, fn func([]log.Record) error) error {
	for {
		changed := d.Changed()
		if head, _ := d.Head(); head > 0 {
			r, err := d.history.Record(ctx, head)
			if err == nil {
				err = fn([]log.Record{r})
			}
			if err != nil {
				return err
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// nobody is the Source of a worker that reaches no voter.
type nobody struct{ noState }

// noState has the methods of a Source that give no records.
type noState struct{}

var errNobody = errors.New("no voter can be reached")

func (noState) Snapshot(context.Context) (io.ReadCloser, error) { return nil, errNobody }
func (noState) Oldest(context.Context) (io.ReadCloser, error)   { return nil, errNobody }
func (nobody) Read(context.Context, log.Revision, log.Revision, func(log.Record) error) error {
	return errNobody
}
func (noState) Follow(ctx context.Context, _ func([]log.Record) error) error {
	<-ctx.Done()
	return ctx.Err()
}

func workerConfig(dir string) Config {
	c := testConfig(dir)
	c.Raft = cluster.RaftConfig(cluster.Identity{Cluster: testCluster, Node: "w1", ServerID: "server-w1"})
	return c
}

func follow(t testing.TB, c Config, from Source) *Log {
	t.Helper()
	l, err := Follow(t.Context(), c, from)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeLog(t, l) })
	return l
}

// sameLog waits until a worker has the same log as a voter, and compares them completely.
func sameLog(t testing.TB, worker, voter *Log) {
	t.Helper()
	head, chain := voter.Head()
	if err := worker.Wait(t.Context(), head); err != nil {
		t.Fatal(err)
	}
	if at, got := worker.Head(); at != head || got != chain {
		t.Fatalf("the worker is at revision %d with chain value %s, the voter at %d with %s", at, got, head, chain)
	}
	if got, want := worker.View().Digest(), voter.View().Digest(); got != want {
		t.Fatalf("the worker's state is %s, the voter's %s", got, want)
	}
}

// checkHistory waits until a worker's history is complete, and reads it completely.
func checkHistory(t testing.TB, worker, voter *Log, first log.Revision) {
	t.Helper()
	if err := worker.Backfill(t.Context(), direct{voter}); err != nil {
		t.Fatal(err)
	}
	if got := worker.First(); got != first {
		t.Fatalf("the worker's history begins with revision %d, want %d", got, first)
	}
	if err := worker.Verify(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	allIDs(t, worker)
}

func TestWorkerHasTheWholeLog(t *testing.T) {
	voter := open(t, testConfig(t.TempDir()))
	fill(t, voter, "before", 40)
	c := workerConfig(t.TempDir())
	c.SegmentBytes = 12 << 10 // so that older records come in small groups
	worker := follow(t, c, direct{voter})
	if at := worker.View().Revision(); at != 40 {
		t.Errorf("a new worker begins with revision %d", at)
	}
	fill(t, voter, "after", 40)
	sameLog(t, worker, voter)
	checkHistory(t, worker, voter, 1)

	// Without a voter, the worker still has its last state.
	want := worker.View().Digest()
	closeLog(t, worker)
	worker = follow(t, c, nobody{})
	if got := worker.View(); got.Revision() != 80 || got.Digest() != want {
		t.Fatalf("after the restart it is at revision %d", got.Revision())
	}
	closeLog(t, worker)
	fill(t, voter, "meanwhile", 40)
	worker = follow(t, c, direct{voter})
	sameLog(t, worker, voter)
	checkHistory(t, worker, voter, 1)
	sameAsReplay(t, worker)
}

func TestWorkerStartsFromItsNewestCheckpoint(t *testing.T) {
	voter := open(t, testConfig(t.TempDir()))
	c := workerConfig(t.TempDir())
	c.SnapshotThreshold = 10
	worker := follow(t, c, direct{voter})
	fill(t, voter, "a", 35)
	sameLog(t, worker, voter)
	if err := worker.Snapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	closeLog(t, worker)
	worker = follow(t, c, nobody{})
	if n := worker.Replayed(); n != 0 {
		t.Errorf("%d events were replayed after a checkpoint of the head", n)
	}
}

// A worker was away for longer than the voters keep records. It takes a state again, and
// its history begins where theirs does.
func TestWorkerWhoseNextRecordIsGone(t *testing.T) {
	vc := testConfig(t.TempDir())
	vc.SegmentBytes = 2000
	voter := open(t, vc)
	fill(t, voter, "a", 20)
	c := workerConfig(t.TempDir())
	worker := follow(t, c, direct{voter})
	sameLog(t, worker, voter)
	closeLog(t, worker)

	fill(t, voter, "b", 40)
	view := voter.View()
	if err := voter.history.WriteCheckpoint(view.Revision(), view.WriteSnapshot); err != nil {
		t.Fatal(err)
	}
	fill(t, voter, "c", 40)
	if err := voter.history.DropBefore(view.Revision()); err != nil {
		t.Fatal(err)
	}
	worker = follow(t, c, direct{voter})
	if worker.View().Revision() != 20 {
		t.Fatalf("it begins with revision %d", worker.View().Revision())
	}
	sameLog(t, worker, voter)
	checkHistory(t, worker, voter, view.Revision()+1)
	if lost := worker.History().Lost(); len(lost) > 0 {
		t.Errorf("lost: %v", lost)
	}
}

// tampered changes a record from a voter.
type tampered struct {
	direct
	change func(*log.Record)
}

func (s tampered) Follow(ctx context.Context, fn func([]log.Record) error) error {
	return s.direct.Follow(ctx, func(records []log.Record) error {
		s.change(&records[0])
		return fn(records)
	})
}

func TestWorkerStopsAtAContradiction(t *testing.T) {
	voter := open(t, testConfig(t.TempDir()))
	fill(t, voter, "a", 5)
	for name, change := range map[string]func(*log.Record){
		"outcome": func(r *log.Record) { r.Outcome = log.OutcomeRejected },
		"time":    func(r *log.Record) { r.TimeNS++ },
		"chain":   func(r *log.Record) { r.Chain[3] ^= 1 },
	} {
		worker := follow(t, workerConfig(t.TempDir()), tampered{direct{voter}, change})
		fill(t, voter, name, 1)
		<-worker.Done()
		if err := worker.Err(); !errors.Is(err, log.ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// If another log has other events at the same revisions, the worker stops.
func TestWorkerStopsAtAnotherLog(t *testing.T) {
	one, other := open(t, testConfig(t.TempDir())), open(t, testConfig(t.TempDir()))
	fill(t, one, "one", 10)
	c := workerConfig(t.TempDir())
	worker := follow(t, c, direct{one})
	checkHistory(t, worker, one, 1)
	closeLog(t, worker)
	for _, n := range []int{7, 3} { // the other log is shorter than the worker's, or has the same length
		fill(t, other, fmt.Sprint("other", n), n)
		worker := follow(t, c, direct{other})
		<-worker.Done()
		if err := worker.Err(); !errors.Is(err, log.ErrCorrupt) || !strings.Contains(err.Error(), "a different event") {
			t.Error(err)
		}
		closeLog(t, worker)
	}
}

func TestAppendAtAWorker(t *testing.T) {
	voter := open(t, testConfig(t.TempDir()))
	c := workerConfig(t.TempDir())
	c.Forward = voter.AppendEncoded
	worker := follow(t, c, direct{voter})
	for i := range 20 {
		result := mustAppend(t, worker, namespaceSet("a", fmt.Sprint("x", i)), namespaceSet("b", fmt.Sprint("y", i)))[1]
		if at := worker.View().Revision(); at < result.Revision || result.Outcome != log.OutcomeApplied {
			t.Fatalf("%+v, and the worker is at revision %d", result, at)
		}
	}
	closeLog(t, worker)
	c.Forward = nil
	worker = follow(t, c, direct{voter})
	_, err := worker.Append(t.Context(), namespaceSet("a", "z"))
	for _, err := range []error{err, worker.Linearize(t.Context()), worker.AddLearner(t.Context(), "x", "x"), worker.Remove(t.Context(), "x"), worker.TransferLeadership(t.Context())} {
		if !errors.Is(err, log.ErrNotLeader) {
			t.Error(err)
		}
	}
	if id, _ := worker.Leader(); id != "" || worker.Members() != nil {
		t.Errorf("the worker knows leader %q and members %v", id, worker.Members())
	}
}

// If a crash interrupts the transfer of a state at any step, the directory can still be
// used.
func TestWorkerAfterACrashWhileItTookAState(t *testing.T) {
	voter := open(t, testConfig(t.TempDir()))
	fill(t, voter, "a", 30)
	c := workerConfig(t.TempDir())
	worker := follow(t, c, direct{voter})
	checkHistory(t, worker, voter, 1)
	closeLog(t, worker)
	fill(t, voter, "b", 30)
	view := voter.View()
	name := fmt.Sprintf("%020d.checkpoint", view.Revision())
	worker = follow(t, c, nobody{})
	if err := worker.history.WriteCheckpoint(view.Revision(), view.WriteSnapshot); err != nil {
		t.Fatal(err)
	}
	closeLog(t, worker)
	if _, err := os.Stat(filepath.Join(c.Dir, historyDir, name)); err != nil {
		t.Fatal(err)
	}
	worker = follow(t, c, direct{voter})
	sameLog(t, worker, voter)
	checkHistory(t, worker, voter, 1)
}

// With a full disk, a worker cannot store records, but its state is right.
func TestWorkerWithAFullDisk(t *testing.T) {
	voter := open(t, testConfig(t.TempDir()))
	fill(t, voter, "a", 10)
	c := workerConfig(t.TempDir())
	c.SegmentBytes = 4 << 10
	var full atomic.Bool
	c.FreeBytes = func() (uint64, error) {
		if full.Load() {
			return 0, nil
		}
		return 1 << 30, nil
	}
	worker := follow(t, c, direct{voter})
	checkHistory(t, worker, voter, 1)
	full.Store(true)
	fill(t, voter, "b", 10)
	sameLog(t, worker, voter)
	if last, _ := worker.History().Last(); last != 10 {
		t.Errorf("the history goes up to revision %d", last)
	}
	full.Store(false)
	fill(t, voter, "c", 10)
	sameLog(t, worker, voter)
	checkHistory(t, worker, voter, 1)
	if lost := worker.History().Lost(); len(lost) > 0 {
		t.Errorf("lost: %v", lost)
	}
}

// The directory of a worker is that of a voter without Raft's files, so each can become the
// other.
func TestWorkerBecomesAVoterAndAWorkerAgain(t *testing.T) {
	vs := newVoters(t, 1, nil)
	fill(t, vs.leader(), "a", 30)
	c := workerConfig(t.TempDir())
	worker := follow(t, c, direct{vs.leader()})
	checkHistory(t, worker, vs.leader(), 1)
	closeLog(t, worker)

	c.Join, c.Forward = true, vs.forward
	vs.all = append(vs.all, &voter{config: c})
	if at := vs.start(1).View().Revision(); at != 30 {
		t.Errorf("as a voter it begins with revision %d", at)
	}
	vs.join(1)
	fill(t, vs.all[1].log, "b", 30)
	vs.checkSame()
	checkHistory(t, vs.all[1].log, vs.leader(), 1)

	if err := vs.leader().Remove(t.Context(), vs.all[1].id()); err != nil {
		t.Fatal(err)
	}
	vs.stop(1)
	fill(t, vs.all[0].log, "c", 30)
	worker = follow(t, c, direct{vs.all[0].log})
	if at := worker.View().Revision(); at < 60 {
		t.Errorf("as a worker it begins with revision %d", at)
	}
	sameLog(t, worker, vs.all[0].log)
	checkHistory(t, worker, vs.all[0].log, 1)
}
