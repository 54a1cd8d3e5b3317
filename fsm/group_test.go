package fsm

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func (f *fold) group(events ...*eventpb.Event) []log.Result {
	f.t.Helper()
	var all [][]byte
	for _, e := range events {
		all = append(all, marshal(f.t, e))
	}
	records, results, err := f.ApplyGroup(all)
	if err != nil {
		f.t.Fatal(err)
	}
	f.records = append(f.records, records...)
	return results
}

func outcomes(results []log.Result) []log.Outcome {
	var out []log.Outcome
	for _, r := range results {
		out = append(out, r.Outcome)
	}
	return out
}

func TestGroupIsAppliedAsAWholeOrNotAtAll(t *testing.T) {
	const (
		applied, rejected, conflict = log.OutcomeApplied, log.OutcomeRejected, log.OutcomeConflict
		repeat, aborted             = log.OutcomeRepeat, log.OutcomeAborted
	)
	for name, c := range map[string]struct {
		events []*eventpb.Event
		want   []log.Outcome
		reason string
	}{
		"all": {
			[]*eventpb.Event{setNamespace("a", nil), setNamespace("b", nil)},
			[]log.Outcome{applied, applied}, "",
		},
		"each needs the previous one": {
			[]*eventpb.Event{setNamespace("a", nil, expect(0)), setNamespace("a", nil, expect(5)), deleteNamespace("a"), setNamespace("a", nil, expect(0))},
			[]log.Outcome{applied, applied, applied, applied}, "",
		},
		"a conflict with the state": {
			[]*eventpb.Event{setNamespace("a", nil), setNamespace("shop", nil, expect(1))},
			[]log.Outcome{aborted, conflict}, "stream namespace/shop: it is at revision 3, but revision 1 was expected",
		},
		"a conflict within the group": {
			[]*eventpb.Event{setNamespace("a", nil), setNamespace("a", nil, expect(0)), setNamespace("b", nil)},
			[]log.Outcome{aborted, conflict, aborted}, "stream namespace/a: it is at revision 5, but revision 0 was expected",
		},
		"a rejection": {
			[]*eventpb.Event{setNamespace("shop", labels("a", "b")), setNamespace("a", nil), deleteNamespace("nowhere")},
			[]log.Outcome{aborted, aborted, rejected}, `namespace "nowhere": does not exist`,
		},
		"with a repeat of an applied event": {
			[]*eventpb.Event{setNamespace("shop", nil, id("first")), setNamespace("a", nil)},
			[]log.Outcome{repeat, applied}, "",
		},
		"with a repeat of a rejected event": {
			[]*eventpb.Event{setNamespace("a", nil), deleteNamespace("gone", id("second"))},
			[]log.Outcome{aborted, repeat}, `namespace "gone": does not exist`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFold(t)
			f.ok(join("n1", nil), create("n1", "shop", "web", 1, "10.0.0.1", labels("app", "web")), setNamespace("shop", nil, id("first")))
			f.do(deleteNamespace("gone", id("second")))
			before := f.View()
			results := f.group(c.events...)
			if got := outcomes(results); !slices.Equal(got, c.want) {
				t.Fatalf("outcomes %v, want %v: %+v", got, c.want, results)
			}
			if !slices.ContainsFunc(results, func(r log.Result) bool { return r.Reason == c.reason }) {
				t.Errorf("%+v: want the reason %q", results, c.reason)
			}
			if !slices.Contains(c.want, aborted) {
				return
			}
			sameViews(t, "after a group that was refused", f.View(), before)
			for _, r := range results {
				if r.Head != before.Revision() || r.Outcome != conflict && r.Outcome != repeat && r.Revision != 0 {
					t.Errorf("%+v: nothing was recorded after revision %d", r, before.Revision())
				}
				if r.Outcome == aborted && !strings.HasSuffix(r.Reason, c.reason) {
					t.Errorf("aborted since %q, want %q in it", r.Reason, c.reason)
				}
			}
			// The journal continues as if the group had never come.
			f.ok(setNamespace("later", nil))
			if changes, ok := f.View().ChangesSince(before); !ok || len(changes) != 1 {
				t.Errorf("changes %v, %v; want that of the next event", changes, ok)
			}
		})
	}
}

// If a history is applied in groups, replaying its records one by one gives the same state.
// That is how the past is computed.
func TestGroupsReplayAsTheirRecords(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		history := drawHistory(t)
		s, byRecord := New(testCluster), New(testCluster)
		for len(history) > 0 {
			n := rapid.IntRange(1, min(4, len(history))).Draw(t, "group")
			records, results, err := s.ApplyGroup(history[:n])
			if err != nil || len(results) != n {
				t.Fatalf("%d results of %d: %v", len(results), n, err)
			}
			for _, want := range records {
				got, _, err := byRecord.Apply(want.Event)
				if err != nil || got.Revision != want.Revision || got.Outcome != want.Outcome || got.Chain != want.Chain || got.TimeNS != want.TimeNS {
					t.Fatalf("by itself %+v, %v; in its group %+v", got, err, want)
				}
			}
			history = history[n:]
		}
		sameViews(t, "by records", byRecord.View(), s.View())
		if !sameTree(s.owners, byRecord.owners) || !sameTree(s.byLabels, byRecord.byLabels) || !sameTree(s.dnsAddrCount, byRecord.dnsAddrCount) || s.requestIndex.used != byRecord.requestIndex.used {
			t.Fatal("the indexes differ")
		}
	})
}
