package policy

import (
	"cmp"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// HTTPRequest has the parts of a request that rules look at.
type HTTPRequest struct {
	Method string
	Path   string // with the query; "" for CONNECT
	Host   string
	// Header returns the values of all fields with a name. The name must be in lower case.
	Header func(name string) []string
	// HasStandIns says that a header has the stand-in of a secret where it has that secret's value.
	HasStandIns bool
}

// HTTPEdit is a change to the fields with one name that a matching rule asks for: remove
// them, add one, or both.
type HTTPEdit struct {
	Name   string // in lower case
	Remove bool
	Add    string // "" adds nothing
}

// L7Matcher is a compiled form of L7Rules. It is immutable.
type L7Matcher struct {
	*L7Rules
	http  []httpMatcher
	names []FQDNSelector
}

// L7Answer says what the rules decide about a request or a server name.
type L7Answer struct {
	Allowed bool
	Rule    string // the rule that matched
	// Problem says why the request was refused if it is invalid, or if a rule matches only
	// some of the ways in which servers may read it.
	Problem string
	Edits   []HTTPEdit
	// Logged has the headers that did not match, if the rule only wants that logged.
	Logged []string
}

type httpMatcher struct {
	rule               *HTTPRule
	text               string
	method, path, host textMatcher
}

// Matcher compiles the rules. The error is an ErrInvalid.
func (r *L7Rules) Matcher() (*L7Matcher, error) {
	m := &L7Matcher{L7Rules: r}
	for i := range r.HTTP {
		rule := &r.HTTP[i]
		h := httpMatcher{rule: rule, text: rule.String()}
		for _, x := range []struct {
			to   *textMatcher
			text string
		}{{&h.method, rule.Method}, {&h.path, rule.Path}, {&h.host, rule.Host}} {
			var err error
			if *x.to, err = newTextMatcher(x.text); err != nil {
				return nil, fmt.Errorf("%s: %w: %w", rule, ErrInvalid, err)
			}
		}
		h.path.spelled = spelledPart(h.path.text)
		m.http = append(m.http, h)
	}
	for _, text := range r.ServerNames {
		s, err := serverName(text)
		if err != nil {
			return nil, err
		}
		m.names = append(m.names, s)
	}
	return m, nil
}

// Request decides about an HTTP request.
func (m *L7Matcher) Request(r *HTTPRequest) L7Answer {
	if m.Every {
		return L7Answer{Allowed: true}
	}
	problem := r.Problem()
	if problem != "" {
		return L7Answer{Problem: problem}
	}
	t := target{Path: r.Path, Host: r.Host}
	var removed []HTTPEdit // by rules that may be meant for this request
	for i := range m.http {
		h := &m.http[i]
		if !h.method.matches(r.Method) {
			continue
		}
		matches, doubt := t.match(h)
		if !matches && doubt == "" {
			continue
		}
		a := L7Answer{Allowed: true, Rule: h.text}
		for j := range h.rule.Headers {
			a.Allowed = a.Allowed && a.checkHeader(&h.rule.Headers[j], r)
		}
		if !a.Allowed {
			continue
		}
		if matches {
			a.Edits = append(removed, a.Edits...)
			return a
		}
		// A client must not keep a header by spelling the path so that only a later rule matches.
		problem = cmp.Or(problem, doubt)
		for _, e := range a.Edits {
			if e.Remove && e.Name != "host" {
				removed = append(removed, HTTPEdit{Name: e.Name, Remove: true})
			}
		}
	}
	return L7Answer{Problem: problem}
}

// ServerName decides about a TLS connection by the name of the server; "" if the client
// names none.
func (m *L7Matcher) ServerName(name string) L7Answer {
	if m.Every {
		return L7Answer{Allowed: true}
	}
	for _, s := range m.names {
		if name != "" && s.Matches(name) {
			return L7Answer{Allowed: true, Rule: s.String()}
		}
	}
	return L7Answer{}
}

// checkHeader reports whether a rule with header h still matches the request. It adds the
// consequences of a mismatch to a.
func (a *L7Answer) checkHeader(h *HTTPHeader, r *HTTPRequest) bool {
	values := r.Header(h.Name)
	if h.Name == "host" && r.Host != "" { // also if it comes from the target, or from :authority
		values = []string{r.Host}
	}
	// If there are several values, a server may use any of them. So all must match.
	other := func(v string) bool { return h.Value != "" && v != h.Value }
	if len(values) > 0 && !slices.ContainsFunc(values, other) {
		return true
	}
	switch h.Mismatch {
	case "LOG":
		a.Logged = append(a.Logged, h.Name)
	case "ADD":
		a.Edits = append(a.Edits, HTTPEdit{Name: h.Name, Add: h.Value})
	case "DELETE":
		a.Edits = append(a.Edits, HTTPEdit{Name: h.Name, Remove: true})
	case "REPLACE":
		a.Edits = append(a.Edits, HTTPEdit{Name: h.Name, Remove: true, Add: h.Value})
	default:
		return false
	}
	return true
}

// textMatcher matches a whole text with a regular expression. Most expressions are a fixed
// text, or a fixed text followed by anything; these are matched without package regexp.
type textMatcher struct {
	matchAll bool
	prefix   bool           // the text only has to begin with text
	text     string         // with re: how each match begins, but for case
	re       *regexp.Regexp // nil if text is enough
	spelled  string         // for a path: see spelledPart
}

func newTextMatcher(expr string) (textMatcher, error) {
	if expr == "" {
		return textMatcher{matchAll: true}, nil
	}
	parsed, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return textMatcher{}, err
	}
	re, err := regexp.Compile(`\A(?:` + parsed.String() + `)\z`) // not expr: a \Q in it would quote the rest
	if err != nil {
		return textMatcher{}, err
	}
	literal := func(x *syntax.Regexp) bool { return x.Op == syntax.OpLiteral && x.Flags&syntax.FoldCase == 0 }
	parts := []*syntax.Regexp{parsed.Simplify()}
	if parts[0].Op == syntax.OpConcat {
		parts = parts[0].Sub
	}
	if len(parts) > 1 && parts[0].Op == syntax.OpBeginText {
		parts = parts[1:]
	}
	if len(parts) > 1 && parts[len(parts)-1].Op == syntax.OpEndText {
		parts = parts[:len(parts)-1]
	}
	switch {
	case len(parts) == 1 && isDotStar(parts[0]):
		return textMatcher{matchAll: true}, nil
	case len(parts) == 1 && literal(parts[0]):
		return textMatcher{text: string(parts[0].Rune)}, nil
	case len(parts) == 2 && literal(parts[0]) && isDotStar(parts[1]):
		return textMatcher{prefix: true, text: string(parts[0].Rune)}, nil
	}
	m := textMatcher{re: re}
	for ; len(parts) > 0 && parts[0].Op == syntax.OpLiteral; parts = parts[1:] {
		m.text += string(parts[0].Rune)
	}
	return m, nil
}

