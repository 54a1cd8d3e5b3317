package past

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func pastOf(f *memlog.Log) *Past {
	return New(Config{Log: notRunning{f}, Cluster: f.Cluster, Checkpoints: f})
}

// WhyText returns all of an audit's answer, or its error. p is a *Past or a *Narrow. The package audit imports this one,
// so the external tests set the function.
var WhyText func(t *testing.T, p any, at log.Revision, from, to string) string

// askNarrow compares the answer of a Narrow with that of a whole Past. It reports whether a partial state has given it.
func askNarrow(t *testing.T, f *memlog.Log, whole *Past, at log.Revision, from, to string) bool {
	t.Helper()
	n := pastOf(f).Narrow(at, fsm.ParseEndpointRef(from), fsm.ParseEndpointRef(to))
	if got, want := WhyText(t, n, at, from, to), WhyText(t, whole, at, from, to); got != want {
		t.Fatalf("%s to %s at %d:\ngot  %s\nwant %s", from, to, at, got, want)
	}
	_, partial := n.known[at]
	return partial
}

func everyKind(t *testing.T, seed uint64, checkpointEvery int) (*memlog.Log, []fsm.View) {
	t.Helper()
	h, err := genhistory.EveryKind(seed, 400)
	if err != nil {
		t.Fatal(err)
	}
	f := memlog.Of(t, h.Records, h.Views)
	for at := checkpointEvery; at < len(h.Views); at += checkpointEvery {
		f.Checkpoint(h.Views[at])
	}
	return f, h.Views
}

func TestNarrowAnswersAsTheWholeStateForEveryKindOfEvent(t *testing.T) {
	t.Parallel()
	const seeds, questions = 2, 25
	partial := 0
	for seed := range uint64(seeds) {
		f, _ := everyKind(t, seed, 25)
		r, whole := rand.New(rand.NewPCG(seed, 1)), pastOf(f)
		for range questions {
			from, to := genhistory.Pods[r.IntN(len(genhistory.Pods))], genhistory.Pods[r.IntN(len(genhistory.Pods))]
			if askNarrow(t, f, whole, log.Revision(1+r.IntN(len(f.Records))), from, to) {
				partial++
			}
		}
	}
	if t.Log(partial); partial < seeds*questions/4 {
		t.Errorf("only %d answers came from a partial state, so the test proves little", partial)
	}
}

// churning returns a history in which identities are freed, and their labels come again.
func churning(t *testing.T, seed uint64, events, checkpointEvery int) *memlog.Log {
	t.Helper()
	m := genhistory.Mix{
		Seed: seed, Cluster: "bench", Events: events, Nodes: 3, Namespaces: 12, Endpoints: 120, Apps: 300, Policies: 120, Names: 20,
	}
	f := memlog.New(t, m.Cluster)
	f.Views = nil
	for e, err := range m.From(0) {
		if err != nil {
			t.Fatal(err)
		}
		e.TimeUnixNs += int64(len(f.Records)) * int64(time.Second)
		if len(f.Records)%50 != 0 { // requests are most of a checkpoint
			e.RequestId = ""
		}
		event, err := log.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := f.Apply(event); err != nil {
			t.Fatal(err)
		}
		if len(f.Records)%checkpointEvery == 0 {
			f.Checkpoint(f.View())
		}
	}
	return f
}

