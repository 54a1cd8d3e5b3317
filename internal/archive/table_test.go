package archive

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/parquet-go/parquet-go"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/sqltable"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// tableKit is a cluster with an archive and a clock. It knows what the tables must have.
type tableKit struct {
	t      *testing.T
	a      *Archive
	n      *testNode
	begin  time.Time
	clock  time.Time
	chains map[string]int64 // 1 for each archived event
	sent   map[string]int64 // flows, by node
}

func newTableKit(t *testing.T, a *Archive) *tableKit {
	k := &tableKit{t: t, a: a, begin: time.Date(2026, 3, 1, 23, 0, 0, 0, time.UTC), chains: map[string]int64{}, sent: map[string]int64{}}
	k.clock = k.minute(75)
	k.archive(newNode(t).grow(3))
	return k
}

func inFolder(t *testing.T) *tableKit {
	t.Parallel()
	return newTableKit(t, open(t, t.TempDir()))
}

func (k *tableKit) minute(n int) time.Time { return k.begin.Add(time.Duration(n) * time.Minute) }

func (k *tableKit) archive(n *testNode) {
	k.n = n.mustWrite(k.a)
	for _, r := range n.Records {
		k.chains[r.Chain.String()] = 1
	}
}

// leader returns a voter that has just started. before, if not nil, runs before it creates an object.
func (k *tableKit) leader(before func(key string) error) *TableWriter {
	a := *k.a
	if before != nil {
		a.store = beforeNew{a.store, before}
	}
	logs := k.n.writer(&a)
	_, err := logs.Round(k.t.Context(), false)
	must(k.t, err)
	w := NewTableWriter(logs, a.Flows())
	w.now = func() time.Time { return k.clock }
	w.flows.now = w.now
	w.flows.MaxAge, w.flows.Admit = DefaultFlowsMaxAge, logs.Admitted
	w.flows.Changed = func(_, _ log.Revision) bool { return false }
	return w
}

type beforeNew struct {
	store
	before func(key string) error
}

func (s beforeNew) beside(root string) store { return beforeNew{s.store.beside(root), s.before} }

func (s beforeNew) putNew(ctx context.Context, key string, data []byte) error {
	if err := s.before(key); err != nil {
		return err
	}
	return s.store.putNew(ctx, key, data)
}

// send archives a summary with one flow for each twenty minutes, and lets the voter merge.
func (k *tableKit) send(to *TableWriter, node string, from, until int) {
	for ; from < until; from += 20 {
		var file bytes.Buffer
		at := k.minute(from + 1).UnixNano()
		f := flows.Flow{Key: flows.Key{Port: 80}, Count: 1, FirstNS: at, LastNS: at}
		must(k.t, flows.NewWriter(&file).Write(k.minute(from).UnixNano(), k.minute(from+20).UnixNano(), []flows.Flow{f}))
		_, err := to.flows.Add(k.t.Context(), node, file.Bytes())
		must(k.t, err)
		k.sent[node]++
	}
	must(k.t, to.flows.Sweep(k.t.Context()))
}

// work runs enough rounds to finish another writer's batch, and an own one.
func (k *tableKit) work(w *TableWriter) error {
	for range 4 {
		err := w.round(k.t.Context())
		w.noteResult(err)
		if err != nil {
			return err
		}
	}
	return nil
}

func (k *tableKit) nextHour() { k.clock = k.clock.Add(time.Hour) }

func tableRows[T any](k *tableKit, table string) (rows []T, files int) {
	tables := k.a.beside(tableRoot + "/" + table + "/cluster=test")
	entries, err := tables.store.list(k.t.Context(), "")
	must(k.t, err)
	for key, e := range entries {
		data, err := tables.get(k.t.Context(), key, e.size)
		must(k.t, err)
		more, err := parquet.Read[T](bytes.NewReader(data), e.size)
		must(k.t, err)
		rows = append(rows, more...)
	}
	return rows, len(entries)
}

func (k *tableKit) wantEachRowOnce() {
	k.t.Helper()
	chains, counts := map[string]int64{}, map[string]int64{}
	events, _ := tableRows[sqltable.Event](k, "events")
	for _, e := range events {
		chains[e.Chain]++
	}
	rows, _ := tableRows[sqltable.Flow](k, "flows")
	for _, f := range rows {
		counts[f.Node] += f.Count
	}
	if diff := cmp.Diff(k.chains, chains) + cmp.Diff(k.sent, counts); diff != "" {
		k.t.Fatal(diff)
	}
}

func (k *tableKit) wantMinutes(node, status string, want int) {
	k.t.Helper()
	var got time.Duration
	rows, _ := tableRows[sqltable.Coverage](k, "coverage")
	for _, c := range rows {
		if c.Node == node && c.Status == status {
			got += time.Duration(c.To-c.From) * time.Microsecond
		}
	}
	if got != time.Duration(want)*time.Minute {
		k.t.Errorf("%s is %s for %s, want %d minutes", node, status, got, want)
	}
}

// lateNode lets a node fall silent within an hour, and send the rest to another leader.
func (k *tableKit) lateNode() {
	w := k.leader(nil)
	k.send(w, "n1", 0, 20)
	k.send(w, "n2", 0, 60)
	must(k.t, k.work(w))
	k.wantEachRowOnce()
	k.wantMinutes("n1", sqltable.Unanswered, 40)

	k.nextHour()
	k.archive(k.n.grow(2))
	w = k.leader(nil)
	k.send(w, "n1", 20, 120)
	k.send(w, "n2", 80, 120)
	must(k.t, k.work(w))
	k.wantEachRowOnce()
	k.wantMinutes("n1", sqltable.Complete, 120)
	k.wantMinutes("n2", sqltable.Missing, 20)
}

