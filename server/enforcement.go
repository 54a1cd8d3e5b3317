package server

import (
	"fmt"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/verdict"
)

// unenforcedWarning returns a warning for a manifest if some nodes enforce no policy.
func unenforcedWarning(view fsm.View, source string) []*varvev1.PolicyWarning {
	nodes := view.NodesWith(fsm.EnforceNever)
	if len(nodes) == 0 {
		return nil
	}
	const most = 8
	if more := len(nodes) - most; more > 0 {
		nodes = append(nodes[:most], fmt.Sprintf("and %d more", more))
	}
	return []*varvev1.PolicyWarning{{
		Source:  source,
		Problem: "no policy is enforced on nodes with " + fsm.EnforceNever.Setting() + ": " + strings.Join(nodes, ", "),
		Remedy:  "start their agents with --enable-policy default",
	}}
}

// enforcementNote says in sentences where a node's enforcement mode decides an answer; "" if it does not.
func enforcementNote(a *verdict.Answer) string {
	var notes []string
	for _, end := range []struct {
		reason         verdict.Reason
		subject, other verdict.Party
	}{{a.Egress.Reason, a.From, a.To}, {a.Ingress.Reason, a.To, a.From}} {
		if end.reason == verdict.AlwaysEnforced {
			notes = append(notes, fmt.Sprintf("%s is isolated, because its node has %s, and no rule allows %s.", end.subject, fsm.EnforceAlways.Setting(), end.other))
		}
		if end.reason == verdict.NeverEnforced && a.Allowed() {
			notes = append(notes, fmt.Sprintf("No policy is enforced for %s, because its node has %s.", end.subject, fsm.EnforceNever.Setting()))
		}
	}
	return strings.Join(notes, " ")
}
