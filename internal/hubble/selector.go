package hubble

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/selector"
)

// selects reports whether a selector matches labels such as "k8s:app=web" and "reserved:world". The selector's
// keys may leave out the source ("k8s:").
func selects(s selector.Selector, labels []string) bool {
	return s.MatchesFunc(func(t selector.Term) bool {
		return slices.ContainsFunc(labels, func(l string) bool {
			key, value, _ := strings.Cut(l, "=")
			source, bare, _ := strings.Cut(key, ":")
			sameKey := key == t.Key || bare == t.Key || source == "any" && strings.HasSuffix(t.Key, ":"+bare)
			return sameKey && t.Accepts(value)
		})
	})
}
