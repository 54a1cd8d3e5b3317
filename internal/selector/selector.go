package cli

import (
	"regexp"
	"slices"
	"strings"
)

var (
	// selectorTerm matches one condition of a selector, in the forms that kubectl accepts.
	selectorTerm = regexp.MustCompile(`^(!?)\s*([^\s!=,()]+)\s*(?:(==?|!=)\s*([^\s!=,()]*)|\s(in|notin)\s*\(([^()]*)\))?$`)
	// selectorTerms splits a selector at its commas, except those in parentheses.
	selectorTerms = regexp.MustCompile(`(?:[^,()]|\([^()]*\))+`)
)

// parseSelector parses a selector for labels, in kubectl's syntax. An empty selector matches everything.
func parseSelector(s string) (matches func(labels map[string]string) bool, err error) {
	type term struct {
		key    string
		values []string // nil: any value
		not    bool
	}
	var terms []term
	texts := selectorTerms.FindAllString(s, -1)
	if strings.Join(texts, ",") != s {
		return nil, usagef("--selector: %q: a comma or parenthesis is missing, or there is one too many", s)
	}
	for _, text := range texts {
		m := selectorTerm.FindStringSubmatch(strings.TrimSpace(text))
		if m == nil || m[1] != "" && m[3]+m[5] != "" {
			return nil, usagef("--selector: %q is not one of KEY=VALUE, KEY!=VALUE, KEY in (A,B), KEY notin (A,B), KEY, !KEY", strings.TrimSpace(text))
		}
		t := term{key: m[2], not: m[1] == "!" || m[3] == "!=" || m[5] == "notin"}
		if m[3] != "" {
			t.values = []string{m[4]}
		}
		if m[5] != "" {
			for v := range strings.SplitSeq(m[6], ",") {
				t.values = append(t.values, strings.TrimSpace(v))
			}
		}
		terms = append(terms, t)
	}
	return func(labels map[string]string) bool {
		return !slices.ContainsFunc(terms, func(t term) bool {
			value, has := labels[t.key]
			return t.not == (has && (t.values == nil || slices.Contains(t.values, value)))
		})
	}, nil
}
