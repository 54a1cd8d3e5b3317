package reference_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/gentiers"
	"github.com/varve-net/varve/internal/testkit/reference"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

func question(p gentiers.Probe) verdict.Question {
	q := verdict.Question{
		From: verdict.Party{Endpoint: p.Subject.Endpoint, Addr: p.Own}, To: verdict.Party{Endpoint: p.Other.Endpoint, Addr: p.Addr},
		Protocol: p.Protocol, Port: p.Port,
	}
	if p.Direction == policy.Ingress {
		q.From, q.To = q.To, q.From
	}
	for _, name := range p.Other.Names {
		q.ExtraLearned = append(q.ExtraLearned, verdict.LearnedAddress{Name: name, Addr: p.Addr, ExpiresNS: fsm.UntilClosed})
	}
	return q
}

// summary is what both implementations must agree on.
func summary(v reference.Verdict) string {
	return fmt.Sprintf("passes %t, audited %t, by %q, after %q", v.Passes, v.Audited, v.Rule, v.PassedBy)
}

func summaryOf(s *verdict.Side) string {
	name := func(r verdict.Rule) string { return fmt.Sprintf("%s %s[%d]", r.Policy, r.Section, r.Index) }
	v := reference.Verdict{Passes: s.Allowed, Audited: s.Audited}
	for _, r := range s.Rules {
		if r.Tier != policy.TierNetworkPolicy {
			v.Rule += name(r)
		}
	}
	for _, r := range s.PassedBy {
		v.PassedBy = append(v.PassedBy, name(r))
	}
	return summary(v)
}

// explanations returns the verdicts that may explain a probe. Learned names are looked up only if they could change
// something. So the verdict without them is as good, if the packet has the same fate.
func explanations(ref *reference.Cluster, p gentiers.Probe) []string {
	want := ref.Decide(p.Connection)
	p.Other.Names = nil
	if v := ref.Decide(p.Connection); v.Passes == want.Passes && v.Audited == want.Audited {
		return []string{summary(want), summary(v)}
	}
	return []string{summary(want)}
}

// asker returns a function that gives the verdict of the probe's subject, from complete tables.
func asker(t *rapid.T, view fsm.View) func(gentiers.Probe, verdict.Question) *verdict.Side {
	built := map[string]*projections.Tables{}
	tables := func(e *fsm.Endpoint) (t *projections.Tables, err error) {
		if built[e.Node] == nil {
			built[e.Node], err = projections.Build(view, e.Node)
		}
		return built[e.Node], err
	}
	return func(p gentiers.Probe, q verdict.Question) *verdict.Side {
		answer, err := verdict.Ask(view, tables, q)
		if err != nil {
			t.Fatal(err)
		}
		if p.Direction == policy.Ingress {
			return &answer.Ingress
		}
		return &answer.Egress
	}
}

// checker compares the verdicts at one revision.
type checker struct {
	*rapid.T
	cluster *gentiers.Cluster
	cache   *verdict.Cache
	seen    map[string]int // verdicts by the step that decided
}

func (c checker) check() {
	view, ref := c.cluster.State.View(), c.cluster.Reference()
	c.cache.Follow(view)
	ask := asker(c.T, view)
	for _, p := range c.cluster.Probes(rapid.SampledFrom(gentiers.Nodes).Draw(c.T, "node")) {
		q := question(p)
		side := ask(p, q)
		got := summaryOf(side)
		if want := explanations(ref, p); !slices.Contains(want, got) {
			c.Fatalf("%s:\ntables:    %s (%s %v)\nreference: %s\n%s", p, got, side.Reason, side.Rules, want[0], c.cluster)
		}
		cached, err := c.cache.Side(p.Direction, &q)
		if err != nil {
			c.Fatal(err)
		}
		if summaryOf(cached) != got || cached.Reason != side.Reason || !slices.Equal(cached.Rules, side.Rules) {
			c.Fatalf("%s:\ncache:  %s (%s %v)\ntables: %s (%s %v)\n%s",
				p, summaryOf(cached), cached.Reason, cached.Rules, got, side.Reason, side.Rules, c.cluster)
		}
		c.seen[ref.Decide(p.Connection).Step]++
	}
}

// Tables and the cache give the verdict of the reference, by the same rules, for random policies of all kinds.
func TestTablesAgreeOnTiers(t *testing.T) {
	t.Parallel()
	seen := map[string]int{}
	gentiers.Check(t, 3, func(t *rapid.T) {
		c := checker{t, gentiers.Draw(t), verdict.NewCache(), seen}
		c.check()
		for range rapid.IntRange(1, 4).Draw(t, "changes") {
			c.cluster.Change()
		}
		c.check()
	})
	t.Logf("verdicts by the step that decided: %v", seen)
	if len(seen) < 4 && !t.Failed() {
		t.Errorf("only these steps have decided: %v", slices.Sorted(maps.Keys(seen)))
	}
}

// Rules for HTTP requests and DNS questions apply as they do without tiers if the middle tier decides, also after a Pass.
// They do not apply if another tier decides.
func TestContentRulesBelongToTheMiddleTier(t *testing.T) {
	t.Parallel()
	refused := 0
	gentiers.Check(t, 3, func(t *rapid.T) {
		c := gentiers.Draw(t)
		ref, with, without := c.Reference(), asker(t, c.State.View()), asker(t, c.WithoutTiers())
		for _, p := range c.Probes(gentiers.Nodes[0]) {
			q, v := question(p), ref.Decide(p.Connection)
			switch {
			case !v.Passes || v.Audited:
				continue
			case p.Protocol == policy.ProtoTCP && p.Port == 80:
				q.Request = &policy.HTTPRequest{Method: "GET", Path: "/closed"}
			case p.Protocol == policy.ProtoUDP && p.Port == 53 && p.Other.Names == nil:
				q.DNSName = "closed.io."
			default:
				continue
			}
			got, plain := with(p, q), without(p, q)
			if v.Step == reference.Middle && got.ByName && !plain.ByName {
				continue // without tiers, nothing makes the names matter
			}
			if want := v.Step != reference.Middle || plain.Allowed; got.Allowed != want {
				t.Fatalf("%s, decided at step %s: the content is allowed: %t (%s), want %t\n%s", p, v.Step, got.Allowed, got.Reason, want, c)
			}
			if !got.Allowed {
				refused++
			}
		}
	})
	t.Logf("%d requests and questions were refused", refused)
}
