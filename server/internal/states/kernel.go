package states

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// Caveat returns the caveat of an answer, with what this node's kernel did otherwise at that time.
func (r *Reader) Caveat(a *verdict.Answer, askedNS int64) string {
	if r.NotInForce == nil {
		return a.Caveat
	}
	return strings.TrimSpace(r.NotInForce(a, askedNS) + " " + a.Caveat)
}

// Lockdown returns a sentence if a lockdown on this node dropped the connection at that time, else "". For a service,
// one locked backend is enough, as one denied backend is.
func (r *Reader) Lockdown(view fsm.View, a *verdict.Answer, askedNS int64) string {
	if r.LockedDown == nil {
		return ""
	}
	answers := []*verdict.Answer{a}
	if a.Service != nil {
		answers = a.Service.Backends
	}
	for _, each := range answers {
		if each.Egress.Reason == verdict.Itself || each.Egress.Reason == verdict.NotEvaluated {
			continue
		}
		for i, e := range [...]*fsm.Endpoint{policy.Egress: each.From.Endpoint, policy.Ingress: each.To.Endpoint} {
			if direction := policy.Direction(i); e != nil && !inAuditMode(view, e) && r.LockedDown(e, direction, a.Revision, askedNS) {
				return fmt.Sprintf("The %s policy of %s does not fit into the BPF maps of node %s, which denies all its %[1]s.", direction, e.Ref, e.Node)
			}
		}
	}
	return ""
}

func inAuditMode(view fsm.View, e *fsm.Endpoint) bool {
	n, ok := view.Node(e.Node)
	return e.AuditMode || ok && n.AuditMode
}
