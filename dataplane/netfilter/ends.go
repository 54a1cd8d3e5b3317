package netfilter

import (
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// end is a place where another firewall drops the packets that none of its rules has decided.
type end struct {
	chain *nftables.Chain
	rules []*nftables.Rule // of the chain
	index int              // of the rule that drops; len(rules): the chain's policy does
}

// endsOf returns the ends of a chain, and of the chains to which it sends every packet. firewalld, for one, rejects in
// the chain of its default zone. Chains that only some packets reach are specific rules of their owner, and have no end.
// The kernel allows no loops of jumps.
func endsOf(conn *nftables.Conn, ch *nftables.Chain) (ends []end, err error) {
	rules, err := rulesOf(conn, ch)
	if err != nil {
		return nil, err
	}
rules:
	for i, r := range rules {
		action, ok := forAll(r)
		switch {
		case !ok:
		case action.Kind == expr.VerdictDrop:
			return append(ends, end{ch, rules, i}), nil
		case action.Kind == expr.VerdictAccept:
			return ends, nil
		case action.Kind == expr.VerdictReturn:
			break rules
		case action.Chain != "":
			inner, err := endsOf(conn, &nftables.Chain{Table: ch.Table, Name: action.Chain})
			if err != nil {
				return nil, err
			}
			// Specific rules also use a chain that only logs and drops, so a rule of ours in it would undo them.
			if len(inner) == 1 && inner[0].chain.Name == action.Chain && !slices.ContainsFunc(inner[0].rules, mayPass) {
				return append(ends, end{ch, rules, i}), nil
			}
			ends = append(ends, inner...)
			if action.Kind == expr.VerdictGoto {
				break rules
			}
		}
	}
	if ch.Policy != nil && *ch.Policy == nftables.ChainPolicyDrop {
		ends = append(ends, end{ch, rules, len(rules)})
	}
	return ends, nil
}

func rulesOf(conn *nftables.Conn, ch *nftables.Chain) ([]*nftables.Rule, error) {
	rules, err := conn.GetRules(ch.Table, ch)
	if err != nil {
		return nil, fmt.Errorf("nftables: %s: %w", chainName(ch), err)
	}
	for _, r := range rules {
		r.Chain, r.Table = ch, ch.Table
	}
	return rules, nil
}

// forAll returns what a rule does, unless it has conditions or no verdict. Rejecting counts as dropping.
func forAll(r *nftables.Rule) (action expr.Verdict, ok bool) {
	for _, e := range r.Exprs {
		switch e := e.(type) {
		case *expr.Counter, *expr.Log:
		case *expr.Match:
			if e.Name != "comment" {
				return action, false
			}
		case *expr.Verdict:
			action, ok = *e, true
		case *expr.Reject:
			action.Kind, ok = expr.VerdictDrop, true
		case *expr.Target:
			action.Kind, ok = expr.VerdictDrop, e.Name == "REJECT" || e.Name == "DROP"
		default:
			return action, false
		}
	}
	return action, ok
}

// verdictOf returns the verdict of a rule, or nil.
func verdictOf(r *nftables.Rule) *expr.Verdict {
	for _, e := range r.Exprs {
		if v, ok := e.(*expr.Verdict); ok {
			return v
		}
	}
	return nil
}

func mayPass(r *nftables.Rule) bool {
	v := verdictOf(r)
	return v != nil && v.Kind != expr.VerdictDrop
}

// oursInOthers returns our rules in the chains of other firewalls. It follows every jump, since a chain that was an
// end when it got the rules need not be one now.
func oursInOthers(conn *nftables.Conn, c Config) (ours []*nftables.Rule, err error) {
	chains, err := foreignChains(conn, c.Table, nftables.ChainHookForward, nftables.ChainHookInput, nftables.ChainHookPrerouting)
	if err != nil {
		return nil, err
	}
	seen := map[string]bool{}
	for i := 0; i < len(chains); i++ {
		ch := chains[i]
		if seen[chainName(ch)] {
			continue
		}
		seen[chainName(ch)] = true
		rules, err := rulesOf(conn, ch)
		if err != nil {
			return nil, err
		}
		for _, r := range rules {
			if isOurs(r) {
				ours = append(ours, r)
			} else if v := verdictOf(r); v != nil && v.Chain != "" {
				chains = append(chains, &nftables.Chain{Table: ch.Table, Name: v.Chain})
			}
		}
	}
	return ours, nil
}
