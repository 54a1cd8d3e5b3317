package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
)

// flowKit is an archive in a folder, with a clock. A policy changes at revision 100.
type flowKit struct {
	*FlowFolder
	t     *testing.T
	dir   string
	clock time.Time
}

func newFlowKit(t *testing.T) *flowKit {
	t.Parallel()
	k := &flowKit{t: t, dir: t.TempDir(), clock: time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)}
	k.FlowFolder = open(t, k.dir).Flows()
	k.MaxAge, k.Admit, k.now = DefaultFlowsMaxAge, func() error { return nil }, func() time.Time { return k.clock }
	k.Changed = func(after, upTo log.Revision) bool { return after < 100 && 100 <= upTo }
	return k
}

// pass returns the summary of the next period, which has one flow.
func (k *flowKit) pass(d time.Duration, revision log.Revision) []byte {
	var file bytes.Buffer
	from := k.clock.UnixNano()
	k.clock = k.clock.Add(d)
	f := flows.Flow{Key: flows.Key{Port: 80}, Count: 1, FirstNS: from + 1, LastNS: from + 1, FirstRevision: revision, LastRevision: revision}
	must(k.t, flows.NewWriter(&file).Write(from, k.clock.UnixNano(), []flows.Flow{f}))
	return file.Bytes()
}

func (k *flowKit) add(summary []byte) {
	k.t.Helper()
	_, err := k.Add(k.t.Context(), "w", summary)
	must(k.t, err)
}

func (k *flowKit) paths() []string {
	paths, err := filepath.Glob(filepath.Join(k.dir, flowRoot, "w", "*.flows"))
	must(k.t, err)
	return paths
}

func (k *flowKit) record() *FlowRecord {
	r, err := OpenFlows(k.t.Context(), k, "w")
	must(k.t, err)
	return r
}

// has compares the counts by revision, and the gaps.
func (k *flowKit) has(r *FlowRecord, counts map[log.Revision]uint64, gaps ...string) {
	k.t.Helper()
	got, gotGaps := map[log.Revision]uint64{}, []string(nil)
	must(k.t, r.Read(k.t.Context(), r.Span().FromNS, r.Span().ToNS, func(f *flows.Flow) error {
		got[f.FirstRevision] += f.Count
		return nil
	}, func(g flows.Gap) error {
		gotGaps = append(gotGaps, fmt.Sprint(time.Duration(g.ToNS-g.FromNS), " damaged:", g.Damaged != ""))
		return nil
	}))
	if diff := cmp.Diff(counts, got) + cmp.Diff(gaps, gotGaps); diff != "" {
		k.t.Error(diff)
	}
}

// sealed is a store that refuses deletions, and counts the keys that it lists.
type sealed struct {
	store
	listed, refused *int
}

func (s sealed) beside(root string) store { return sealed{s.store.beside(root), s.listed, s.refused} }

func (s sealed) remove(context.Context, string) error {
	*s.refused++
	return deniedError{errors.New("retained")}
}

func (s sealed) list(ctx context.Context, after string) (map[string]entry, error) {
	entries, err := s.store.list(ctx, after)
	*s.listed += len(entries)
	return entries, err
}

func (s sealed) entries(ctx context.Context, dir string) (map[string]entry, error) {
	entries, err := s.store.entries(ctx, dir)
	*s.listed += len(entries)
	return entries, err
}

func TestFlowsInAStoreThatDeletesNothing(t *testing.T) {
	k := newFlowKit(t)
	var listed, refused int
	k.log.store = sealed{k.log.store, &listed, &refused}
	k.objects = k.log.beside(flowRoot)
	const summaries = 50
	began := k.clock.UnixNano()
	for range summaries {
		summary := k.pass(time.Minute, 100)
		k.add(summary)
		k.add(summary)
	}
	if objects := len(k.paths()); objects > summaries+1 || refused != 1 || listed > 6*summaries {
		t.Errorf("%d summaries: %d objects, %d refused requests, %d listed keys", summaries, objects, refused, listed)
	}
	if span, err := k.Add(t.Context(), "w", nil); err != nil || span != (FlowSpan{began, k.clock.UnixNano()}) {
		t.Errorf("the archive has %v: %v", span, err)
	}
	k.has(k.record(), map[log.Revision]uint64{100: summaries})
	k.clock = k.clock.Add(2 * DefaultFlowsMaxAge)
	must(t, k.Sweep(t.Context()))
}

