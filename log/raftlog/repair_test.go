package raftlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testdamage"
	"github.com/varve-net/varve/internal/testkit/testseed"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const quickElection = 150 * time.Millisecond

func quickVoters(t *testing.T) *voters {
	return newVoters(t, 3, func(_ int, c *Config) {
		c.Raft.HeartbeatTimeout, c.Raft.ElectionTimeout, c.Raft.LeaderLeaseTimeout = quickElection, quickElection, quickElection
		c.TrailingLogs = 8
	})
}

// killedCopy returns a directory as a kill would leave it. The log must be idle.
func killedCopy(t testing.TB, l *Log) string {
	t.Helper()
	l.shutdownRaft()
	must(t, l.shutdown.Error())
	dir := filepath.Join(t.TempDir(), "log")
	must(t, os.CopyFS(dir, withoutSpares{os.DirFS(l.config.Dir)}))
	return dir
}

// withoutSpares hides the segment that is prepared in the background.
type withoutSpares struct{ fs.FS }

func (w withoutSpares) ReadDir(name string) ([]fs.DirEntry, error) {
	all, err := fs.ReadDir(w.FS, name)
	return slices.DeleteFunc(all, func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), tmpSuffix) }), err
}

// crash ends servers at the same time, and leaves their files as a kill does.
func (vs *voters) crash(servers ...int) {
	for _, i := range servers {
		vs.connect(i, false)
	}
	for _, i := range servers {
		v := vs.all[i]
		dir := killedCopy(vs.t, v.log)
		vs.stop(i)
		v.config.Dir = dir
	}
}

// reboot makes the marks of a directory those of an earlier boot.
func reboot(t testing.TB, dir string) {
	t.Helper()
	var p progress
	must(t, p.open(dir))
	p.stored.Boot = [36]byte{1}
	must(t, p.close())
}

// repair does what an agent does before it opens the log. It returns false if the files cannot be repaired.
func repair(t testing.TB, c Config) bool {
	t.Helper()
	s, err := Inspect(c.Dir)
	must(t, err)
	_, _ = s.State(t.Context(), c.Cluster, string(c.Raft.LocalID)) // the history may be damaged
	if !s.NeedsRepair() {
		return true
	}
	if !s.Repairable() {
		t.Log("not repairable:", s.Damage())
		return false
	}
	must(t, s.Repair(t.Context()))
	return true
}

func (vs *voters) repairAndStart(servers ...int) {
	vs.t.Helper()
	for _, i := range servers {
		if !repair(vs.t, vs.all[i].config) {
			vs.t.Fatalf("%s cannot be repaired", vs.all[i].id())
		}
		vs.start(i)
	}
}

// acknowledge appends events, each of which adds a namespace. It returns their names.
func (vs *voters) acknowledge(prefix string, n int) (names []string) {
	vs.t.Helper()
	for i := range n {
		name := fmt.Sprint(prefix, "-", i)
		_, err := appendSurely(vs.t.Context(), vs.leader(), name, name)
		must(vs.t, err)
		names = append(names, name)
	}
	return names
}

// wantNamespaces checks that all running servers get the same state, and that it has the namespaces.
func (vs *voters) wantNamespaces(names []string) {
	vs.t.Helper()
	want := vs.leader().View()
	for _, name := range names {
		if _, ok := want.Namespace(name); !ok {
			vs.t.Fatalf("the acknowledged namespace %s is lost", name)
		}
	}
	for i, v := range vs.all {
		if v.log == nil {
			continue
		}
		if vs.wait(i, want.Revision()); v.log.View().Digest() != want.Digest() {
			vs.t.Fatalf("%s has another state than the leader", v.id())
		}
	}
}

func (vs *voters) wantNoLeader() {
	vs.t.Helper()
	ctx, cancel := context.WithTimeout(vs.t.Context(), 8*quickElection)
	defer cancel()
	if l, err := vs.findLeader(ctx); err == nil {
		vs.t.Fatalf("%s leads", l.config.Raft.LocalID)
	}
}

// newestSegment returns the path of the Raft log's last file.
func newestSegment(t testing.TB, dir string) string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, walDir, "*.wal"))
	must(t, err)
	return paths[len(paths)-1]
}

