package policy

import (
	"cmp"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strings"
)

// Masked stands for a value that is left out, since it may be a secret.
const Masked = "***"

// secretStandIn begins the value of a header that comes from a secret. No request can have it.
const secretStandIn = "\x00"

// takeFrom makes a header take its value from a secret, NAMESPACE/NAME. It does nothing for "".
func (h *HTTPHeader) takeFrom(secret string) error {
	if secret == "" {
		return nil
	}
	namespace, name, _ := strings.Cut(secret, "/")
	if problem := cmp.Or(checkDNSLabel(namespace), checkSubdomain(name)); problem != "" {
		return fmt.Errorf("%w: the secret %.80q is not NAMESPACE/NAME", ErrInvalid, secret)
	}
	h.Secret, h.Fallback, h.Value = secret, h.Value, secretStandIn+secret
	return nil
}

func (h *HTTPHeader) shownValue() string {
	switch {
	case h.Secret == "":
		return h.Value
	case h.Fallback != "":
		return "<secret " + h.Secret + ", else " + h.Fallback + ">"
	}
	return "<secret " + h.Secret + ">"
}

// Secrets yields the secrets that the rules name, some of them more than once. r may be nil.
func (r *L7Rules) Secrets() iter.Seq[string] {
	return func(yield func(string) bool) {
		if r == nil {
			return
		}
		for _, rule := range r.HTTP {
			for _, h := range rule.Headers {
				if h.Secret != "" && !yield(h.Secret) {
					return
				}
			}
		}
	}
}

// pathTokens matches what a rule's path has: a class of characters, a literal value after "=", or an escape. Only the value has a group.
var pathTokens = regexp.MustCompile(`\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]])*\]|\\?=((?:\.*(?:[\w~%/:@,=-]|\\\W))+)|\\.`)

// MaskValues replaces each literal value after a "=" in a rule's path, as of a query or a parameter. mask gets the value.
func MaskValues(path string, mask func(value string) string) string {
	if !strings.Contains(path, "=") {
		return path
	}
	return pathTokens.ReplaceAllStringFunc(path, func(token string) string {
		value := pathTokens.FindStringSubmatch(token)[1]
		if value == "" {
			return token
		}
		return strings.TrimSuffix(token, value) + mask(value)
	})
}

// Masked is [HTTPRule.String] without the values of headers and in the path. Flows name a rule by this text.
func (r *HTTPRule) Masked() string {
	path := MaskValues(r.Path, func(string) string { return Masked })
	return r.text(path, func(*HTTPHeader) string { return Masked })
}

// HasText reports whether the text in a flow may name the rule. Stored flows may have the text with values.
func (r *HTTPRule) HasText(text string) bool { return text == r.Masked() || text == r.String() }

// SecretValues has the secrets that a node has read, by NAMESPACE/NAME. The value is empty if the secret does not exist.
type SecretValues map[string]string

// CheckSecretValue returns an error unless a header can have a value. The error has no part of the value.
func CheckSecretValue(value string) error {
	if value == "" || !isHeaderValue(value) {
		return fmt.Errorf("%w: it is empty, or has a character that headers cannot have", ErrInvalid)
	}
	return nil
}

// ProxyMatcher compiles the rules with the values of their secrets. A rule matches nothing if one of its values is not known.
// The answers name rules by their masked texts.
func (r *L7Rules) ProxyMatcher(secrets SecretValues) (*L7Matcher, error) {
	resolved := *r
	resolved.HTTP = nil
	for _, rule := range r.HTTP {
		if rule.resolve(secrets) {
			resolved.HTTP = append(resolved.HTTP, rule)
		}
	}
	m, err := resolved.Matcher()
	if err != nil {
		return nil, err
	}
	for i := range m.http {
		m.http[i].text = m.http[i].rule.Masked()
	}
	return m, nil
}

// resolve gives the rule its own headers, with the values of their secrets. It returns false if it lacks a value.
func (r *HTTPRule) resolve(secrets SecretValues) bool {
	r.Headers = slices.Clone(r.Headers)
	for i, h := range r.Headers {
		if h.Secret == "" {
			continue
		}
		value, known := secrets[h.Secret]
		value = cmp.Or(value, h.Fallback)
		if !known || value == "" {
			return false
		}
		r.Headers[i] = HTTPHeader{Name: h.Name, Value: value, Mismatch: h.Mismatch}
	}
	return true
}

// SecretError says that a verdict depends on the value of a secret, which only the nodes' proxies have.
type SecretError struct{ Secret string }

func (e *SecretError) Error() string {
	if e.Secret == Removed {
		return "the verdict is not known: it depends on a value that `varve bugtool` has removed; ask the cluster"
	}
	return "the verdict is not known: it depends on the value of the secret " + e.Secret +
		", which never enters the log; `varve http log` shows the verdicts of real requests"
}

// DecidingSecret returns a secret with whose value the rules might allow a request that they refuse without it, or "".
// It returns [Removed] for such a value.
func (m *L7Matcher) DecidingSecret(r *HTTPRequest) string {
	for _, h := range m.http {
		guess, deciding := h.rule.guessFrom(r)
		if deciding == "" {
			continue
		}
		alone, err := (&L7Rules{HTTP: []HTTPRule{guess}}).Matcher()
		if err != nil || alone.Request(r).Allowed {
			return deciding
		}
	}
	return ""
}

// Removed begins the stand-in of a value in the archive of `varve bugtool`. A number follows.
const Removed = "removed-by-bugtool-"

var removedValue = regexp.MustCompile(Removed + `\d+`)

// guessFrom returns the rule as it would be if its unknown values were those of a request, and the source of such a value.
func (r *HTTPRule) guessFrom(request *HTTPRequest) (guess HTTPRule, deciding string) {
	guess = HTTPRule{Method: r.Method, Path: removedValue.ReplaceAllLiteralString(r.Path, "(?:.*)"), Host: r.Host}
	if guess.Path != r.Path {
		deciding = Removed
	}
	for _, h := range r.Headers {
		source := h.Secret
		if strings.HasPrefix(h.Value, Removed) {
			source = Removed
		}
		if source != "" {
			h = HTTPHeader{Name: h.Name, Mismatch: h.Mismatch, Value: Masked}
		}
		if values := request.Header(h.Name); source != "" && h.Mismatch == "" && len(values) > 0 {
			h.Value, deciding = values[0], source
		}
		guess.Headers = append(guess.Headers, h)
	}
	return guess, deciding
}
