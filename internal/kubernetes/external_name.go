package kubernetes

import (
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy/advise"
)

// aliasFindings returns a finding if the log has a policy whose toServices means one of the Services.
func aliasFindings(view fsm.View, services []advise.AliasService, w *desired) []finding {
	p, ok := storedPolicy(view, w)
	if !ok {
		return nil
	}
	var lines []string
	for _, warning := range advise.AliasWarnings(p.Policy, services) {
		lines = append(lines, warning.String())
	}
	if len(lines) == 0 {
		return nil
	}
	return []finding{{problemAlias, w.object.ref, strings.Join(lines, "\n")}}
}