// flipInEvent flips a bit in the copy of an event that a file has.
func flipInEvent(t *testing.T, path, name string) {
	t.Helper()
	edit(t, path, func(b []byte) []byte {
		b[bytes.LastIndex(b, []byte(name))] ^= 8
		return b
	})
}

// losesEvent damages the entry of an event, and takes it out of the history and the marks, as a power loss may.
func losesEvent(t *testing.T, dir, name string) {
	t.Helper()
	flipInEvent(t, newestSegment(t, dir), name)
	edit(t, historyFile(dir), func(b []byte) []byte { return b[:len(b)/4] })
	edit(t, filepath.Join(dir, walDir, progressFile), func(b []byte) []byte { clear(b[appliedSlot*slotSize:]); return b })
}

// behind returns a stopped cluster whose first server lacks the acknowledged events.
func behind(t *testing.T) (vs *voters, acknowledged []string) {
	vs = quickVoters(t)
	vs.crash(0)
	acknowledged = vs.acknowledge("only-two", 5)
	vs.wantNamespaces(acknowledged)
	vs.crash(1, 2)
	return vs, acknowledged
}

func TestAVoterThatHasLostAnEntryElectsNobodyWhoLacksIt(t *testing.T) {
	t.Parallel()
	for _, rebooted := range []bool{false, true} {
		vs, acknowledged := behind(t)
		dir := vs.all[1].config.Dir
		if losesEvent(t, dir, acknowledged[4]); rebooted {
			reboot(t, dir)
		}
		vs.repairAndStart(0, 1)
		vs.wantNoLeader()
		if err := vs.all[1].log.LostEntries(); !errors.Is(err, ErrLostEntries) {
			t.Errorf("the server says %v", err)
		}
		vs.kill(1)
		vs.repairAndStart(1)
		vs.wantNoLeader()

		vs.repairAndStart(2)
		vs.wantNamespaces(acknowledged)
		vs.wantNamespaces(vs.acknowledge("all-three", 1))
		must(t, vs.all[1].log.LostEntries())
		vs.kill(2)
		vs.wantNamespaces(vs.acknowledge("votes-again", 1))
	}
}

func TestAVoterThatHasLostAnEntryElectsOneWhoHasIt(t *testing.T) {
	t.Parallel()
	vs, acknowledged := behind(t)
	losesEvent(t, vs.all[1].config.Dir, acknowledged[4])
	vs.repairAndStart(1, 2)
	vs.wantNamespaces(acknowledged)
}

func TestHistoriesReplaceTheEntriesThatAllVotersHaveLost(t *testing.T) {
	t.Parallel()
	vs, acknowledged := behind(t)
	for _, v := range vs.all[1:] {
		flipInEvent(t, newestSegment(t, v.config.Dir), acknowledged[4])
		reboot(t, v.config.Dir)
	}
	vs.repairAndStart(0, 1, 2)
	vs.wantNamespaces(acknowledged)
}

func TestNobodyLeadsIfACommittedEntryIsLostEverywhere(t *testing.T) {
	t.Parallel()
	vs, acknowledged := behind(t)
	for _, v := range vs.all[1:] {
		flipInEvent(t, newestSegment(t, v.config.Dir), acknowledged[4])
		edit(t, historyFile(v.config.Dir), func(b []byte) []byte { return b[:len(b)/4] })
	}
	vs.repairAndStart(0, 1, 2)
	vs.wantNoLeader()
}

func TestAVoterGetsItsHistoryBackWithoutALeader(t *testing.T) {
	t.Parallel()
	vs, acknowledged := behind(t)
	edit(t, historyFile(vs.all[1].config.Dir), func(b []byte) []byte { return b[:len(b)/4] })
	vs.repairAndStart(1)
	if ids := allIDs(t, vs.all[1].log); len(ids) != len(acknowledged) {
		t.Errorf("it has the events %v", ids)
	}
}

func TestTheOnlyVoterRepairsItself(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"a-3", "b-3", "b-9"} {
		c := testConfig(t.TempDir())
		l := open(t, c)
		fill(t, l, "a", 10)
		must(t, l.Snapshot(t.Context()))
		fill(t, l, "b", 10)
		must(t, l.Linearize(t.Context()))
		want := l.View()
		c.Dir = killedCopy(t, l)
		flipInEvent(t, newestSegment(t, c.Dir), name)
		if !repair(t, c) {
			t.Fatalf("a bit in %s needs a recovery", name)
		}
		l = open(t, c)
		if l.View().Digest() != want.Digest() || len(allIDs(t, l)) != 20 {
			t.Errorf("after a bit in %s, the log is at revision %d", name, l.View().Revision())
		}
		fill(t, l, "c", 1)
	}
}

