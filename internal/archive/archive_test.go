package archive

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestLocations(t *testing.T) {
	t.Parallel()
	for location, good := range map[string]bool{
		"s3://audit": true, "s3://audit/a/b/": true, "s3://audit/a?addressing=path": true,
		"s3://audit?kms-key=alias/audit&addressing=path": true, "s3://audit?kms-key=": false, "s3://audit?kms-key=a&secret=b": false,
		"s3://audit?addressing=secret": false, "/srv/audit": true,
		"audit": false, "s3://": false, "https://audit/a": false, "s3://key:secret@audit": false,
		"s3://audit?region=x": false, "/srv/" + root + "/x": false,
	} {
		if err := Check(location); (err == nil) != good || (err != nil && strings.Contains(err.Error(), "secret")) {
			t.Errorf("%s: %v", location, err)
		}
	}
	dir := t.TempDir()
	if newest, err := open(t, dir).Newest(t.Context()); err != nil || newest.State != nil || Is(dir) {
		t.Errorf("an empty folder has a log: %v", err)
	}
	_, err := open(t, filepath.Join(dir, "unmounted")).Newest(t.Context())
	says(t, err, "unmounted", "create or mount")
}

func TestLeadersGoOnAndMerge(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a, n := open(t, dir), newNode(t)
	for i := range 60 {
		if n.grow(2); i == 40 {
			n.dropUpTo(30)
			n.Checkpoint(n.View())
		}
		n.mustWrite(a)
	}
	n.isIn(a)
	records, checkpoints := files(t, dir, kindRecords), files(t, dir, kindCheckpoint)
	if len(records) > 20 || len(checkpoints) != 2 || !Is(dir) {
		t.Errorf("60 rounds have left %d objects with records and %d checkpoints", len(records), len(checkpoints))
	}
}

func TestAYearHasFewObjects(t *testing.T) {
	t.Parallel()
	const rounds = 365 * 24 * 60 // one in each minute
	var open []object
	var full, total, written int64
	random := rand.New(rand.NewPCG(1, 1))
	for i := range log.Revision(rounds) {
		o := object{first: i + 1, last: i + 1, raw: 500 + random.Int64N(4000)}
		open, total = append(open, o), total+o.raw
		if parts := toMerge(open); parts != nil {
			merged := object{first: parts[0].first, last: parts[len(parts)-1].last}
			for _, p := range parts {
				merged.raw += p.raw
			}
			at := slices.Index(open, parts[0])
			open, written = slices.Replace(open, at, at+len(parts), merged), written+merged.raw
		}
		if open[0].raw > fullObject/2 { // toMerge never takes it again
			open, full = open[1:], full+1
		}
	}
	objects := full + int64(len(open))
	t.Logf("%d MiB are in %d objects, and were written %d times", total>>20, objects, 1+written/total)
	if objects > 2*total/fullObject+30 || written > 15*total {
		t.Error("that is too much")
	}
}

