package audit

import (
	"testing"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/policy"
)

func TestDeprecatedSupposition(t *testing.T) {
	m := incident(t)
	record := &recording{flows: []flows.Flow{m.flow(6, "10.0.0.5", "10.0.0.6", 8080, false)}}
	open := parse(t, guard+"\n  - fromEntities: [cluster]")
	for _, what := range []Supposition{{Set: open}, {Delete: []policy.Ref{guardRef}}} {
		got, err := (&Auditor{Past: m}).ReplayFlows(t.Context(), record, "one", 0, 1<<62, what)
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Groups) != 1 || got.Groups[0].Was != Denied || got.Groups[0].Is != Allowed {
			t.Errorf("%+v: groups %+v, want one that is no longer denied", what, got.Groups)
		}
	}
}

// The policy guard isolates shop/db at revision 5, and has no rule for the host.
func TestDeprecatedOptions(t *testing.T) {
	m := incident(t)
	q := Question{From: "10.0.0.1", To: "shop/db", Port: Port{Protocol: 6, Number: 8080}}
	for _, byPolicy := range []bool{false, true} {
		a := &Auditor{Past: m}
		a.Options.LocalhostByPolicy = byPolicy
		why, err := a.Why(t.Context(), q, 5)
		if err != nil {
			t.Fatal(err)
		}
		if why.Answer.Allowed() == byPolicy {
			t.Errorf("by policy %t: outcome %v", byPolicy, why.Outcome)
		}
		flipped := false
		if err := a.Flips(t.Context(), q, 4, 5, func(Flip) error { flipped = true; return nil }); err != nil || flipped != byPolicy {
			t.Errorf("by policy %t: flipped %t, %v", byPolicy, flipped, err)
		}
		record := &recording{flows: []flows.Flow{m.flow(5, "10.0.0.1", "10.0.0.6", 8080, !byPolicy)}}
		replay, err := a.ReplayFlows(t.Context(), record, "one", 0, 1<<62, Supposition{})
		oneExplained := err == nil && replay.Events == 1 && replay.Unexplained == 0
		if !oneExplained || len(replay.Groups) != 0 {
			t.Errorf("by policy %t: replay %+v, %v; want one flow whose verdict stays", byPolicy, replay, err)
		}
	}
}