// Each event has one intact copy: in the history, or in the Raft log.
func TestTheOnlyVoterMergesItsHistoryAndItsEntries(t *testing.T) {
	t.Parallel()
	for _, damage := range []struct {
		inEntries, inHistory string
		cut                  bool // the history ends within that event
	}{
		{"b-9", "b-2", false}, {"b-5", "b-2", false}, {"b-2", "b-5", false}, {"b-5", "a-3", false}, {"b-5", "b-4", false},
		{"b-2", "b-5", true}, {"b-4", "b-5", true},
	} {
		t.Run(fmt.Sprint(damage), func(t *testing.T) {
			c := testConfig(t.TempDir())
			l := open(t, c)
			fill(t, l, "a", 10)
			must(t, l.Snapshot(t.Context()))
			fill(t, l, "b", 10)
			must(t, l.Linearize(t.Context()))
			want := l.View()
			c.Dir = killedCopy(t, l)
			flipInEvent(t, newestSegment(t, c.Dir), damage.inEntries)
			if damage.cut {
				edit(t, historyFile(c.Dir), func(b []byte) []byte { return b[:bytes.LastIndex(b, []byte(damage.inHistory))] })
			} else {
				flipInEvent(t, historyFile(c.Dir), damage.inHistory)
			}
			if !repair(t, c) {
				t.Fatal("it needs a recovery")
			}
			l = open(t, c)
			if l.View().Digest() != want.Digest() {
				t.Fatalf("the log is at revision %d, want %d", l.View().Revision(), want.Revision())
			}
			for revision := want.Revision() - 9; revision <= want.Revision(); revision++ {
				_, err := l.History().Record(t.Context(), revision)
				must(t, err)
			}
			fill(t, l, "c", 1)
		})
	}
}

// A server removes its entries after it has got a later snapshot. A kill, or damage in that last write, brings them back.
func TestEntriesThatEndBeforeTheSnapshot(t *testing.T) {
	t.Parallel()
	vs := quickVoters(t)
	vs.wantNamespaces(vs.acknowledge("old", 3))
	vs.crash(0)
	behind := vs.all[0].config.Dir
	acknowledged := vs.acknowledge("new", 3)
	vs.wantNamespaces(acknowledged)
	must(t, vs.all[1].log.Snapshot(t.Context()))
	vs.crash(1, 2)
	sender := vs.all[1].config.Dir
	must(t, os.RemoveAll(filepath.Join(behind, snapshotsDir)))
	must(t, os.CopyFS(filepath.Join(behind, snapshotsDir), os.DirFS(filepath.Join(sender, snapshotsDir))))
	stable, err := os.ReadFile(filepath.Join(sender, stableFile)) // it has stored the sender's term before
	must(t, err)
	must(t, os.WriteFile(filepath.Join(behind, stableFile), stable, 0o600))
	vs.repairAndStart(0, 1, 2)
	vs.wantNamespaces(append(acknowledged, vs.acknowledge("later", 1)...))
}

func TestAnUnfinishedWriteIsNoLoss(t *testing.T) {
	t.Parallel()
	vs, acknowledged := behind(t)
	edit(t, newestSegment(t, vs.all[1].config.Dir), func(b []byte) []byte {
		copy(b[len(bytes.TrimRight(b, "\x00"))+64:], "the start of an entry")
		return b
	})
	vs.repairAndStart(0, 1)
	vs.wantNamespaces(acknowledged)
}

func TestAKilledSnapshotIsRemoved(t *testing.T) {
	dir := makeLog(t, 5, 10)
	unfinished := filepath.Join(dir, snapshotsDir, "2-9-1.tmp")
	must(t, os.CopyFS(unfinished, os.DirFS(filepath.Dir(snapshotFile(t, dir)))))
	open(t, testConfig(dir))
	if _, err := os.Stat(unfinished); !errors.Is(err, fs.ErrNotExist) {
		t.Error("it is still there:", err)
	}
}

