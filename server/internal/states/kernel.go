package states

import (
	"context"
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/fallbacknote"
	"github.com/varve-net/varve/internal/view/recorded"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/server/internal/doubt"
	"github.com/varve-net/varve/verdict"
)

// Caveat returns the caveat of an answer, with what kernels did otherwise at that time.
func (r *Reader) Caveat(ctx context.Context, a *verdict.Answer, askedNS int64) string {
	if r.isRecorder() {
		return strings.TrimSpace(strings.Join([]string{r.Undecided(ctx, a, askedNS), doubt.Caveat, a.Caveat}, " "))
	}
	noted := fallbacknote.Caveat(ctx, r.Past, r.Log.View, a, askedNS)
	caveat := strings.TrimSpace(noted + " " + a.Caveat)
	if r.NotInForce == nil {
		return caveat
	}
	return strings.TrimSpace(r.NotInForce(a, askedNS) + " " + caveat)
}

func (r *Reader) isRecorder() bool { return r.Node == recorded.Node }

// Undecided returns why a recorder cannot know what the cluster's CNI does with a connection; else "".
func (r *Reader) Undecided(ctx context.Context, a *verdict.Answer, askedNS int64) string {
	if !r.isRecorder() {
		return ""
	}
	if r.NotInForce != nil {
		if stale := r.NotInForce(a, askedNS); stale != "" {
			return stale
		}
	}
	return doubt.About(ctx, r.Past, a, askedNS)
}

// DoubtAbsence completes the error that a party did not exist, if the log may have lacked pods at that moment.
func (r *Reader) DoubtAbsence(ctx context.Context, absent error, at past.Moment) error {
	why := fallbacknote.UnknownPods(ctx, r.Past, r.Log.View(), at.Revision, at.AskedNS)
	if r.isRecorder() {
		why = doubt.Missed(ctx, r.Past, at.Revision, at.AskedNS)
	}
	if why == "" && r.NotInForce != nil { // the log may not have this node's note yet
		here := verdict.Question{From: verdict.Party{Node: &fsm.Node{Name: r.Node}}}
		why = r.NotInForce(&verdict.Answer{Question: here, Revision: at.Revision}, at.AskedNS)
	}
	if why == "" {
		return absent
	}
	return fmt.Errorf("%w. %s", absent, why)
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