func TestForks(t *testing.T) {
	t.Parallel()
	for name, fork := range map[string]func(old *testNode) *testNode{
		"at the end":          func(old *testNode) *testNode { return old.upTo(11).recover(1) },
		"in the first object": func(old *testNode) *testNode { return old.upTo(3).recover(1) },
		"between objects":     func(old *testNode) *testNode { return old.upTo(6).recover(1) },
		"from a checkpoint":   func(old *testNode) *testNode { n := old.upTo(8); n.dropUpTo(8); return n.recover(7) },
		"a new log":           func(old *testNode) *testNode { return emptyNode(old.t).recover(1).join() },
		"a restored backup": func(old *testNode) *testNode {
			n := old.upTo(8)
			chain := n.View().Chain()
			b := &eventpb.BackupRestored{Node: "n1", Revision: 8, Chain: chain[:], Known: 11}
			return n.append(eventpb.Role_ROLE_NODE, &eventpb.Event{Payload: &eventpb.Event_BackupRestored{BackupRestored: b}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := open(t, t.TempDir())
			old := newNode(t).grow(5).mustWrite(a).grow(5).mustWrite(a)
			next := fork(old).grow(1)

			// The new epoch arrives after the old writer has looked, and before it writes.
			racing := old.grow(9).writer(withHook(a, func(action string) error {
				if action == "put" {
					next.mustWrite(a)
				}
				return nil
			}))
			_, err := racing.Round(t.Context(), true)
			must(t, err)
			raced := old.upTo(old.View().Revision())
			old.grow(1)
			if _, err := racing.Round(t.Context(), true); !errors.Is(err, ErrRefused) {
				t.Fatalf("the old writer goes on: %v", err)
			}
			_, err = racing.Check(t.Context())
			says(t, err, "takes nothing", "join again")

			c := next.grow(1).mustWrite(a).isIn(a)
			if len(c.Abandoned) != 1 {
				t.Fatal(c.Abandoned)
			}
			_, abandoned, _ := strings.Cut(c.Abandoned[0], "--log ")
			raced.isIn(open(t, abandoned))
			next.upTo(next.View().Revision() - 1).recover(9).mustWrite(a).isIn(a)
		})
	}
}

func TestOtherLogsAreRefused(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a := open(t, dir)
	owner := newNode(t).grow(5).mustWrite(a)
	trimmed := newNode(t).grow(12)
	trimmed.dropUpTo(10)
	before := files(t, dir, "*")
	for remedy, others := range map[string][]*testNode{
		"another cluster": {newNode(t), newNode(t).grow(9), newNode(t).recover(3), trimmed},
		"old backup":      {owner.upTo(3).grow(1), owner.upTo(3).grow(9)},
	} {
		for _, n := range others {
			says(t, n.write(a), ErrRefused.Error(), remedy)
		}
	}
	owner.upTo(3).mustWrite(a) // it is only behind
	if after := files(t, dir, "*"); !slices.Equal(before, after) {
		t.Errorf("the objects were %v, and are %v", before, after)
	}
}

func TestTwoClustersBeginAtOnce(t *testing.T) {
	t.Parallel()
	a := open(t, t.TempDir())
	short, long := newNode(t), newNode(t).grow(3)
	short.mustWrite(withHook(a, func(action string) error {
		if action == "put" {
			long.mustWrite(a)
		}
		return nil
	}))
	says(t, short.grow(9).write(a), "another cluster")
	long.grow(1).mustWrite(a).isIn(a)
}

// Whichever request fails, the archive keeps what it had, and the next leader completes it.
func TestEachRequestFails(t *testing.T) {
	t.Parallel()
	a, n := open(t, t.TempDir()), newNode(t)
	n.mustWrite(a)
	for round := range 12 {
		if n.grow(1); round == 10 {
			n.recover(1)
		}
		for fails := 1; ; fails++ {
			requests := 0
			err := n.write(withHook(a, func(string) error {
				requests++
				if requests >= fails {
					return errors.New("broken")
				}
				return nil
			}))
			if err == nil {
				break
			}
			if newest, err := a.Newest(t.Context()); err != nil || newest.State.View().Revision() <= log.Revision(round) {
				t.Fatalf("round %d, request %d: records are lost: %v", round, fails, err)
			}
		}
	}
	n.isIn(a)
}

func TestReaderMeetsAMerge(t *testing.T) {
	t.Parallel()
	a, n := open(t, t.TempDir()), newNode(t)
	for range mergeCount {
		n.grow(1).mustWrite(a)
	}
	gets := 0
	n.isIn(withHook(a, func(action string) error {
		if action == "get" {
			gets++
			if gets == 3 {
				n.mustWrite(a).mustWrite(a)
			}
		}
		return nil
	}))
	if left := files(t, a.location, kindRecords); len(left) != 1 {
		t.Errorf("nothing was merged: %v", left)
	}
}

func TestDamage(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(t *testing.T, path string){
		"cut off": func(t *testing.T, path string) { must(t, os.Truncate(path, 20)) },
		"changed": flipBit,
		"deleted": func(t *testing.T, path string) { must(t, os.Remove(path)) },
		"of another log": func(t *testing.T, path string) {
			dir := t.TempDir()
			newNode(t).grow(2).mustWrite(open(t, dir)).grow(3).mustWrite(open(t, dir))
			other := files(t, dir, kindRecords)[1]
			must(t, errors.Join(os.Remove(path), os.Rename(other, filepath.Join(filepath.Dir(path), filepath.Base(other)))))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			a := open(t, dir)
			n := newNode(t).grow(2).mustWrite(a).grow(3).mustWrite(a).grow(3).mustWrite(a)
			harm(t, files(t, dir, kindRecords)[1])
			_, err := a.Newest(t.Context())
			says(t, err, "revision 4", filepath.Join(dir, root), "restore")

			// Readers get what comes before, and what follows a checkpoint.
			n.Checkpoint(n.Views[8])
			w := n.writer(a)
			b, _ := parseBranch(filepath.Base(filepath.Dir(files(t, dir, kindRecords)[0])))
			must(t, w.writeCheckpoint(t.Context(), b, 8))
			c, p := download(t, a)
			says(t, c.Damage, "revision 4")
			for _, at := range []log.Revision{3, 9} {
				if v, err := p.ViewOnce(t.Context(), at); err != nil || v.Digest() != n.Views[at].Digest() {
					t.Errorf("revision %d: %v", at, err)
				}
			}
			if _, err := p.ViewOnce(t.Context(), 5); err == nil {
				t.Error("a lost revision has a state")
			}

			for range 4 { // the leader reads one old object in each round
				w.scrubAt = time.Time{}
				round(t, w)
			}
			n.isIn(a)
		})
	}
}

