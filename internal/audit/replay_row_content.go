package audit

import (
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// unknownContent says what a summary's row lacks of its requests, if the result depends on that. q asks about their connection.
func (r *replayRun) unknownContent(f *flowCount, q *verdict.Question) (missing []string, err error) {
	if f.spread.Varies&(flows.VariesPathIDs|flows.VariesPath) != 0 {
		missing = append(missing, missingPaths)
	}
	if f.spread.Varies&flows.VariesHost != 0 {
		missing = append(missing, missingNames)
	}
	if missing == nil {
		return nil, nil
	}
	src, dst := r.ends(f)
	was, ok, err := r.real.ask(new(*q), src, dst)
	if !ok {
		return nil, err
	}
	is, ok, err := r.supposed.ask(new(*q), src, dst)
	if !ok {
		return nil, err
	}
	row := &flows.Flow{Key: flows.Key{Request: r.requests.all[f.request]}, Spread: f.spread}
	otherSide := policy.Ingress
	if f.atServer {
		otherSide = policy.Egress
	}
	// The recording side has given all requests one verdict.
	recorded := !r.real.present && !(sides{was[otherSide]}).tellApart(row)
	switch keeps := is.allowAllOf(was); {
	case keeps && (was.allowAllOf(is) || (f.allowed && (recorded || r.real.present))):
		return nil, nil
	case (recorded || !was.tellApart(row)) && !is.tellApart(row):
		return nil, nil
	}
	return missing, nil
}

// allowAllOf reports whether verdicts on a connection let all content pass that others do.
func (s sides) allowAllOf(other sides) bool {
	if s.outcome() != other.outcome() {
		return false
	}
	has, needs := s.requests(), other.requests()
	for d := range has {
		if has[d] != nil && (needs[d] == nil || !sameRules(policy.MergeL7(needs[d], has[d]), has[d])) {
			return false
		}
	}
	names, needed := s[policy.Egress].DNSRules, other[policy.Egress].DNSRules
	return names == nil || (needed != nil && subset(needed.Selectors(), names.Selectors()))
}

// tellApart reports whether the rules of a connection may give the requests of a row different verdicts.
func (s sides) tellApart(row *flows.Flow) bool {
	return s.outcome() == Allowed && slices.ContainsFunc(s[:], func(side *verdict.Side) bool {
		switch {
		case side == nil:
			return false
		case row.Request.IsDNS():
			return side.DNSRules != nil && !slices.Contains(side.DNSRules.Selectors(), string(projections.EveryName))
		case side.Requests == nil || side.Requests.Every:
			return false
		case row.Request.Method == "":
			return len(side.Requests.ServerNames) > 0
		}
		return slices.ContainsFunc(side.Requests.HTTP, func(rule policy.HTTPRule) bool { return tellsApart(rule, row) })
	})
}

// tellsApart reports whether a rule may match only some of the requests of a row.
func tellsApart(rule policy.HTTPRule, row *flows.Flow) bool {
	switch {
	case rule.HasText(row.Request.Rule): // it has allowed all
		return false
	case row.Spread.Varies&flows.VariesHost != 0:
		return rule.Host != "" || len(rule.Headers) > 0 || looksAtPath(rule)
	case !looksAtPath(rule):
		return false
	}
	expression, err := regexp.Compile(rule.Path)
	if err != nil || policy.PathProblem(row.Request.Path) != "" {
		return true
	}
	shared, _, _ := strings.Cut(row.PathPattern(), "*")
	needed, _ := expression.LiteralPrefix()
	if strings.HasPrefix(shared, needed) {
		return (!plainPrefix.MatchString(rule.Path) && rule.Path != needed) || shared == ""
	}
	return strings.HasPrefix(needed, shared)
}
