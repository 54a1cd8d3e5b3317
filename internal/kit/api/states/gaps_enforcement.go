package states

import (
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// enforcementGaps returns a gap for each answer that rests on a policy which the cluster's CNI is not known to enforce.
func enforcementGaps(view fsm.View, d *recorded.CNIProfile, answers []*verdict.Answer) (all []finding.Gap) {
	if d.Enforces == recorded.No { // the nodes' mode in the log says so
		return nil
	}
	covers := d.Coverage(view)
	for _, a := range answers {
		var gaps []finding.Gap
		isCertain := false // one side that certainly denies is enough
		for _, r := range readingsOf(view, d, a) {
			found := r.enforcementGap(covers)
			gaps = append(gaps, found...)
			isCertain = isCertain || (found == nil && r.denies())
		}
		if !isCertain {
			all = append(all, gaps...)
		}
	}
	return all
}

// denies is false for a side that was not evaluated.
func (r reading) denies() bool {
	return !r.side.Allowed && (len(r.policies()) > 0 || r.side.Reason == verdict.AlwaysEnforced)
}

// subject returns the party whose policies decide the side.
func (r reading) subject() verdict.Party {
	if r.direction == policy.Egress {
		return r.answer.From
	}
	return r.answer.To
}

// subjectNode returns the node that would enforce the side.
func (r reading) subjectNode() string {
	switch subject := r.subject(); {
	case subject.Endpoint != nil:
		return subject.Endpoint.Node
	case subject.Node != nil:
		return subject.Node.Name
	}
	return ""
}

func (r reading) enforcementGap(covers func(node string) bool) []finding.Gap {
	node := r.subjectNode()
	if r.denies() && !covers(node) {
		return []finding.Gap{{Kind: finding.EnforcementUnknown, Nodes: []string{node}, Detail: r.WhyUncovered()}}
	}
	if r.denies() && r.Skips(r.subject().Endpoint) {
		return []finding.Gap{{Kind: finding.EnforcementUnknown, Nodes: []string{node}, Detail: r.WhySkipped()}}
	}
	deciding := r.policies()
	for _, rule := range r.side.PassedBy {
		if p, ok := r.view.Policy(rule.Policy); ok {
			deciding = append(deciding, p)
		}
	}
	if i := slices.IndexFunc(deciding, func(p *fsm.Policy) bool { return r.MayIgnore(p.Policy) != "" }); i >= 0 {
		p := deciding[i].Policy
		return []finding.Gap{{Kind: finding.MayBeIgnored, Policy: p.Ref.String(), Detail: r.MayIgnore(p)}}
	}
	isUnselected := r.side.Allowed && len(deciding) == 0 && r.subject().Endpoint != nil
	if isUnselected && r.ClosesUnselected && covers(node) {
		return []finding.Gap{{Kind: finding.UnreadSettings, Name: r.Name, Detail: "its strict mode closes a pod that no policy selects"}}
	}
	return nil
}
