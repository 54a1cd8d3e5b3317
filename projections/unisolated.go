package projections

import (
	"slices"

	"github.com/varve-net/varve/policy"
)

// yield makes rules refuse no request and no DNS name, because their subject is not isolated. The traffic still passes
// the proxies, which record it and learn addresses for toFQDNs.
func (s *ruleSet) yield(rules []*rule) {
	// Rules that allow all data would switch off the actions on headers, and the rules for server names on the same port.
	// If there are such, each HTTP request is allowed instead.
	every := &policy.L7Rules{Every: true}
	if slices.ContainsFunc(s.rules, func(r *rule) bool { return slices.ContainsFunc(r.ports, needsParsing) }) {
		every = &policy.L7Rules{HTTP: []policy.HTTPRule{{}}}
	}
	for _, r := range rules {
		r.ports, r.yields, r.onlyReports = policy.EveryName(r.ports), every.Text(), s.audited
		for i, p := range r.ports {
			if policy.HasHTTP(p) && !r.onlyReports {
				r.ports[i].L7 = policy.MergeL7(p.L7, every)
			}
		}
	}
}

// needsParsing reports whether a port has rules for TLS server names, or actions on headers.
func needsParsing(p policy.Port) bool {
	return p.L7 != nil && (len(p.L7.ServerNames) > 0 || slices.ContainsFunc(p.L7.HTTP, func(r policy.HTTPRule) bool {
		return slices.ContainsFunc(r.Headers, func(h policy.HTTPHeader) bool { return h.Mismatch != "" })
	}))
}
