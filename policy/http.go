package policy

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// L7Rules say what is allowed inside the connections to a port. HTTP is judged by the HTTP
// rules, and TLS by the name of the server. Anything else is refused; so is HTTP or TLS
// without a rule of its kind. Methods that take a *L7Rules do not change it.
type L7Rules struct {
	// Every allows everything, even if it is neither HTTP nor TLS.
	Every bool       `json:"every,omitempty"`
	HTTP  []HTTPRule `json:"http,omitempty"`
	// ServerNames are selectors of names, as texts of FQDNSelector.String.
	ServerNames []string `json:"serverNames,omitempty"`
	// Audit says that nothing is refused, but what would be refused is reported.
	Audit bool `json:"audit,omitempty"`
}

// HTTPRule matches a request if all its fields match. An empty rule matches every request.
// Method, Path and Host are regular expressions for the whole text.
type HTTPRule struct {
	Method  string       `json:"method,omitempty"`
	Path    string       `json:"path,omitempty"` // path with query
	Host    string       `json:"host,omitempty"`
	Headers []HTTPHeader `json:"headers,omitempty"`
}

// HTTPHeader is a header field that a request must have.
type HTTPHeader struct {
	Name  string `json:"name"`            // in lower case
	Value string `json:"value,omitempty"` // empty means any value
	// Mismatch says what happens to a request that does not have the field. Empty: the rule
	// does not match. LOG, ADD, DELETE and REPLACE: the rule matches all the same, with the
	// effect that Cilium describes for headerMatches.
	Mismatch string `json:"mismatch,omitempty"`
	// Secret is NAMESPACE/NAME if the value comes from one. Value is then a stand-in that no request can have, and Fallback
	// is the value for the time in which the secret does not exist.
	Secret   string `json:"secret,omitempty"`
	Fallback string `json:"fallback,omitempty"`
}

// mismatchActions has the actions of HTTPHeader.Mismatch, at the index of their number in
// events.
var mismatchActions = []string{"", "LOG", "ADD", "DELETE", "REPLACE"}

// Text returns the canonical form: equal rules have equal texts. ParseL7Rules reads it.
func (r *L7Rules) Text() string {
	b, err := json.Marshal(r)
	if err != nil {
		panic(err) // cannot happen with strings and flags
	}
	return string(b)
}

// ParseL7Rules parses what Text has written.
func ParseL7Rules(text string) (*L7Rules, error) {
	r := new(L7Rules)
	if err := json.Unmarshal([]byte(text), r); err != nil {
		return nil, fmt.Errorf("rules for requests: %w: %w", ErrInvalid, err)
	}
	return r, nil
}

// String returns the rules as people read them: "http(GET /public/.*)",
// "tls(api.example.com.)".
func (r *L7Rules) String() string {
	if r.Every {
		return "every request"
	}
	var parts []string
	if len(r.HTTP) > 0 {
		var rules []string
		for i := range r.HTTP {
			rules = append(rules, r.HTTP[i].String())
		}
		parts = append(parts, "http("+strings.Join(rules, ", ")+")")
	}
	if len(r.ServerNames) > 0 {
		parts = append(parts, "tls("+strings.Join(r.ServerNames, ", ")+")")
	}
	return strings.Join(parts, " ")
}

// String returns the rule as people read it: "GET /public/.* host=api.example.com
// x-team=blue".
func (r *HTTPRule) String() string { return r.text(r.Path, (*HTTPHeader).shownValue) }

func (r *HTTPRule) text(path string, valueOf func(*HTTPHeader) string) string {
	var parts []string
	for _, s := range []string{r.Method, path} {
		if s != "" {
			parts = append(parts, s)
		}
	}
	if r.Host != "" {
		parts = append(parts, "host="+r.Host)
	}
	for _, h := range r.Headers {
		s := h.Name
		if h.Value != "" {
			s += "=" + valueOf(&h)
		}
		if h.Mismatch != "" {
			s += " (" + strings.ToLower(h.Mismatch) + ")"
		}
		parts = append(parts, s)
	}
	if len(parts) == 0 {
		return "every request"
	}
	return strings.Join(parts, " ")
}

// merge adds the rules of more.
func (r *L7Rules) merge(more *L7Rules) {
	r.Every = r.Every || more.Every
	r.HTTP = append(r.HTTP, more.HTTP...)
	r.ServerNames = append(r.ServerNames, more.ServerNames...)
}