func TestDamageAtTheEnd(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a, n := open(t, dir), newNode(t)
	n.grow(2)
	n.Checkpoint(n.Views[2])
	n.mustWrite(a).grow(3).mustWrite(a)
	flipBit(t, files(t, dir, kindCheckpoint)[0])
	last := files(t, dir, kindRecords)[1]
	flipBit(t, last)
	_, err := a.Newest(t.Context())
	says(t, err, last, "checksum")
	c, _ := download(t, a)
	says(t, c.Damage, last, kindCheckpoint)

	// The leader has died while it wrote the object, so no sign of life names it.
	must(t, errors.Join(os.Truncate(last, 20), os.Remove(filepath.Join(dir, root, aliveKey))))
	newest, err := a.Newest(t.Context())
	if must(t, err); newest.State.View().Revision() != 3 || newest.Known != 6 {
		t.Errorf("revision %d of %d", newest.State.View().Revision(), newest.Known)
	}
	says(t, newest.Notes, last, kindCheckpoint)
}

func TestRetentionWasFaster(t *testing.T) {
	t.Parallel()
	a := open(t, t.TempDir())
	n := newNode(t).grow(2).mustWrite(a).grow(9)
	complete := n.upTo(12)
	n.dropUpTo(8)
	w := n.writer(a)
	_, err := w.Round(t.Context(), true)
	must(t, err)
	text, _ := w.Check(t.Context())
	says(t, text, "up to revision 12, but not revisions 4 to 8")
	c, _ := download(t, a)
	says(t, c.Damage, "revisions 4 to 8")
	if newest, err := a.Newest(t.Context()); err != nil || newest.State.View().Digest() != n.View().Digest() {
		t.Fatalf("the newest state is lost: %v", err)
	}
	complete.mustWrite(a).isIn(a)
}

func TestNodeHasLostARecord(t *testing.T) {
	t.Parallel()
	a, n := open(t, t.TempDir()), newNode(t).grow(9)
	n.Fault = memlog.Lacks(4, 4)
	n.Checkpoint(n.Views[7])
	n.mustWrite(a).mustWrite(a).grow(1).mustWrite(a)
	c, _ := download(t, a)
	says(t, c.Damage, "revisions 4 to 7")
	n.Fault = nil
	n.mustWrite(a).isIn(a)
}

