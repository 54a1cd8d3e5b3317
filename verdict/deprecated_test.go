package verdict_test

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

func TestDeprecatedFacts(t *testing.T) {
	state, addr := state(t), netip.MustParseAddr("203.0.113.7")
	observe(t, state, "dns", "example.org.", addr.String(), 1000)
	view := state.View()
	logged := verdict.Fact{Name: "example.org.", Addr: addr, ExpiresNS: 1000, Revision: view.Revision()}
	more := verdict.Fact{Name: "new.example.com.", Addr: addr, ExpiresNS: 2000}
	same := func(what string, want, got any) {
		t.Helper()
		if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Addr{}), cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
	}
	q := ask(t, view, "dns", addr.String(), "443/tcp").Question
	q.TimeNS, q.More = 1500, []verdict.Fact{more}
	a, err := verdict.Ask(view, verdict.Projected(view), q)
	if err != nil || !a.Allowed() {
		t.Fatalf("%+v, %v; want allowed by More", a, err)
	}
	known := []verdict.KnownFact{{Fact: logged, Standing: verdict.Expired}, {Fact: more, Standing: verdict.Admits}}
	same("Facts", known, a.Egress.Facts)
	same("Admitting", known[1:], a.Egress.Admitting())
	same("More", q.More, a.More)

	e := q.From.Endpoint
	same("FactsOf", []verdict.Fact{logged}, verdict.FactsOf(view, e, addr))
	same("FactsOfName", []verdict.Fact{logged}, verdict.FactsOfName(view, e, logged.Name))
	joined := verdict.Join([]verdict.Fact{logged}, q.More)
	same("Join", []verdict.Fact{logged, more}, joined)
	tables, err := projections.BuildEndpoint(view, e.Ref)
	if err != nil {
		t.Fatal(err)
	}
	same("Admit", []uint64{a.Egress.Row.Key.Class}, verdict.Admit(tables, a.Egress.Table, joined, q.TimeNS))

	q.To = verdict.Party{Name: more.Name}
	a, err = verdict.Ask(view, verdict.Projected(view), q)
	if err != nil || !a.Allowed() {
		t.Fatalf("%+v, %v; want the name allowed by More", a, err)
	}
	same("Known", q.More, a.Name.Known)
}

func TestDeprecatedLocalhostByPolicy(t *testing.T) {
	view := two(t)
	q := ask(t, view, "192.0.2.1", "web", "22/tcp").Question
	for _, byPolicy := range []bool{false, true} {
		opts := projections.Options{LocalhostByPolicy: byPolicy} //nolint:staticcheck // the test is about this type
		a, err := verdict.Ask(view, func(e *fsm.Endpoint) (*projections.Tables, error) { return opts.Build(view, e.Node) }, q)
		if err != nil || a.Allowed() == byPolicy {
			t.Errorf("by policy %t: %+v, %v", byPolicy, a, err)
		}
	}
}
