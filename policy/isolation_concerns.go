package policy

import (
	"slices"
)

// IsolationConcerns reports whether a policy isolates in a direction or has a rule for it, also in audit mode. A policy for
// nodes counts for both directions, since only such a policy gives a node tables. No other policy has an effect on the
// verdicts of that direction.
func IsolationConcerns(p *Policy, d Direction) bool {
	return slices.ContainsFunc(p.Specs, func(s Spec) bool {
		return s.Nodes || s.DefaultDeny[d] || slices.ContainsFunc(s.Rules, func(r Rule) bool { return r.Section.Direction() == d })
	})
}