func TestMergedFlowsKeepCountsRevisionsAndGaps(t *testing.T) {
	k := newFlowKit(t)
	for i := range 6 {
		k.add(k.pass(time.Minute, log.Revision(100-min(1, max(0, 3-i)))))
	}
	early := k.record()
	k.clock = k.clock.Add(4 * time.Minute)
	for range 20 {
		summary := k.pass(5*time.Minute, 100)
		k.add(summary)
		k.add(summary) // as if the answer had got lost
	}
	want := map[log.Revision]uint64{99: 3, 100: 23}
	k.has(k.record(), want, "4m0s damaged:false")
	var read uint64
	must(t, early.Read(t.Context(), 0, math.MaxInt64, func(f *flows.Flow) error { read += f.Count; return nil }, nil))
	if read < 6 {
		t.Errorf("a reader whose objects were merged finds %d flows of 6", read)
	}

	k.clock = k.clock.Add(4 * day)
	for range 4 {
		must(t, k.Sweep(t.Context()))
	}
	if k.has(k.record(), want, "4m0s damaged:false"); len(k.paths()) != 1 {
		t.Errorf("an old day is not one object: %v", k.paths())
	}
	k.clock = k.clock.Add(DefaultFlowsMaxAge)
	if must(t, k.Sweep(t.Context())); len(k.paths()) != 0 {
		t.Errorf("too old: %v", k.paths())
	}
}

func TestDamagedFlows(t *testing.T) {
	k := newFlowKit(t)
	var last []byte
	for range 4 {
		last = k.pass(time.Minute, 1)
		k.add(last)
	}
	paths := k.paths()
	flipBit(t, paths[1])
	must(t, os.Truncate(paths[3], 5))
	k.has(k.record(), map[log.Revision]uint64{1: 2}, "1m0s damaged:true")
	k.add(last)
	k.has(k.record(), map[log.Revision]uint64{1: 3}, "1m0s damaged:true")

	_, err := k.Add(t.Context(), "w", last[:len(last)-1])
	says(t, err, "summary of node w", "cut off")
	_, err = k.List(t.Context(), "../"+root)
	says(t, err, "not the name of a node")
	early := k.pass(time.Hour, 1)
	k.clock = k.clock.Add(-time.Hour)
	_, err = k.Add(t.Context(), "w", early)
	says(t, err, "1h0m0s in the future", "clocks")
}

// Each machine with the name stops at once, and sends what it has.
func TestLastFlowsOfTwoMachinesWithOneName(t *testing.T) {
	k := newFlowKit(t)
	k.now = time.Now
	stopped, stop := context.WithCancel(t.Context())
	stop()
	for _, revision := range []log.Revision{1, 100} {
		record, err := flows.Open(flows.Config{Dir: t.TempDir(), Changed: k.Changed, Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		now, recorded := time.Now().UnixNano(), make(chan struct{})
		record.Observe(flows.Flow{Count: 2, FirstNS: now, LastNS: now, FirstRevision: revision, LastRevision: revision}, 0)
		go func() { record.Run(stopped); close(recorded) }()
		s := &FlowSender{
			Store: k, Node: "w", Record: record, Recorded: recorded, Changed: k.Changed,
			Nodes: func() int { return 1 }, Interval: time.Hour, MaxAge: day, Logger: record.Logger,
		}
		s.Run(stopped)
		must(t, record.Close())
	}
	var counts []uint64
	must(t, k.record().Read(t.Context(), 0, math.MaxInt64, func(f *flows.Flow) error { counts = append(counts, f.Count); return nil }, nil))
	if !slices.Equal(counts, []uint64{2, 2}) {
		t.Errorf("the counts are %v", counts)
	}
}

func TestAFloodDoesNotDisplaceOtherFlowsInASummary(t *testing.T) {
	k := newFlowKit(t)
	all := make([]flows.Flow, flows.MaxSummaryFlows+10)
	for i := range all {
		all[i] = flows.Flow{Key: flows.Key{SrcName: "a/flooded", Row: uint64(i)}, Count: 2}
	}
	all[len(all)-1] = flows.Flow{Key: flows.Key{SrcName: "a/quiet"}, Count: 1}
	var file bytes.Buffer
	must(t, flows.NewWriter(&file).Write(k.clock.UnixNano(), k.clock.UnixNano()+1, all))
	k.add(file.Bytes())
	counts, r := map[string]uint64{}, k.record()
	must(t, r.Read(t.Context(), r.Span().FromNS, r.Span().ToNS,
		func(f *flows.Flow) error { counts[f.SrcName] += f.Count; return nil }, func(g flows.Gap) error {
			counts["missing"] += g.Overflowed
			return nil
		}))
	if diff := cmp.Diff(map[string]uint64{"a/flooded": 2 * (flows.MaxSummaryFlows - 1), "a/quiet": 1, "missing": 20}, counts); diff != "" {
		t.Error(diff)
	}
}