func TestNarrowAnswersAsTheWholeStateWhileIdentitiesChange(t *testing.T) {
	t.Parallel()
	const questions = 8
	f, r, partial := churning(t, 1, 24_000, 6000), rand.New(rand.NewPCG(1, 1)), 0
	whole := pastOf(f)
	pod := func(i int) string { return fmt.Sprintf("team-%d/web-%d", i%12, i) }
	for i := range questions {
		if askNarrow(t, f, whole, log.Revision(3000*i+1+r.IntN(3000)), pod(r.IntN(120)), pod(r.IntN(120))) {
			partial++
		}
	}
	if partial < questions {
		t.Errorf("only %d of %d answers came from a partial state", partial, questions)
	}
	// Each identity of a namespace exists for just as long as in the whole state.
	ref := fsm.ParseEndpointRef(pod(0))
	lives := func(v fsm.View) (out []string) {
		for id := range v.Identities() {
			if name, _ := id.Labels.Get("k8s", "io.kubernetes.pod.namespace"); name == ref.Namespace {
				out = append(out, fmt.Sprint(id.Labels, id.Revision, id.ReleasedRevision, id.Refs))
			}
		}
		return slices.Sorted(slices.Values(out))
	}
	n := pastOf(f).Narrow(0, ref)
	for at := log.Revision(17_000); at < 18_000; at += 37 {
		if v, err := n.partial(t.Context(), at); err != nil || !slices.Equal(lives(v), lives(whole.must(t, at))) {
			t.Fatalf("revision %d: the identities differ, or %v", at, err)
		}
	}
}

// A partial state is made of no checkpoint that the whole state would skip.
func TestNarrowChecksTheDigestOfAllRows(t *testing.T) {
	t.Parallel()
	const at, from, to = 1900, "team-0/web-0", "team-0/web-12"
	f := churning(t, 2, 2000, 1000)
	whole := pastOf(f)
	WhyText(t, whole, at, from, to)
	if !askNarrow(t, f, whole, at, from, to) {
		t.Fatal("the answer did not come from a partial state")
	}
	for name, edit := range map[string]func(*eventpb.SnapshotRecord) *uint64{
		"identity": func(r *eventpb.SnapshotRecord) *uint64 { return &orNew(r.GetIdentity()).Revision },
		"endpoint": func(r *eventpb.SnapshotRecord) *uint64 { return &orNew(r.GetEndpoint()).CreatedRevision },
		"policy":   func(r *eventpb.SnapshotRecord) *uint64 { return &orNew(r.GetPolicy()).CreatedRevision },
		"name":     func(r *eventpb.SnapshotRecord) *uint64 { return &orNew(r.GetName()).Revision },
		"request":  func(r *eventpb.SnapshotRecord) *uint64 { return &orNew(r.GetRequest()).Revision },
	} {
		for checkpoint, real := range f.Snapshots {
			f.Snapshots[checkpoint] = rewritten(t, real, nil, func(r *eventpb.SnapshotRecord) {
				if revision := edit(r); *revision > 1 && !bytes.Contains([]byte(r.String()), []byte("team-0")) {
					*revision--
				}
			})
			if askNarrow(t, f, whole, at, from, to) {
				t.Errorf("checkpoint %d was used with a forged %s", checkpoint, name)
			}
			f.Snapshots[checkpoint] = real
		}
	}
}

func orNew[T any](p *T) *T {
	if p == nil {
		return new(T)
	}
	return p
}

// The chain covers neither the outcome of a record nor its time.
func TestNarrowFindsForgedRecords(t *testing.T) {
	t.Parallel()
	f := churning(t, 2, 2000, 1000)
	own := 1000 + slices.IndexFunc(f.Records[1000:], func(r log.Record) bool {
		return bytes.HasPrefix(log.PeekStream(r.Event), []byte("policy/cnp/team-0/"))
	})
	genuine := f.Records
	for _, forge := range []func(r []log.Record){
		func(r []log.Record) { r[own].Outcome = log.OutcomeRejected },
		func(r []log.Record) { r[1899].TimeNS++ },
	} {
		f.Records = slices.Clone(genuine)
		forge(f.Records)
		if _, err := pastOf(f).Narrow(1900, fsm.ParseEndpointRef("team-0/web-0")).View(t.Context(), 1900); !errors.Is(err, log.ErrCorrupt) {
			t.Errorf("got %v, want ErrCorrupt", err)
		}
	}
}
