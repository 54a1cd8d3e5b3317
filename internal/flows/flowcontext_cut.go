package flows

import (
	"strings"

	"github.com/varve-net/varve/policy"
)

// maxRecordedText is the length at which the proxy cuts off a method, a path or a host.
const maxRecordedText = 1 << 10

// CutFields names the fields of which a recorded request may have only the beginning: "method", "path" and "host". Nobody may
// judge them as whole.
func CutFields(r *Request) (names []string) {
	for _, field := range [...]struct{ name, text string }{{"method", r.Method}, {"path", r.Path}, {"host", r.Host}} {
		if len(field.text) >= maxRecordedText || strings.Contains(field.text, policy.Masked) {
			names = append(names, field.name)
		}
	}
	return names
}