func TestLongHistoryTakesSeveralRounds(t *testing.T) {
	t.Parallel()
	a, n := open(t, t.TempDir()), newNode(t).grow(3)
	n.Records[1].Reason = strings.Repeat("x", fullObject)
	w := n.writer(a)
	for _, want := range []log.Revision{2, 4} {
		if more, err := w.Round(t.Context(), true); err != nil || w.Copied() != want || more != (want < 4) {
			t.Fatalf("revision %d, want %d; more: %t, %v", w.Copied(), want, more, err)
		}
	}
	if _, p := download(t, a); p.Newest() != 4 {
		t.Errorf("the archive ends at revision %d", p.Newest())
	}
}

func TestRun(t *testing.T) {
	t.Parallel()
	a := open(t, t.TempDir())
	// The shared encoder and decoder have channels, which must be made outside of the bubble.
	other := open(t, t.TempDir())
	newNode(t).mustWrite(other).isIn(other)
	synctest.Test(t, func(t *testing.T) {
		var puts, watched atomic.Int64
		var broken atomic.Bool
		n := newNode(t)
		var appending sync.Mutex // orders the test's appends and the writers' reads, which never overlap
		leader := n.writer(withHook(a, func(action string) error {
			if action == "put" {
				puts.Add(1)
			}
			if broken.Load() {
				return errors.New("no route")
			}
			return nil
		}))
		voter := n.writer(withHook(a, func(string) error { watched.Add(1); return nil }))
		leader.Leads = func() bool { appending.Lock(); defer appending.Unlock(); return true }
		voter.Leads = func() bool { return !leader.Leads() }
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { leader.Run(ctx) })
		running.Go(func() { voter.Run(ctx) })
		after := func(events int, d time.Duration) {
			synctest.Wait()
			appending.Lock()
			n.grow(events)
			appending.Unlock()
			time.Sleep(d)
			synctest.Wait()
		}
		good := func() {
			t.Helper()
			for _, w := range []*Writer{leader, voter} {
				_, err := w.Check(ctx)
				must(t, err)
			}
		}
		for range 20 {
			after(1, 7*time.Second)
			good()
		}
		after(0, time.Minute)
		puts.Store(0)
		watched.Store(0)
		if after(0, 10*time.Minute); puts.Load() > 11 || watched.Load() > 11 || leader.Behind()+voter.Behind() > 0 {
			t.Errorf("idle for 10 minutes: %d writes, and %d requests of a voter", puts.Load(), watched.Load())
		}
		if _, err := a.AwaitSilence(ctx, func(string, time.Duration) {}); !errors.Is(err, ErrInUse) {
			t.Errorf("an idle cluster counts as dead: %v", err)
		}

		broken.Store(true)
		after(1, 30*time.Second)
		good()
		after(0, 31*time.Second)
		for w, why := range map[*Writer]string{leader: "no route", voter: "on the leader"} {
			_, err := w.Check(ctx)
			says(t, err, "1m1s behind", why)
		}
		broken.Store(false)
		after(0, 21*time.Second)
		good()

		after(1, 0)
		stop()
		running.Wait()
		if head := n.View().Revision(); leader.Copied() != head {
			t.Errorf("the leader has stopped at revision %d, the archive at %d", head, leader.Copied())
		}
		var waited string
		_, err := a.AwaitSilence(t.Context(), func(node string, limit time.Duration) { waited = fmt.Sprint(node, " ", limit) })
		must(t, err)
		says(t, waited, "n1 2m30s")
	})
}

func TestACheckpointThatIsCutOffIsDamage(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a, n := open(t, dir), newNode(t).grow(2)
	n.Checkpoint(n.Views[2])
	n.mustWrite(a)
	checkpoint := files(t, dir, kindCheckpoint)[0]
	must(t, os.Truncate(checkpoint, 20))
	c, _ := download(t, a)
	says(t, c.Damage, checkpoint, "its size")
}
