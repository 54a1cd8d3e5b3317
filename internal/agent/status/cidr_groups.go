package status

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// MissingCIDRGroups names the deny rules whose CIDR group does not exist, as a clause for the check of groups; "" if there is none.
func MissingCIDRGroups(view fsm.View) string {
	const most = 3
	deniers := view.DeniersOfMissingGroups()
	if len(deniers) == 0 {
		return ""
	}
	var named []string
	for _, p := range deniers[:min(most, len(deniers))] {
		named = append(named, fmt.Sprintf("%s (%s)", p.Policy.Ref, strings.Join(view.MissingDeniedGroups(p.Policy), ", ")))
	}
	if len(deniers) > most {
		named = append(named, fmt.Sprintf("%d more", len(deniers)-most))
	}
	return "; but deny rules name CIDR groups that do not exist, and so deny nobody: " + strings.Join(named, ", ")
}