// MergeL7 returns rules that allow whatever one of the given rules allows, in canonical
// form.
func MergeL7(all ...*L7Rules) *L7Rules {
	out := new(L7Rules)
	for _, r := range all {
		out.merge(r)
	}
	if out.Every {
		return &L7Rules{Every: true}
	}
	slices.SortFunc(out.HTTP, func(a, b HTTPRule) int { return strings.Compare(a.key(), b.key()) })
	out.HTTP = slices.CompactFunc(out.HTTP, func(a, b HTTPRule) bool { return a.key() == b.key() })
	slices.Sort(out.ServerNames)
	out.ServerNames = slices.Compact(out.ServerNames)
	return out
}

// key is equal only for equal rules.
func (r HTTPRule) key() string {
	b, err := json.Marshal(r)
	if err != nil {
		panic(err) // cannot happen with strings
	}
	return string(b)
}

// compileL7 compiles the rules of a port about requests; nil if there are none.
func compileL7(port *eventpb.Port) (*L7Rules, error) {
	if port.Http == nil && len(port.ServerNames) == 0 {
		return nil, nil
	}
	switch {
	case port.Protocol != uint32(ProtoTCP):
		return nil, fmt.Errorf("%w: only ports of TCP can have rules for requests", ErrInvalid)
	case port.Dns != nil:
		return nil, fmt.Errorf("%w: cannot be combined with DNS rules", ErrInvalid)
	case port.Name == "" && port.First == 0:
		return nil, fmt.Errorf("%w: needs a port other than 0", ErrInvalid)
	case port.Http != nil && len(port.ServerNames) > 0:
		return nil, fmt.Errorf("%w: HTTP rules and server names exclude each other", ErrInvalid)
	case len(port.Http.GetRules()) > maxRules || len(port.ServerNames) > maxNames:
		return nil, fmt.Errorf("%w: too many rules", ErrInvalid)
	}
	out := new(L7Rules)
	for i, pb := range port.Http.GetRules() {
		r := HTTPRule{Method: pb.GetMethod(), Path: pb.GetPath(), Host: pb.GetHost()}
		for _, s := range []string{r.Method, r.Path, r.Host} {
			if _, err := regexp.Compile(s); err != nil {
				return nil, fmt.Errorf("rules[%d]: %w: %w", i, ErrInvalid, err)
			}
		}
		for _, h := range pb.GetHeaders() {
			if !isHeaderName(h.GetName()) || strings.ToLower(h.GetName()) != h.GetName() {
				return nil, fmt.Errorf("rules[%d]: %w: %q is no lower-case name of a header", i, ErrInvalid, h.GetName())
			}
			if !isHeaderValue(h.GetValue()) || h.GetMismatch() < 0 || int(h.GetMismatch()) >= len(mismatchActions) {
				return nil, fmt.Errorf("rules[%d]: %w: header %s", i, ErrInvalid, h.GetName())
			}
			header := HTTPHeader{Name: h.GetName(), Value: h.GetValue(), Mismatch: mismatchActions[h.GetMismatch()]}
			if err := header.takeFrom(h.GetSecret()); err != nil {
				return nil, fmt.Errorf("rules[%d]: header %s: %w", i, h.GetName(), err)
			}
			r.Headers = append(r.Headers, header)
		}
		out.HTTP = append(out.HTTP, r)
	}
	for i, n := range port.ServerNames {
		if _, err := serverName(n); err != nil {
			return nil, fmt.Errorf("server_names[%d]: %w", i, err)
		}
		out.ServerNames = append(out.ServerNames, n)
	}
	return MergeL7(out), nil
}

// serverName parses the name of a TLS server, or a pattern for such names.
func serverName(text string) (FQDNSelector, error) {
	if strings.Contains(text, "*") {
		return ParseFQDN("", text)
	}
	return ParseFQDN(text, "")
}

// isHeaderName reports whether s is a token (RFC 9110, 5.6.2).
func isHeaderName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(c rune) bool {
		return c > 127 || !isAlnum(byte(c)) && !strings.ContainsRune("!#$%&'*+-.^_`|~", c)
	})
}

// isHeaderValue reports whether s can be the value of a header field, without space around
// it.
func isHeaderValue(s string) bool {
	return strings.TrimSpace(s) == s && !strings.ContainsFunc(s, func(c rune) bool { return c < ' ' && c != '\t' || c == 127 })
}
