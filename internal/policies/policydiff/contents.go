package policydiff

import (
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
)

// requestRules returns the rules that a request must pass: those of the client, of the server, of both, or none.
func (c contents) requestRules() (all []*policy.L7Rules) {
	for _, text := range slices.Compact(c.requests[:]) {
		if rules, err := policy.ParseL7Rules(text); err == nil { // only "" fails
			all = append(all, rules)
		}
	}
	return all
}

func (c contents) String() string {
	var parts []string
	for _, r := range c.requestRules() {
		text := r.String()
		if text == "" {
			text = "no request"
		}
		if r.Audit {
			text += " in audit mode"
		}
		parts = append(parts, text)
	}
	if c.checksDNS {
		parts = append(parts, "dns("+strings.Join(c.names.Selectors(), ", ")+")")
	}
	if parts == nil {
		return "everything"
	}
	return strings.Join(parts, " and ")
}

// compareContents returns Narrowed, Widened, Changed, or "" if both certainly let the same pass.
func compareContents(was, is contents) ChangeKind {
	narrower, wider := is.within(was), was.within(is)
	switch {
	case !slices.Equal(was.sideEffects(), is.sideEffects()):
		return Changed
	case narrower && wider && was.checksDNS != is.checksDNS:
		return Changed // the same names pass, but only checked questions open addresses for toFQDNs
	case narrower && wider:
		return ""
	case narrower:
		return Narrowed
	case wider:
		return Widened
	}
	return Changed
}

// sideEffects lists the rules that do something else than to refuse: they report, or edit a header.
func (c contents) sideEffects() (texts []string) {
	for _, rules := range c.requestRules() {
		if rules.Audit {
			texts = append(texts, rules.Text())
		}
		for _, r := range rules.HTTP {
			if slices.ContainsFunc(r.Headers, func(h policy.HTTPHeader) bool { return h.Mismatch != "" }) {
				texts = append(texts, r.String())
			}
		}
	}
	return texts
}

// within reports whether everything that c lets pass certainly passes wide, too.
func (c contents) within(wide contents) bool {
	names := []string{policy.EveryFQDN.String()}
	if c.checksDNS {
		names = c.names.Selectors()
	}
	if wide.checksDNS && !namesWithin(names, wide.names.Selectors()) {
		return false
	}
	own := c.requestRules()
	return every(wide.requestRules(), func(w *policy.L7Rules) bool {
		return slices.ContainsFunc(own, func(n *policy.L7Rules) bool {
			return namesWithin(n.ServerNames, w.ServerNames) && every(n.HTTP, func(r policy.HTTPRule) bool { return httpWithin(r, w.HTTP) })
		})
	})
}

func every[T any](all []T, holds func(T) bool) bool {
	return !slices.ContainsFunc(all, func(x T) bool { return !holds(x) })
}

// plainMethods matches an expression such as GET|POST.
var plainMethods = regexp.MustCompile(`^[A-Z]+(\|[A-Z]+)*$`)

func httpWithin(r policy.HTTPRule, wide []policy.HTTPRule) bool {
	methods := []string{r.Method}
	if plainMethods.MatchString(r.Method) {
		methods = strings.Split(r.Method, "|")
	}
	return every(methods, func(method string) bool {
		return slices.ContainsFunc(wide, func(w policy.HTTPRule) bool {
			targetWithin := textWithin(method, w.Method) && textWithin(r.Path, w.Path) && textWithin(r.Host, w.Host)
			return targetWithin && every(w.Headers, func(needed policy.HTTPHeader) bool {
				return slices.ContainsFunc(r.Headers, func(h policy.HTTPHeader) bool {
					return h == needed || (h.Name == needed.Name && needed.Value+needed.Mismatch+h.Mismatch == "")
				})
			})
		})
	})
}

// textWithin reports whether a regular expression certainly matches only texts that wide matches. It knows a few forms:
// equal expressions, a plain text, and a wide one that is a plain text followed by ".*".
func textWithin(narrow, wide string) bool {
	if wide == "" || wide == ".*" || wide == narrow {
		return true
	}
	n, err := regexp.Compile(narrow)
	if err != nil || narrow == "" {
		return false
	}
	prefix, whole := n.LiteralPrefix()
	if whole {
		matches, err := regexp.MatchString("^(?:"+wide+")$", prefix)
		return err == nil && matches
	}
	start, open := strings.CutSuffix(wide, ".*")
	return open && regexp.QuoteMeta(start) == start && strings.HasPrefix(prefix, start)
}