// isDotStar reports whether x is ".*". It does not match a line feed, but no request has
// one.
func isDotStar(x *syntax.Regexp) bool {
	return x.Op == syntax.OpStar && (x.Sub[0].Op == syntax.OpAnyCharNotNL || x.Sub[0].Op == syntax.OpAnyChar)
}

func (m *textMatcher) matches(s string) bool {
	switch {
	case m.matchAll:
		return true
	case m.re != nil:
		return m.re.MatchString(s)
	case m.prefix:
		return strings.HasPrefix(s, m.text)
	}
	return s == m.text
}

// PathProblem says why a server may read a path as another path, so that a rule must match
// all its readings. It is "" if the path is in normal form (RFC 3986, 6.2.2), so that all
// servers read it alike. The path may have a query, which is ignored.
func PathProblem(path string) string {
	path, _, _ = strings.Cut(path, "?")
	for i := 0; i < len(path); i++ {
		switch c := path[i]; {
		case c == '%':
			if i+2 >= len(path) || !isHex(path[i+1]) || !isHex(path[i+2]) {
				return "the path has a '%' without two hexadecimal digits"
			}
			switch d := unhex(path[i+1])<<4 | unhex(path[i+2]); {
			case isUnreserved(d):
				return "the path escapes a character that needs none"
			case d == '/' || d == '\\' || d < ' ' || d == 127:
				return "the path escapes a slash or a control character"
			case d == '%' && isDoubleEscape(path[i+3:]):
				return "the path escapes a dot or a slash more than once"
			}
			i += 2
		case c <= ' ' || c >= 127 || c == '\\' || c == '#':
			return "the path has a character that needs to be escaped"
		case c == '/' && i+1 < len(path) && path[i+1] == '/':
			return "the path has an empty segment"
		case c == '/' && i+1 < len(path) && path[i+1] == '.':
			segment, _, _ := strings.Cut(path[i+1:], "/")
			if dotSegment(segment) != "" {
				return "the path has a segment . or .."
			}
		}
	}
	return ""
}

func isHex(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'f' || 'A' <= c && c <= 'F'
}

func unhex(c byte) byte {
	if c <= '9' {
		return c - '0'
	}
	return c&^0x20 - 'A' + 10
}
