package policies

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// missingCIDRGroups names the deny rules whose CIDR group does not exist, as a clause for the check of groups; "" if there is none.
func missingCIDRGroups(view fsm.View) string {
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

// checkGroups checks that the last update of all groups in policies succeeded.
func checkGroups(view fsm.View) (string, error) {
	known, failing := 0, []string(nil)
	for g := range view.Groups() {
		known++
		if g.Failure != "" {
			failing = append(failing, fmt.Sprintf("%s: %s", g.Group, g.Failure))
		}
	}
	if len(failing) > 0 {
		return "", fmt.Errorf("no new answer, so the last one is used for %s", strings.Join(failing, "; "))
	}
	return fmt.Sprintf("%d groups are up to date", known), nil
}
