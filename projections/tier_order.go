package projections

import (
	"math"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// noRule is a position after all rules.
const noRule = math.MaxInt

// tierRules has the position of one rule of the Admin tier and of one of the Baseline tier, or noRule.
type tierRules [2]int

var noRules = tierRules{noRule, noRule}

// matched is what the order of tiers needs to know of the rules that match a connection.
type matched struct {
	// all has the first rules. enforced has the same without policies in audit mode.
	all, enforced tierRules
	// These are for the rules without a tier.
	allow, deny, auditedDeny bool
	// fromHost is the implicit rule that lets the host reach an isolated pod.
	fromHost bool
}

var nothingMatched = matched{all: noRules, enforced: noRules}

// add adds the rule at a position of the table.
func (m *matched) add(r *rule, position int) {
	if r.ref.Implicit != "" {
		m.fromHost = true
		return
	}
	if !r.tiered() {
		m.allow, m.deny, m.auditedDeny = m.allow || !r.deny, m.deny || (r.deny && !r.audit), m.auditedDeny || (r.deny && r.audit)
		return
	}
	tier := 0
	if r.ref.Tier == policy.TierBaseline {
		tier = 1
	}
	m.all[tier] = min(m.all[tier], position)
	if !r.audit {
		m.enforced[tier] = min(m.enforced[tier], position)
	}
}

// outcome says which step of the order of tiers decides a connection.
type outcome struct {
	verdict    abi.Verdict // none if no rule decides
	decider    int         // the rule of a tier that decides, or noRule
	byPolicies bool        // rules without a tier decide
	isolated   bool        // no rule decides, and the subject is isolated
	passedBy   tierRules
}

var undecided = outcome{decider: noRule, passedBy: noRules}

func (o outcome) denies() bool { return o.verdict == abi.VerdictDeny || o.isolated }

// tryTiers follows the order of [policy.Tier].
func (t *table) tryTiers(first tierRules, allow, deny, isolated bool) outcome {
	o := undecided
	decides := func(tier int) bool {
		switch i := first[tier]; {
		case i == noRule:
		case t.rules[i].ref.Section.Passes():
			o.passedBy[tier] = i
		case t.rules[i].deny:
			o.verdict, o.decider = abi.VerdictDeny, i
		default:
			o.verdict, o.decider = abi.VerdictAllow, i
		}
		return o.decider != noRule
	}
	switch {
	case decides(0):
	case deny:
		o.verdict, o.byPolicies = abi.VerdictDeny, true
	case allow:
		o.verdict, o.byPolicies = abi.VerdictAllow, true
	case isolated:
		o.isolated = true
	default:
		decides(1)
	}
	return o
}

// result is what happens to the packets of a row.
type result struct {
	// used is the outcome that the packets get. strict is what they would get if audit mode ended. It differs from used
	// only if it denies and used does not.
	used, strict outcome
	passes       bool
	named        bool // it is for a DNS name, and replaces the result for the address
	inside
	requests string // the text of l7
}

var emptyResult = result{used: undecided, strict: undecided}

// decide applies audit mode to the order of tiers. A connection passes if it does with all policies enforced, or
// without those in audit mode. So audit mode drops nothing, and its end opens nothing.
func (t *table) decide(m matched) result {
	strict := t.tryTiers(m.all, m.allow || m.fromHost, m.deny || m.auditedDeny, t.enforced || t.audited)
	// Isolation in audit mode lets the host pass only as it would when enforced.
	lax := t.tryTiers(m.enforced, m.allow || (m.fromHost && (t.enforced || !strict.denies())), m.deny, t.enforced)
	switch {
	case strict.denies() && lax.denies():
		return result{used: lax, strict: lax}
	case strict.denies():
		return result{used: lax, strict: strict, passes: true}
	case strict.byPolicies && !lax.byPolicies && !lax.denies(): // a Pass in audit mode must not lead to refused requests
		return result{used: lax, strict: lax, passes: true}
	default:
		return result{used: strict, strict: strict, passes: true}
	}
}

func (r result) audited() bool { return r.passes && r.strict.denies() }

// isEmpty reports whether the result is the same as if there were no row.
func (r result) isEmpty() bool {
	silent := func(o outcome) bool { return o.verdict == abi.VerdictNone && o.passedBy == noRules }
	return silent(r.used) && silent(r.strict) && r.dns == nil
}

// sameRow reports whether one row can stand for both results, apart from DNS questions.
func (r result) sameRow(other result) bool {
	if r.isEmpty() && other.isEmpty() {
		return true
	}
	return r.used == other.used && r.strict == other.strict && r.requests == other.requests
}

// overriding returns r, which holds if the address is known by a name, if it lets more pass than the result without
// the name. Otherwise it returns an empty result.
func (r result) overriding(unnamed result) result {
	endsAudit := unnamed.audited() && !r.audited()
	liftsRequestRules := unnamed.l7 != nil && !r.used.byPolicies
	allowsMore := !unnamed.passes || endsAudit || liftsRequestRules
	r.named = r.passes && allowsMore
	if r.named {
		return r
	}
	return emptyResult
}
