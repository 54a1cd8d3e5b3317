// Package selector parses label selectors in the syntax of kubectl, such as "app=web,tier in (a, b)".
// Policies have their own selectors, which are structured; see package policy.
//
// The parser of k8s.io/apimachinery/pkg/labels cannot replace this one. A replay parses the node selectors of stored
// services, so the texts that are valid must never change, and that parser refuses some of them, such as "zone=eu/west".
// It also refuses the keys of Hubble's filters, such as "k8s:app".
package selector

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Selector is a list of terms, all of which must match. An empty one matches everything.
type Selector []Term

// Term is a condition on one label.
type Term struct {
	Key    string
	Values []string // nil: any value
	Not    bool     // the term matches if there is no such label
}

var (
	// termsPattern splits a selector at its commas, except those in parentheses.
	termsPattern = regexp.MustCompile(`(?:[^,()]|\([^()]*\))+`)
	termPattern  = regexp.MustCompile(`^(!?)\s*([^\s!=,()]+)\s*(?:(==?|!=)\s*([^\s!=,()]*)|\s(in|notin)\s*\(([^()]*)\))?$`)
)

// Parse parses a selector.
func Parse(text string) (s Selector, err error) {
	terms := termsPattern.FindAllString(text, -1)
	if strings.Join(terms, ",") != text {
		return nil, fmt.Errorf("%q: a comma or parenthesis is missing, or there is one too many", text)
	}
	for _, term := range terms {
		term = strings.TrimSpace(term)
		m := termPattern.FindStringSubmatch(term)
		if m == nil || m[1] != "" && m[3]+m[5] != "" {
			return nil, fmt.Errorf("%q is not one of KEY=VALUE, KEY!=VALUE, KEY in (A,B), KEY notin (A,B), KEY, !KEY", term)
		}
		t := Term{Key: m[2], Not: m[1] == "!" || m[3] == "!=" || m[5] == "notin"}
		switch {
		case m[3] != "":
			t.Values = []string{m[4]}
		case m[5] != "":
			for v := range strings.SplitSeq(m[6], ",") {
				t.Values = append(t.Values, strings.TrimSpace(v))
			}
		}
		s = append(s, t)
	}
	return s, nil
}

// Matches reports whether a set of labels matches.
func (s Selector) Matches(labels map[string]string) bool {
	return s.MatchesFunc(func(t Term) bool {
		value, ok := labels[t.Key]
		return ok && t.Accepts(value)
	})
}

// MatchesFunc is Matches for labels in another form. has must report whether there is a label with the term's
// key and a value that the term accepts.
func (s Selector) MatchesFunc(has func(Term) bool) bool {
	return !slices.ContainsFunc(s, func(t Term) bool { return has(t) == t.Not })
}

// Accepts reports whether the term names a value, or names none.
func (t Term) Accepts(value string) bool { return t.Values == nil || slices.Contains(t.Values, value) }

// HasAll reports whether labels has each wanted label with its value, as the selector of a Service asks.
func HasAll(labels, wanted map[string]string) bool {
	for key, value := range wanted {
		if has, ok := labels[key]; !ok || has != value {
			return false
		}
	}
	return true
}
