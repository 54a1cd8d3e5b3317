package audit

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
)

func rowKey(c fsm.Difference) string { return c.Table.Kind + " " + c.Row().Name }

func inUTC(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339Nano) }

func TestDiffState(t *testing.T) {
	m := incident(t)
	var b strings.Builder
	for c := range fsm.Diff(m.Views[4], m.Views[10], fsm.ObjectTables()) {
		fmt.Fprintf(&b, "%d %s: %s -> %s\n", c.Revision(), rowKey(c), c.Was.Text(inUTC), c.Is.Text(inUTC))
	}
	want := `
10 policy cnp/shop/guard:  -> 2 ingress, set at revision 10
`
	got := ""
	for line := range strings.Lines(b.String()) {
		if strings.Contains(line, " policy ") {
			got += line
		}
	}
	if diff := cmp.Diff(strings.TrimLeft(want, "\n"), got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	for _, want := range []string{
		"endpoint shop/thief:  -> node one, id 3, identity 256, 10.0.0.5, fd00::5, labels app=web, incarnation 3\n",
		"3 endpoint shop/web: node one, id 1, identity 256, 10.0.0.5, fd00::5, labels app=web, incarnation 1 -> \n",
		"8 identity 258:  -> ",
	} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("no %q in:\n%s", want, b.String())
		}
	}
	if strings.Contains(b.String(), "shop/db") {
		t.Errorf("the diff lists rows that did not change:\n%s", b.String())
	}
}

// If you apply the changes to the earlier state, you get the later one.
func TestDiffIsComplete(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 5))
	m := newMemory(t)
	m.join("one", 1)
	for range 200 {
		m.churn(r)
	}
	rows := func(v fsm.View) map[string]string {
		out := map[string]string{}
		// The diff to an empty state lists the whole state.
		for c := range fsm.Diff(fsm.View{}, v, fsm.ObjectTables()) {
			out[rowKey(c)] = c.Is.Text(inUTC)
		}
		return out
	}
	for range 60 {
		from, to := r.IntN(len(m.Views)), r.IntN(len(m.Views))
		have := rows(m.Views[from])
		for c := range fsm.Diff(m.Views[from], m.Views[to], fsm.ObjectTables()) {
			key, was, is := rowKey(c), c.Was.Text(inUTC), c.Is.Text(inUTC)
			if have[key] != was {
				t.Errorf("%s was %q, not %q", key, have[key], was)
			}
			have[key] = is
			if is == "" {
				delete(have, key)
			}
		}
		if diff := cmp.Diff(rows(m.Views[to]), have); diff != "" {
			t.Fatalf("from %d to %d (-want +got):\n%s", from, to, diff)
		}
		diffTables(t, m, from, to)
	}
}

func diffTables(t *testing.T, m *memory, from, to int) {
	t.Helper()
	build := func(at int) *projections.Tables {
		tables, err := projections.Build(m.Views[at], "one")
		if err != nil {
			return &projections.Tables{}
		}
		return tables
	}
	was, is := build(from), build(to)
	have := map[abi.PolicyKey]abi.PolicyValue{}
	for row := range was.Policy.All() {
		have[row.Key] = row.Value
	}
	if err := projections.DiffTable(&was.Policy, &is.Policy, func(was, is *projections.PolicyRow) error {
		if is == nil {
			delete(have, was.Key)
			return nil
		}
		if was != nil && was.Value == is.Value {
			t.Error("the diff lists a row that did not change")
		}
		have[is.Key] = is.Value
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	want := map[abi.PolicyKey]abi.PolicyValue{}
	for row := range is.Policy.All() {
		want[row.Key] = row.Value
	}
	if len(have) != len(want) {
		t.Fatalf("%d rows, want %d", len(have), len(want))
	}
	for k, v := range want {
		if have[k] != v {
			t.Fatalf("%+v: %+v, want %+v", k, have[k], v)
		}
	}
}
