// Package past compares varve's answers about the past with those of a simple replay that shares no code with
// it. It uses a long history, written with crashes, restarts and compactions.
package past

import (
	"errors"
	"flag"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var (
	eventsFlag = flag.Int("events", 10_000, "how long the history is; 1000000 takes some ten minutes")
	killsFlag  = flag.Int("kills", 5, "how often its writer is killed")
)

// samples is the number of revisions at which states are compared.
const samples = 12

// walk has the results of a replay of all events.
type walk struct {
	groupBegan log.Revision // of the last atomic group

	head    log.Revision
	digests map[log.Revision]log.Hash          // digests of the state at the samples
	lines   map[log.Revision]map[string]string // the model's text of the state
	times   map[log.Revision]int64
	flips   [][]audit.Flip // changes of the verdict, for each question
	random  *rand.Rand
}

func TestALongHistoryWithCrashes(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(testseed.Get(t), 0))
	dir := t.TempDir()
	writeWithCrashes(t, dir, random)

	archive, err := past.OpenArchive(t.Context(), dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer archive.History.Close()
	m := shape(*eventsFlag)
	if head, _ := archive.History.Last(); int(head) != m.Events {
		t.Fatalf("the history ends at revision %d, %d events were appended", head, m.Events)
	}
	questions := drawQuestions(m, random)
	began := time.Now()
	w := walkAll(t, archive, m, questions, random)
	t.Logf("walked over %d events in %s", m.Events, time.Since(began).Round(time.Millisecond))

	began = time.Now()
	v, err := archive.Verify(t.Context(), archive.History, w.head)
	if err != nil || v.Digest != w.digests[w.head] {
		t.Errorf("verify: %+v, %v; want digest %s", v, err, w.digests[w.head])
	}
	t.Logf("verified in %s, %d checkpoints among them", time.Since(began).Round(time.Millisecond), v.Checkpoints)
	w.checkStates(t, archive)
	w.checkAnswers(t, archive, questions)
}

// writeWithCrashes writes the history with several writers. All but the last are killed at some moment.
func writeWithCrashes(t *testing.T, dir string, random *rand.Rand) {
	t.Helper()
	perGroup := max(60, *eventsFlag/1000) / 2
	share := *eventsFlag / perGroup / (*killsFlag + 1)
	acked := log.Revision(0)
	for range *killsFlag {
		end := runWriter(t, job{dir: dir, events: *eventsFlag, seed: random.Uint64()},
			afterAcks(1+random.IntN(2*share)), time.Duration(random.Int64N(int64(50*time.Millisecond))))
		acked = max(acked, end.acked)
		t.Logf("killed after revision %d, doing %s", end.acked, end.doing)
		if end.done {
			break
		}
	}
	if end := runWriter(t, job{dir: dir, events: *eventsFlag, seed: random.Uint64()}, never, 0); !end.done {
		t.Fatalf("the last writer ended after revision %d", end.acked)
	}
	if acked == 0 {
		t.Error("nothing was ever acknowledged before a kill: the test shows nothing")
	}
}

// drawQuestions returns questions about random pairs of endpoints. Most pairs are in the same namespace.
func drawQuestions(m genhistory.Mix, random *rand.Rand) []audit.Query {
	pod := func(i int) string { return fmt.Sprintf("team-%d/web-%d", i%m.Namespaces, i) }
	port := audit.Port{Protocol: 6, Number: 80}
	var out []audit.Query
	for range 3 {
		a := random.IntN(m.Endpoints)
		b := (a + m.Namespaces*(1+random.IntN(m.Endpoints/m.Namespaces-1))) % m.Endpoints
		out = append(out, audit.Query{From: named(pod(a)), To: named(pod(b)), Port: port}, audit.Query{From: named(genhistory.Address(b, m.Nodes).String()), To: named(pod(a)), Port: port})
	}
	a, b := random.IntN(m.Endpoints), random.IntN(m.Endpoints)
	return append(out, audit.Query{From: named(pod(a)), To: named(pod(b)), Port: port},
		audit.Query{From: named(pod(a)), To: named("192.0.2.200"), Port: audit.Port{Protocol: 6, Number: 443}})
}

// walkAll reads all records. It compares each with the expected event of the history, and applies it to the
// model and to a State.
func walkAll(t *testing.T, archive *past.Archive, m genhistory.Mix, questions []audit.Query, random *rand.Rand) *walk {
	t.Helper()
	w := &walk{
		head: log.Revision(m.Events), digests: map[log.Revision]log.Hash{}, lines: map[log.Revision]map[string]string{},
		times: map[log.Revision]int64{}, flips: make([][]audit.Flip, len(questions)), random: random,
	}
	w.digests[w.head] = log.Hash{}
	for len(w.digests) < samples {
		w.digests[1+log.Revision(random.IntN(m.Events))] = log.Hash{}
	}
	simple, state := newModel(m.Cluster), fsm.New(m.Cluster)
	outcomes := make([]audit.Outcome, len(questions))
	for i, q := range questions {
		outcomes[i] = simple.outcome(q)
	}
	next, stop := iter.Pull2(m.From(0))
	defer stop()
	last, group := log.Revision(0), restoreplan.Group{}
	err := archive.History.Read(t.Context(), 1, w.head, func(r log.Record) error {
		e, err := eventOf(&r, next)
		if err != nil {
			return err
		}
		if last++; r.Revision != last {
			return fmt.Errorf("revision %d follows %d", r.Revision, last-1)
		}
		if _, _, err := state.Apply(slices.Clone(r.Event)); err != nil {
			return err
		}
		if err := simple.apply(r.Revision, e); err != nil {
			return err
		}
		if now := restoreplan.GroupOf(&r); !now.Same(group) {
			group, w.groupBegan = now, r.Revision
		}
		for i, q := range questions {
			if now := simple.outcome(q); now != outcomes[i] {
				w.addFlip(i, audit.Flip{Revision: r.Revision, TimeNS: r.TimeNS, Before: outcomes[i], After: now})
				outcomes[i] = now
			}
		}
		if _, sample := w.digests[r.Revision]; sample {
			w.digests[r.Revision], w.lines[r.Revision], w.times[r.Revision] = state.View().Digest(), simple.lines(), r.TimeNS
		}
		return nil
	})
	if err != nil || last != w.head {
		t.Fatalf("the walk ended at revision %d of %d: %v", last, w.head, err)
	}
	return w
}

// eventOf returns a record's event. It must be the next event of the history, except for the time, which the
// log has set.
func eventOf(r *log.Record, next func() (*eventpb.Event, error, bool)) (*eventpb.Event, error) {
	want, err, ok := next()
	if err != nil || !ok {
		return nil, fmt.Errorf("revision %d: the mix has no such event: %w", r.Revision, err)
	}
	got, err := log.Unmarshal(slices.Clone(r.Event))
	if err != nil {
		return nil, err
	}
	want.TimeUnixNs = got.TimeUnixNs
	if r.Outcome != log.OutcomeApplied || r.TimeNS < got.TimeUnixNs || !proto.Equal(want, got) {
		return nil, fmt.Errorf("revision %d is %v, of outcome %d; the mix has %v there", r.Revision, got, r.Outcome, want)
	}
	return got, nil
}

// checkStates compares the states at the samples, and the differences between them.
func (w *walk) checkStates(t *testing.T, archive *past.Archive) {
	t.Helper()
	all := slices.Sorted(maps.Keys(w.digests))
	var cold, near []time.Duration
	views := map[log.Revision]fsm.View{}
	for _, at := range all {
		fresh := past.New(past.Config{Log: past.HistoryLog{History: archive.History}, Cluster: archive.Cluster, Checkpoints: archive.History})
		began := time.Now()
		v, err := fresh.View(t.Context(), at)
		cold = append(cold, time.Since(began))
		if err != nil || v.Digest() != w.digests[at] || v.TimeNS() != w.times[at] {
			t.Fatalf("revision %d: digest %s, want %s; %v", at, v.Digest(), w.digests[at], err)
		}
		if diff := compare(w.lines[at], linesOf(v)); diff != "" {
			t.Fatalf("revision %d (-simple +fsm):\n%.4000s", at, diff)
		}
		views[at] = v
		for _, back := range []log.Revision{1, 30, 500} {
			began = time.Now()
			if _, err := fresh.View(t.Context(), at-min(at, back)); err != nil {
				t.Fatal(err)
			}
			near = append(near, time.Since(began))
		}
	}
	t.Logf("cold: %s; near: %s", spread(cold), spread(near))
	for range samples {
		a, b := all[w.random.IntN(len(all))], all[w.random.IntN(len(all))]
		w.checkDiff(t, views[min(a, b)], views[max(a, b)])
	}
}

// addFlip notes a flip of a question. An atomic group has at most one.
func (w *walk) addFlip(question int, f audit.Flip) {
	all := w.flips[question]
	if n := len(all) - 1; n >= 0 && all[n].Revision >= w.groupBegan {
		f.Before, all = all[n].Before, all[:n]
	}
	if f.Before != f.After {
		all = append(all, f)
	}
	w.flips[question] = all
}

func spread(all []time.Duration) string {
	slices.Sort(all)
	return fmt.Sprintf("median %s, most %s", all[len(all)/2].Round(time.Millisecond/10), all[len(all)-1].Round(time.Millisecond/10))
}

// identityNumber matches the number of an identity. The model knows only the identity's labels.
var identityNumber = regexp.MustCompile(`identity \d+`)

// checkDiff compares the names of the objects that changed between two samples.
func (w *walk) checkDiff(t *testing.T, was, is fsm.View) {
	t.Helper()
	want := map[string]bool{}
	before, after := w.lines[was.Revision()], w.lines[is.Revision()]
	for _, of := range []map[string]string{before, after} {
		for key := range of {
			if before[key] != after[key] {
				want[key] = true
			}
		}
	}
	got := map[string]bool{}
	inUTC := func(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339Nano) }
	for c := range fsm.Diff(was, is, fsm.ObjectTables()) {
		key := c.Table.Kind + " " + c.Row().Name
		if _, known := before[key]; !known {
			if _, known = after[key]; !known {
				continue // the model does not include nodes and identities
			}
		}
		if identityNumber.ReplaceAllString(c.Was.Text(inUTC), "") != identityNumber.ReplaceAllString(c.Is.Text(inUTC), "") || want[key] {
			got[key] = true
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("between revisions %d and %d (-simple +diff):\n%.4000s", was.Revision(), is.Revision(), diff)
	}
}

// checkAnswers compares the answers of `audit why` and `audit bisect` with the replay.
func (w *walk) checkAnswers(t *testing.T, archive *past.Archive, questions []audit.Query) {
	t.Helper()
	a := &audit.Auditor{Past: archive.Past}
	var all, one []time.Duration
	flips := 0
	for i, q := range questions {
		var found []audit.Flip
		began := time.Now()
		if err := a.Flips(t.Context(), q, 0, w.head, func(f audit.Flip) error { found = append(found, f); return nil }); err != nil {
			t.Fatal(err)
		}
		all = append(all, time.Since(began))
		if diff := cmp.Diff(w.flips[i], found); diff != "" {
			t.Fatalf("%+v: bisect (-simple +found):\n%.4000s", q, diff)
		}
		flips += len(found)
		for range 4 {
			at := log.Revision(w.random.IntN(int(w.head) + 1))
			began = time.Now()
			w.checkWhy(t, a, q, at, found)
			one = append(one, time.Since(began))
			next, err := a.NextFlip(t.Context(), q, at, w.head)
			if err != nil {
				t.Fatal(err)
			}
			if want := after(found, at); !cmp.Equal(next, want) {
				t.Errorf("%+v: the first flip after %d is %+v, want %+v", q, at, next, want)
			}
		}
	}
	if flips < len(questions) {
		t.Errorf("%d flips of %d questions: the histories show little", flips, len(questions))
	}
	t.Logf("%d flips; bisect --all: %s; why: %s", flips, spread(all), spread(one))
}

// checkWhy compares one answer, and the event that it names as the last change.
func (w *walk) checkWhy(t *testing.T, a *audit.Auditor, q audit.Query, at log.Revision, flips []audit.Flip) {
	t.Helper()
	outcome, last := audit.Absent, upTo(flips, at)
	if last != nil {
		outcome = last.After
	} else if len(flips) > 0 {
		outcome = flips[0].Before
	}
	why, err := a.Why(t.Context(), q, at)
	var gone *audit.AbsentError
	switch {
	case errors.As(err, &gone):
		lastSeen := log.Revision(0)
		if last != nil {
			lastSeen = last.Revision - 1
		}
		if outcome != audit.Absent || gone.LastSeen != lastSeen {
			t.Errorf("%+v at %d: %v; want %s, last seen at %d", q, at, err, outcome, lastSeen)
		}
	case err != nil:
		t.Errorf("%+v at %d: %v", q, at, err)
	case why.Outcome != outcome || !cmp.Equal(why.Flip, last, cmpopts.IgnoreFields(audit.Flip{}, "Blamed")): // a search blames nothing
		t.Errorf("%+v at %d: %s since %+v, want %s since %+v", q, at, why.Outcome, why.Flip, outcome, last)
	}
}

func upTo(flips []audit.Flip, at log.Revision) (last *audit.Flip) {
	for i := range flips {
		if flips[i].Revision <= at {
			last = &flips[i]
		}
	}
	return last
}

func after(flips []audit.Flip, at log.Revision) *audit.Flip {
	for i := range flips {
		if flips[i].Revision > at {
			return &flips[i]
		}
	}
	return nil
}

// named parses one end of a query.
func named(words string) peerref.Name {
	n, err := peerref.Parse(words)
	if err != nil {
		panic(err)
	}
	return n
}
