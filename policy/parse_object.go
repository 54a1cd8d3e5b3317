package policy

import (
	"cmp"
	"errors"

	"github.com/varve-net/varve/internal/x/input"
)

// ParseObject is [Parse] for one object that varve's own reader has found in a file. It returns a policy or an error.
func ParseObject(source string, o input.Object, opt Options) (*Policy, []Warning, error) {
	w := &walker{source: source, cluster: cmp.Or(opt.Cluster, DefaultName)}
	var parsed *Policy
	w.inputObject(o, func(p *Policy, _ *value, _ string) { parsed = p })
	if parsed == nil && len(w.errs) == 0 {
		w.refuse(o)
	}
	if len(w.errs) > 0 {
		return nil, w.warnings, errors.Join(w.errs...)
	}
	return parsed, w.warnings, nil
}
