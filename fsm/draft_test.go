package fsm

import (
	"errors"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/log"
)

// A Draft has the rows that the log will have, and accepts what the log will accept. It
// does not change the View that it was made from.
func TestDraft(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := New(testCluster)
		applyAll(t, s, drawHistory(t))
		at := s.View()
		digest := at.Digest()
		d := at.Draft()
		seen := []View{at}
		for range rapid.IntRange(1, 20).Draw(t, "facts") {
			e := drawEvent(t, d.View())
			e.RequestId, e.Session, e.SessionSeq, e.JournalSeq, e.ExpectedRevision = "", 0, 0, 0, nil
			e.TimeUnixNs = at.TimeNS()
			b, err := log.Marshal(e)
			if err != nil {
				t.Fatal(err)
			}
			refused := d.Apply(b)
			seen = append(seen, d.View())
			if errors.Is(refused, ErrNeedsLog) {
				continue
			}
			_, r, err := s.Apply(b)
			if err != nil {
				t.Fatal(err)
			}
			if (refused == nil) != (r.Outcome == log.OutcomeApplied) {
				t.Fatalf("%v: the draft returns %v, but the log %q", e, refused, r.Reason)
			}
		}
		draft, recorded := d.View(), s.View()
		type rows struct {
			Nodes      []*Node
			Endpoints  []*Endpoint
			Names      []*Name
			Identities []*Identity
		}
		rowsOfView := func(v View) rows {
			return rows{slices.Collect(v.Nodes()), slices.Collect(v.Endpoints()), slices.Collect(v.Names()), slices.Collect(v.Identities())}
		}
		opts := append(slices.Clone(compareContents), cmpopts.IgnoreFields(Endpoint{}, "Created", "Revision", "IdentityRevision"),
			cmpopts.IgnoreFields(Node{}, "Revision"), cmpopts.IgnoreFields(Identity{}, "ReleasedRevision"))
		if diff := cmp.Diff(rowsOfView(recorded), rowsOfView(draft), opts...); diff != "" {
			t.Fatalf("(-recorded +draft):\n%s", diff)
		}
		if draft.Digest() != digest || at.Digest() != digest || draft.Revision() != at.Revision() || draft.Chain() != at.Chain() {
			t.Fatal("a draft has changed what its View says about the log")
		}
		if !slices.Equal(draft.TableHashes(), at.TableHashes()) || !slices.Equal(Resume(draft).View().TableHashes(), at.TableHashes()) {
			t.Fatal("table hashes or a resumed state have facts that are not in the log")
		}
		seen = append(seen, recorded)
		checkChanges(t, rapid.SampledFrom(seen).Draw(t, "from"), rapid.SampledFrom(seen).Draw(t, "to"))
	})
}

// checkChanges checks that ChangesSince lists every endpoint and node that differs.
func checkChanges(t *rapid.T, from, to View) {
	changes, ok := to.ChangesSince(from)
	if !ok {
		if to.Revision() >= from.Revision() {
			t.Fatalf("no changes from revision %d to %d", from.Revision(), to.Revision())
		}
		return
	}
	listed := map[EndpointRef]bool{}
	nodes := map[string]bool{}
	for _, c := range changes {
		if c.Kind == ChangeEndpoint {
			listed[c.Endpoint()] = true
		}
		if c.Kind == ChangeNode {
			nodes[c.Name()] = true
		}
	}
	for _, pair := range [][2]View{{from, to}, {to, from}} {
		for e := range pair[0].Endpoints() {
			if other, _ := pair[1].Endpoint(e.Ref); other != e && !listed[e.Ref] {
				t.Fatalf("endpoint %s changed, but is not listed", e.Ref)
			}
		}
		for n := range pair[0].Nodes() {
			if other, _ := pair[1].Node(n.Name); !sameButCounters(n, other) && !nodes[n.Name] {
				t.Fatalf("node %s changed, but is not listed", n.Name)
			}
		}
	}
}

func BenchmarkDraft(b *testing.B) {
	f := base(b)
	for i := range 20000 {
		f.ok(create("n1", "default", "e"+addr(i), 1, addr(i), labels("app", "web")))
	}
	e := marshal(b, create("n1", "default", "new", 1, "10.250.0.1", labels("app", "web")))
	v := f.View()
	for b.Loop() {
		if err := v.Draft().Apply(e); err != nil {
			b.Fatal(err)
		}
	}
}
