package verdict

import (
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// judgeDNSName decides about a DNS question for a name, as the DNS proxy does. The rules of the row that sends the
// question to the proxy decide.
func (s *Side) judgeDNSName(view fsm.View, got *projections.Answer, name string) error {
	if name == "" || !s.Allowed || got.DNS == nil {
		return nil
	}
	s.Names, s.Row, s.Rules, s.Isolated = got.Names, got.DNS, nil, nil
	for _, ref := range got.DNS.Cause.Rules {
		if !ref.Section.Denies() && !ref.Section.Passes() {
			s.Rules = append(s.Rules, ruleAt(view, ref))
		}
	}
	allowed, err := hasName(got.Names, name)
	if err == nil && !allowed {
		s.Allowed, s.Audited, s.Reason = false, false, ByDNSName
	}
	return err
}

// hasName reports whether DNS rules allow a name.
func hasName(names projections.NameSet, name string) (bool, error) {
	for _, text := range names.Selectors() {
		exact, pattern := text, ""
		if strings.Contains(text, "*") {
			exact, pattern = "", text
		}
		selector, err := policy.ParseFQDN(exact, pattern)
		if err != nil {
			return false, err
		}
		if selector.IsEverything() || selector.Matches(name) {
			return true, nil
		}
	}
	return false, nil
}
