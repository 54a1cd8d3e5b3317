package verdict

import (
	"cmp"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict/finding"
)

// NearestRule is the rule that comes closest to allowing a connection, if no rule allows it.
type NearestRule struct {
	Rule projections.RuleRef
	// Missing says why it does not allow it, as the rest of sentences about the other party: "has no label db-access".
	Missing []policy.Miss
	// Findings say the same with fields. For each miss, one has what the rule wants, and the next what is there.
	Findings []finding.Finding
}

// NearestMiss finds the rule that would allow a direction but for one label, namespace, address, name, port or protocol.
// It is false if there is none, or if no default deny drops the connection. matched are rules that once allowed it: they
// come first, and may miss two things.
func (a *Answer) NearestMiss(view fsm.View, d policy.Direction, matched ...Rule) (NearestRule, bool) {
	s := missSearch{view: view, direction: d, server: a.To.Endpoint, protocol: a.Protocol, port: a.Port, matched: matched}
	side := &a.Egress
	s.subject, s.peer = a.From, a.To
	if d == policy.Ingress {
		side = &a.Ingress
		s.subject, s.peer = a.To, a.From
	}
	if side.Reason != DefaultDeny && side.Reason != AlwaysEnforced {
		return NearestRule{}, false
	}
	if d == policy.Egress && a.Name != nil && a.To.Name != "" {
		s.peer.Addr = a.Name.Judged
	}
	if a.Service != nil {
		s.dialled = a.Service
	}
	s.tryPolicies(side.Isolated)
	// A rule that seems to match is one whose peers this search does not understand.
	if slices.ContainsFunc(s.candidates, func(c candidate) bool { return len(c.misses) == 0 }) {
		return NearestRule{}, false
	}
	s.candidates = slices.DeleteFunc(s.candidates, func(c candidate) bool { return !c.isNear() })
	if len(s.candidates) == 0 {
		return NearestRule{}, false
	}
	return s.nearest(), true
}

// missSearch compares the rules of one direction with a connection.
type missSearch struct {
	view          fsm.View
	direction     policy.Direction
	subject, peer Party
	server        *fsm.Endpoint // has the named ports; may be nil
	dialled       *Service      // may be nil
	protocol      uint8
	port          uint16
	matched       []Rule
	candidates    []candidate
}

// candidate is a rule with the conditions that it fails.
type candidate struct {
	rule     projections.RuleRef
	revision log.Revision
	misses   []miss
	matched  bool // it once allowed the connection
	selects  bool // its spec selects the subject
}

// miss is a condition that a connection fails.
type miss struct {
	label   policy.Miss // if it is about one
	wants   finding.Wants
	has     finding.Finding
	similar bool // the two values look like a mistake
	far     bool // the rule is about something else
}

// costOf counts misses. One that is far counts as several.
func costOf(all []miss) int {
	const farCost = 3
	cost := 0
	for _, m := range all {
		cost++
		if m.far {
			cost += farCost
		}
	}
	return cost
}

func isSimilar(all []miss) bool {
	return !slices.ContainsFunc(all, func(m miss) bool { return !m.similar })
}

func (c candidate) isNear() bool {
	looksMeant := c.matched || isSimilar(c.misses)
	switch costOf(c.misses) {
	case 1:
		return c.selects || looksMeant
	case 2:
		return c.selects && looksMeant
	}
	return false
}

// nearest returns the candidate with the fewest misses. There must be one.
func (s *missSearch) nearest() NearestRule {
	trueFirst := func(a, b bool) int { return cmp.Compare(boolRank[a], boolRank[b]) }
	best := slices.MinFunc(s.candidates, func(a, b candidate) int {
		return cmp.Or(
			trueFirst(a.matched, b.matched),
			cmp.Compare(costOf(a.misses), costOf(b.misses)),
			trueFirst(isSimilar(a.misses), isSimilar(b.misses)),
			trueFirst(a.selects, b.selects),
			cmp.Compare(b.revision, a.revision),
		)
	})
	out := NearestRule{Rule: best.rule}
	for _, m := range best.misses {
		m.wants.Direction, m.wants.Policy = s.direction.String(), best.rule.Policy.String()
		out.Findings = append(out.Findings, m.wants, m.has)
		m.label.Text = cmp.Or(m.label.Text, "does not fit the rule")
		out.Missing = append(out.Missing, m.label)
	}
	return out
}

var boolRank = map[bool]int{true: 0, false: 1}

// tryPolicies tries the specs that select the subject, and those that would with one other label.
func (s *missSearch) tryPolicies(isolated []Isolation) {
	if s.subject.Endpoint == nil {
		for _, i := range isolated {
			if p, found := s.view.Policy(i.Policy); found {
				s.trySpec(p, i.Spec, nil)
			}
		}
		return
	}
	labels := s.labelsOf(s.subject)
	for p := range s.view.Policies() {
		if namespace := p.Policy.Ref.Namespace; namespace != "" && namespace != s.subject.Endpoint.Ref.Namespace {
			continue
		}
		for i := range p.Policy.Specs {
			spec := &p.Policy.Specs[i]
			missed := spec.Subject.Misses(labels)
			if spec.Nodes || len(missed) > 1 {
				continue
			}
			var own []miss
			for _, m := range missed {
				own = append(own, s.ownLabelMiss(m, labels))
			}
			s.trySpec(p, i, own)
		}
	}
}

// trySpec adds the rules of a spec that allow. own are the misses of its selector.
func (s *missSearch) trySpec(p *fsm.Policy, spec int, own []miss) {
	rules := p.Policy.Specs[spec].Rules
	for i := range rules {
		r := &rules[i]
		if r.Section.Direction() != s.direction || r.Section.Denies() || r.Section.Passes() {
			continue
		}
		c := candidate{rule: projections.RefOf(p.Policy, spec, r), revision: p.Revision, selects: len(own) == 0}
		c.matched = slices.ContainsFunc(s.matched, func(m Rule) bool { return m.RuleRef == c.rule })
		c.misses = slices.Concat(own, s.peerMisses(r), s.portMisses(r))
		s.candidates = append(s.candidates, c)
	}
}
