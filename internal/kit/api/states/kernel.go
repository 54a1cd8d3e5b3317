package states

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/fallbacknote"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func (r *Reader) notInForce(a *verdict.Answer, askedNS int64) []finding.Gap {
	if r.NotEnforced == nil {
		return nil
	}
	return nodesWords(r.NotEnforced(a, askedNS))
}

// nodesWords returns nil for "".
func nodesWords(text string) []finding.Gap {
	if text == "" {
		return nil
	}
	return []finding.Gap{{Kind: finding.NotInForce, Detail: text}}
}

func (r *Reader) isRecorder() bool { return r.Node == recorded.Node }

// QualifyAbsence completes the error that a party did not exist, if the log may have lacked pods at that moment.
func (r *Reader) QualifyAbsence(ctx context.Context, absent error, at past.Moment, ends peerref.Pair) error {
	why := nodesWords(fallbacknote.UnknownPods(ctx, r.Past, r.Log.View(), at.Revision, at.AskedNS))
	if r.isRecorder() {
		why = MissedObjects(ctx, r.Past, at.Revision, at.AskedNS)
	}
	if view, err := r.Past.View(ctx, at.Revision); err == nil { // the question has read it before
		why = append(why, LackingObjects(ctx, r.Past, view, ends.From.Ref, ends.To.Ref, fsm.EndpointRef(ends.To.Service))...)
	}
	if why == nil { // the log may not have this node's note yet
		here := verdict.Question{From: verdict.Party{Node: &fsm.Node{Name: r.Node}}}
		why = r.notInForce(&verdict.Answer{Question: here, Revision: at.Revision}, at.AskedNS)
	}
	if why == nil {
		return absent
	}
	if access.LimitFrom(ctx) != nil {
		why[0].Detail = "" // a node's words may name any object
	}
	return fmt.Errorf("%w. %s", absent, finding.Text(why[0]))
}

// WithBackends is [Reader.At], but the current state has the backends that this node uses, also if the log lacks them.
func (r *Reader) WithBackends(ctx context.Context, at string) (*State, error) {
	c, err := r.At(ctx, at)
	if err != nil || !c.IsCurrent() {
		return c, err
	}
	inForce, _ := r.Projector.InForce()
	if inForce.IsDraft() && inForce.Revision() >= c.View.Revision() {
		c.View = inForce
	}
	return c, nil
}

// Lockdown reports whether a lockdown on this node dropped the connection at that time. For a service,
// one locked backend is enough, as one denied backend is.
func (r *Reader) Lockdown(view fsm.View, a *verdict.Answer, askedNS int64) (none finding.Lockdown, _ bool) {
	if r.LockedDown == nil {
		return none, false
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
				return finding.Lockdown{Direction: direction.String(), Subject: e.Ref.String(), Node: e.Node}, true
			}
		}
	}
	return none, false
}

func inAuditMode(view fsm.View, e *fsm.Endpoint) bool {
	n, ok := view.Node(e.Node)
	return e.AuditMode || (ok && n.AuditMode)
}