// Inspect and Raft must choose the same snapshot, and Raft must not act on the id of a damaged one.
func TestADamagedDescriptionOfASnapshot(t *testing.T) {
	t.Parallel()
	for _, damage := range []struct {
		snapshot int // 0 is the older one
		old, new string
	}{
		{0, `"ID"`, `"AD"`}, {1, `"ID"`, `"AD"`}, {1, `"ID":"`, `"ID":"9`},
		{0, `"Term":`, `"Term":9`}, {1, `"Index":`, `"Index":1,"X":`},
	} {
		t.Run(fmt.Sprint(damage), func(t *testing.T) {
			t.Parallel()
			c := testConfig(t.TempDir())
			var l *Log
			for _, prefix := range []string{"a", "b"} { // in two terms
				l = open(t, c)
				fill(t, l, prefix, 1)
				must(t, l.Snapshot(t.Context()))
				closeLog(t, l)
			}
			paths, err := filepath.Glob(filepath.Join(c.Dir, snapshotsDir, "*", metaFile))
			must(t, err)
			edit(t, paths[damage.snapshot], func(b []byte) []byte { return bytes.Replace(b, []byte(damage.old), []byte(damage.new), 1) })

			for round := range 3 { // Raft removes old snapshots
				want := l.View()
				if !repair(t, c) {
					t.Fatal("it needs a recovery")
				}
				l = open(t, c)
				if l.View().Digest() != want.Digest() {
					t.Fatalf("the log is at revision %d, want %d", l.View().Revision(), want.Revision())
				}
				fill(t, l, fmt.Sprint("c", round), 1)
				must(t, l.Snapshot(t.Context()))
				closeLog(t, l)
			}
		})
	}
}

// storedFiles are patterns. The newest file that matches is damaged.
var storedFiles = []string{
	"wal/*.wal", "wal/*.wal", "wal/*.wal", "wal/progress", "raft.db", "history/*.history",
	"snapshots/*/state.bin", "snapshots/*/meta.json", "snapshots/*/meta.json.sha256",
}

func damageRound(t *testing.T, r *rand.Rand, vs *voters, round int) (acknowledged []string) {
	acknowledged = vs.acknowledge(fmt.Sprint("before-", round), 1+r.IntN(12))
	vs.wantNamespaces(acknowledged)
	order := r.Perm(3)
	for _, i := range order[:r.IntN(4)] {
		must(t, vs.all[i].log.Snapshot(t.Context()))
	}
	if r.IntN(2) == 0 {
		vs.crash(order[0])
		order = order[1:]
	}
	acknowledged = append(acknowledged, vs.acknowledge(fmt.Sprint("last-", round), 1+r.IntN(4))...)
	vs.crash(order...)

	pattern := storedFiles[r.IntN(len(storedFiles))]
	for _, i := range r.Perm(3)[:1+r.IntN(2)] {
		dir := vs.all[i].config.Dir
		if r.IntN(2) == 0 {
			reboot(t, dir)
		}
		if paths, _ := filepath.Glob(filepath.Join(dir, pattern)); len(paths) > 0 {
			how, err := testdamage.File(r, paths[len(paths)-1])
			must(t, err)
			t.Logf("round %d: %s: %s: %s", round, vs.all[i].id(), pattern, how)
		}
	}
	order = r.Perm(3)
	vs.repairAndStart(order[:2]...)
	ctx, cancel := context.WithTimeout(t.Context(), 5*quickElection)
	defer cancel()
	_, err := vs.findLeader(ctx)
	t.Log("two voters have a leader:", err == nil)
	vs.repairAndStart(order[2])
	return acknowledged
}

// Two voters start first, and may elect a leader without the third.
func damageRounds(t *testing.T, clusters, rounds int) {
	seed := testseed.Get(t)
	for n := range clusters {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(seed, uint64(n)))
			vs := quickVoters(t)
			var acknowledged []string
			for round := range rounds {
				acknowledged = append(acknowledged, damageRound(t, r, vs, round)...)
				vs.wantNamespaces(acknowledged)
			}
		})
	}
}

func TestDamagedVotersLoseNoEvent(t *testing.T) {
	t.Parallel()
	damageRounds(t, 2, 4)
}

func TestDamagedVotersLoseNoEventInManyRounds(t *testing.T) { damageRounds(t, 60, 5) }
