package upgrades

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in impact*.go finds the connections between a cluster's workloads and nodes whose verdict a correction would change
// (ADR 160). It decides no verdict itself: it asks package verdict twice, with the correction and without it.

// ImpactChange is what a correction does to the connections from one party to another.
type ImpactChange struct {
	From, To string
	Ports    []policy.Port
	// Effect says what happens to them, such as "would be denied".
	Effect string
	// Policies decide that.
	Policies []string
}

// namedPorts is how many ranges of ports a Change names.
const namedPorts = 3

// String returns a sentence, such as "shop/web -> node n1 (192.0.2.1) on 22/TCP would be denied (cnp/shop/web)".
func (c ImpactChange) String() string {
	var ports []string
	for _, p := range c.Ports[:min(len(c.Ports), namedPorts)] {
		ports = append(ports, p.String())
	}
	text := c.From + " -> " + c.To + " on " + strings.Join(ports, ", ")
	if len(c.Ports) > namedPorts {
		text += " and more"
	}
	text += " " + c.Effect
	if len(c.Policies) > 0 {
		text += " (" + strings.Join(c.Policies, ", ") + ")"
	}
	return text
}

// ImpactOfCorrections returns the corrections that can change what policies allow, the oldest first.
func ImpactOfCorrections() []fsm.Correction {
	return slices.DeleteFunc(fsm.Corrections(), func(x fsm.Correction) bool { return scopes[x].pairs == nil })
}

// IsPossible reports whether the policies of a View may give any connection another verdict with a missing correction.
// That includes the connections of workloads that do not run now.
func IsPossible(view fsm.View, x fsm.Correction) bool { return len(affectedPolicies(view, x)) > 0 }

func affectedPolicies(view fsm.View, x fsm.Correction) (affected []*policy.Policy) {
	scope := scopes[x]
	if scope.affects == nil || view.Corrected(x) {
		return nil
	}
	affects := scope.affects(view)
	for p := range view.Policies() {
		if affects(p.Policy) {
			affected = append(affected, p.Policy)
		}
	}
	return affected
}

// ImpactOf returns the first changes that a missing correction makes for the endpoints and nodes of a View, at most limit. If
// there is none, it has compared all their connections, which can take long in a large cluster.
func ImpactOf(ctx context.Context, view fsm.View, x fsm.Correction, limit int) (changes []ImpactChange, err error) {
	affected := affectedPolicies(view, x)
	if len(affected) == 0 {
		return nil, nil
	}
	c := newComparison(view, x, affected)
	seen := map[[2]string]bool{}
	for p := range scopes[x].pairs(c) {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		ends := [2]string{p.from.name, p.to.name}
		if seen[ends] {
			continue
		}
		found, err := c.compare(p)
		if err != nil {
			return nil, fmt.Errorf("correction %s: %s to %s: %w", x, p.from.name, p.to.name, err)
		}
		if len(found) > 0 {
			seen[ends] = true
		}
		changes = append(changes, found...)
		if len(changes) >= limit {
			return changes[:limit], nil
		}
	}
	return changes, nil
}

// comparison has a cluster without a correction, and with it.
type comparison struct {
	*parties
	before, after *verdict.Cache
	corrected     fsm.View
}

func newComparison(view fsm.View, x fsm.Correction, affected []*policy.Policy) *comparison {
	var all []fsm.EndpointRef
	for e := range view.Endpoints() {
		all = append(all, e.Ref)
	}
	state := view.Excerpt(all, nil)
	state.SimulateCorrection(x)
	c := &comparison{parties: newParties(view, affected), before: verdict.NewCache(), after: verdict.NewCache(), corrected: state.View()}
	c.before.Follow(view)
	c.after.Follow(c.corrected)
	return c
}

// pair is a client and what it dials.
type pair struct {
	from, to *party
	ports    []policy.Port // nil: all
	// effect is set if the change is known without a comparison.
	effect string
}

// compare returns the changes for a pair, one for each effect.
func (c *comparison) compare(p pair) (changes []ImpactChange, err error) {
	if p.effect != "" {
		return []ImpactChange{{From: p.from.name, To: p.to.name, Ports: p.ports, Effect: p.effect}}, nil
	}
	ports := p.ports
	if ports == nil {
		ports = splitPorts(p.from, p.to)
	}
	for _, port := range ports {
		effect, policies, err := c.compareAt(p, port)
		if err != nil {
			return nil, err
		}
		if effect == "" {
			continue
		}
		i := slices.IndexFunc(changes, func(x ImpactChange) bool { return x.Effect == effect })
		if i < 0 {
			i = len(changes)
			changes = append(changes, ImpactChange{From: p.from.name, To: p.to.name, Effect: effect, Policies: policies})
		}
		changes[i].Ports = appendPort(changes[i].Ports, port)
	}
	return changes, nil
}

// compareAt returns what happens at ports that no rule tells apart; "" if nothing does.
func (c *comparison) compareAt(p pair, port policy.Port) (effect string, policies []string, err error) {
	q := verdict.Question{From: p.from.Party, To: p.to.Party, Protocol: port.Protocol, Port: port.First}
	before, err := c.reach(c.before, q)
	if errors.Is(err, verdict.ErrFamily) {
		return "", nil, nil
	}
	if err != nil {
		return "", nil, err
	}
	after, err := c.reach(c.after, q)
	switch {
	case err != nil:
		return "", nil, err
	case before.Allowed() && !after.Allowed():
		return "would be denied", denyingPolicies(after), nil
	case !before.Allowed() && after.Allowed():
		return "would be allowed", denyingPolicies(before), nil
	case before.Allowed() && isInspected(before) != isInspected(after):
		return "would get other HTTP or DNS rules", nil, nil
	}
	return "", nil, nil
}

// reach is [verdict.Cache.Reach], but it also follows a container whose node does not translate a host port. That container
// dials a node, and arrives with the address of its own one.
func (c *comparison) reach(verdicts *verdict.Cache, q verdict.Question) (*verdict.Answer, error) {
	a, err := verdicts.Reach(q)
	if err != nil || !finding.Contains[finding.Untranslated](a.Assumptions) {
		return a, err
	}
	q.From.Addr = q.From.Endpoint.IPv6
	if q.To.Addr.Is4() {
		q.From.Addr = q.From.Endpoint.IPv4
	}
	egress, err := verdicts.Side(policy.Egress, &q)
	if err != nil {
		return nil, err
	}
	own, known := c.view.Node(q.From.Endpoint.Node)
	if !known {
		return a, nil
	}
	q.From = verdict.Party{Node: own}
	arrives, err := verdicts.Reach(q)
	if err != nil {
		return nil, err
	}
	return &verdict.Answer{Egress: *egress, Ingress: arrives.Ingress}, nil
}

func isInspected(a *verdict.Answer) bool {
	return a.Egress.DNSRules != nil || a.Egress.Requests != nil || a.Ingress.Requests != nil
}

func denyingPolicies(a *verdict.Answer) (names []string) {
	for _, side := range []*verdict.Side{&a.Egress, &a.Ingress} {
		if side.Allowed {
			continue
		}
		for _, rule := range side.Rules {
			names = append(names, rule.Policy.String())
		}
		for _, isolation := range side.Isolated {
			names = append(names, isolation.Policy.String())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