func TestTablesGetLateFlows(t *testing.T) {
	k := inFolder(t)
	k.lateNode()
	w := k.leader(nil)
	for range 2 {
		must(t, k.work(w))
		must(t, w.flows.Sweep(t.Context()))
		k.nextHour()
	}
	must(t, k.work(w))
	k.wantEachRowOnce()
	if used, _, err := listFlows(t.Context(), w.flows, "n1"); len(used) != 2 {
		t.Errorf("the summaries of two hours are in %d objects: %v", len(used), err)
	}
	if _, files := tableRows[sqltable.Flow](k, "flows"); files != 4 {
		t.Errorf("%d files; want the empty one, one for each hour, and the late one", files)
	}
}

func TestTablesReportAMergeAcrossTheirEnd(t *testing.T) {
	k := inFolder(t)
	w, without := k.leader(nil), k.leader(nil)
	without.flows.tables = nil
	k.send(w, "n1", 0, 20)
	must(t, k.work(w))
	k.send(without, "n1", 20, 40)
	k.nextHour()
	must(t, k.work(w))
	k.sent["n1"]--
	k.wantEachRowOnce()
	k.wantMinutes("n1", sqltable.Missing, 1)
}

// A leader stops before each of its writes. Another one gets more rows and writes two batches. Then the first one
// continues. What the second one finds is also what a crash leaves.
func TestTablesWithTwoLeaders(t *testing.T) {
	t.Parallel()
	for stop, writes := 1, 1; stop <= writes; stop++ {
		k := newTableKit(t, open(t, t.TempDir()))
		writes = 0
		first := k.leader(func(string) error {
			writes++
			if writes != stop {
				return nil
			}
			second := k.leader(nil)
			for _, from := range []int{20, 40} {
				k.archive(k.n.grow(1))
				k.send(second, "n1", from, from+20)
				k.nextHour()
				must(t, k.work(second))
			}
			k.wantEachRowOnce()
			writes++ // so the loop continues
			return nil
		})
		k.send(first, "n1", 0, 20)
		must(t, k.work(first))
		k.wantEachRowOnce()
		k.wantMinutes("n1", sqltable.Complete, 20*int(k.sent["n1"]))
	}
}

func TestTablesFollowEpochs(t *testing.T) {
	k := inFolder(t)
	original := k.n
	must(t, k.work(k.leader(nil)))
	for _, n := range []*testNode{
		original.upTo(2).recover(1).grow(3),
		original.upTo(3).recover(2), // it brings back an abandoned event
	} {
		k.archive(n)
		k.nextHour()
		must(t, k.work(k.leader(nil)))
		k.wantEachRowOnce()
	}

	// Only the archive has the last events of the earlier epoch.
	k.archive(k.n.grow(2))
	k.n.dropUpTo(k.n.View().Revision())
	k.archive(k.n.recover(3))
	k.nextHour()
	must(t, k.work(k.leader(nil)))
	k.wantEachRowOnce()
}

func TestTablesWaitForLostEvents(t *testing.T) {
	k := inFolder(t)
	clear(k.chains)
	w := k.leader(nil)
	flipBit(t, files(t, k.a.location, kindRecords)[0])
	says(t, k.work(w), "revisions 1 to 4", "repair")
	k.nextHour()
	must(t, k.work(w))
	k.wantEachRowOnce()
	rows, _ := tableRows[sqltable.Coverage](k, "coverage")
	says(t, rows, "partial 0 of the revisions 1 to 4")
}

func TestCheckOfTables(t *testing.T) {
	k := inFolder(t)
	check := func(w *TableWriter) error {
		_, err := w.Check(t.Context())
		return err
	}
	broken := k.leader(func(key string) error {
		if strings.HasSuffix(key, doneSuffix) {
			return errors.New("the disk is full")
		}
		return nil
	})
	says(t, k.work(broken), "full")
	must(t, check(broken))
	k.nextHour()
	says(t, check(broken), "full")

	paths, _ := filepath.Glob(filepath.Join(k.a.location, tableRoot, "events/*/*/*"))
	must(t, os.Truncate(paths[0], 100))
	w := k.leader(nil)
	must(t, k.work(w))
	must(t, check(w))
	k.wantEachRowOnce()
	k.clock = k.clock.Add(3 * time.Hour)
	says(t, check(w), "up to revision 4", "also needs --archive-parquet")

	plans := filepath.Join(k.a.location, batchRoot)
	must(t, os.WriteFile(filepath.Join(plans, durable.Name(3, planSuffix)), []byte("{"), 0o600))
	says(t, k.work(w), "is damaged")
	must(t, os.RemoveAll(plans))
	says(t, k.work(w), batchRoot+" is gone")
	must(t, os.RemoveAll(filepath.Join(k.a.location, tableRoot)))
	must(t, k.work(w))
	k.wantEachRowOnce()
}

func TestTheFirstObjectCounts(t *testing.T) {
	fast := open(t, t.TempDir())
	slow := *fast
	slow.store = beforeNew{fast.store, func(key string) error { return fast.put(t.Context(), key, []byte("fast")) }}
	if got, err := slow.createFirst(t.Context(), "plan", []byte("slow")); string(got) != "fast" {
		t.Errorf("%q counts: %v", got, err)
	}
}
