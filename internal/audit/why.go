package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// Why is the answer to a question at one revision, with the reasons.
type Why struct {
	Query
	Revision log.Revision
	TimeNS   int64 // of the revision
	AskedNS  int64 // the time of the question
	Outcome  Outcome
	Answer   *verdict.Answer
	// Events are the events from which the answer follows: those behind the parties, their
	// identities and the rows that decide. They are sorted by revision.
	Events []Event
	// Flip is the last change of the outcome up to the time of the question. FlipEvent is
	// the record of its [Flip.Cause]. Nil: the outcome
	// has been the same since HeldFrom.
	Flip      *Flip
	FlipEvent *Event
	HeldFrom  log.Revision
	// Trigger is the record of Flip, if Flip blames another one.
	Trigger *Event
	// Diagnosis is set if the connection is denied.
	Diagnosis *Diagnosis
	// Notes are the notes that users wrote in the hour before the last change or, if there
	// was no change, before the time of the question.
	Notes []Event
	// Findings name the rules that decide, or the nearest miss.
	Findings []finding.Finding
}

// explanation returns what was found beside the verdict.
func (w *Why) explanation() []finding.Finding {
	all := append(finding.Of(w.headline()), w.Findings...)
	if w.Diagnosis != nil {
		all = append(all, w.Diagnosis.Findings...)
	}
	return all
}

// assumeFirst adds to the beginning of the assumptions.
func (w *Why) assumeFirst(more ...finding.Finding) {
	w.Answer.Assumptions = slices.Concat(more, w.Answer.Assumptions)
}

// assume adds to their end.
func (w *Why) assume(more ...finding.Finding) {
	w.Answer.Assumptions = slices.Concat(w.Answer.Assumptions, more)
}

// AbsentError says that a party did not exist at the revision of the question.
type AbsentError struct {
	At  log.Revision
	Err error // an ErrAbsent that says who or what did not exist
	// LastSeen is the newest revision at which all parties existed, 0 if there was none.
	// Gone is the record after it.
	LastSeen log.Revision
	Gone     *Event
}

func (e *AbsentError) Error() string {
	if e.LastSeen == 0 {
		return fmt.Sprintf("%v; nor at any earlier revision that is kept", e.Err)
	}
	return fmt.Sprintf("%v; ask with --at %d (then revision %d: %s; by %s)", e.Err, e.LastSeen, e.Gone.Revision, e.Gone.Text, author.Text(e.Gone.Actor))
}

func (e *AbsentError) Unwrap() error { return e.Err }

// Why answers a question at a revision. The error is an *AbsentError if a party or its port
// did not exist then.
func (a *Auditor) Why(ctx context.Context, q Query, at log.Revision) (*Why, error) {
	return a.why(ctx, q, at, nil)
}

// why gathers the facts of an answer. With an inquiry, it reads the flows too.
func (a *Auditor) why(ctx context.Context, q Query, at log.Revision, in *inquiry) (*Why, error) {
	view, err := a.Past.View(ctx, at)
	if err != nil {
		return nil, err
	}
	if q.HasWorkload() {
		why, err := a.whyOfPods(ctx, q, view, in)
		if !errors.Is(err, past.ErrAbsent) { // else the search finds out when it last had pods
			return why, err
		}
	}
	chain, answer, err := a.trace(ctx, q, at)
	search := searcher{a, q}
	if err == nil && answer.Allowed() && q.workloads.HasWorkload() { // it works since the last of all pods does
		search.q = q.Between(q.workloads)
	}
	flip, searchErr := search.last(ctx, at)
	if searchErr != nil {
		return nil, searchErr
	}
	if errors.Is(err, past.ErrAbsent) {
		return nil, a.absent(ctx, err, at, flip)
	}
	if err != nil {
		return nil, err
	}
	if known, err := a.lastKnown(ctx, q, view, answer, flip); err != nil {
		return nil, err
	} else if known != nil {
		q.supposed = &known
		return a.why(ctx, q, at, in)
	}
	out := &Why{Query: q, Revision: at, TimeNS: view.TimeNS(), AskedNS: q.time(view), Outcome: outcomeOf(answer), Answer: answer, Flip: flip, HeldFrom: a.Past.Oldest()}
	if q.supposed != nil {
		out.assume(finding.LastAddresses)
	}
	if err := a.checkShortName(ctx, out); err != nil {
		return nil, err
	}
	chain.follow(answer)
	if in != nil {
		if err := in.gather(ctx, a, out, view); err != nil {
			return nil, err
		}
	}
	if out.Outcome == Denied {
		if out.Diagnosis, err = a.diagnose(ctx, q, view, flip, in); err != nil {
			return nil, err
		}
		if out.addCauses(chain.causes); flip != nil {
			flip.blame(out.Diagnosis)
		}
		if err := a.blameFact(ctx, out, view, in); err != nil {
			return nil, err
		}
	}
	if err := a.addRules(ctx, out, view); err != nil {
		return nil, err
	}
	if flip != nil {
		if out.FlipEvent, out.Trigger, err = a.FlipEvents(ctx, flip); err != nil {
			return nil, err
		}
		out.FlipEvent.Roles, out.HeldFrom = []string{fmt.Sprintf("changes it from %s to %s", flip.Before, flip.After)}, flip.Revision
		if err := a.addFlipLines(ctx, out, view, in); err != nil {
			return nil, err
		}
		if flip.Blamed != 0 {
			out.FlipEvent.Roles = []string{"breaks it"}
			if slices.ContainsFunc(out.Diagnosis.Causes, func(e Event) bool { return e.Revision == flip.Revision }) {
				out.Trigger = nil
			}
		}
	}
	if out.Events, err = a.events(ctx, chain.causes); err != nil {
		return nil, err
	}
	if err := a.addListings(ctx, out); err != nil {
		return nil, err
	}
	if flip != nil {
		out.Notes, err = a.notesBefore(ctx, view, cmp.Or(flip.Blamed, flip.Revision))
		return out, err
	}
	out.Notes, err = a.Notes(ctx, view, view.TimeNS()-int64(noteSpan))
	return out, err
}

// blameFact finds what has ended a connection that worked for earlier pods, if nobody can undo that.
func (a *Auditor) blameFact(ctx context.Context, w *Why, view fsm.View, in *inquiry) error {
	worked := in.workedAt()
	if worked == 0 || worked < a.Past.Oldest() || w.Flip == nil || w.Flip.Before != Absent || len(w.Diagnosis.Causes) > 0 || !w.Answer.Refused() {
		return nil
	}
	var cause log.Revision
	err := searcher{a, w.Between(w.ofWorkloads(view))}.search(ctx, worked, w.Revision, 0, func(f Flip) error {
		if f.Before == Allowed && f.After == Denied {
			cause = f.Revision
		}
		return nil
	})
	if added := newBackends(view, w.Answer, worked, in.report); cause == 0 && len(added) > 0 {
		cause = slices.Min(added)
	}
	if cause != 0 && cause != w.Flip.Revision {
		w.Flip.Blamed = cause
	}
	return ignoreDamage(ctx, err)
}

// addCauses says in the caveat and in the events that undoing the first cause is not enough.
func (w *Why) addCauses(c causes) {
	if w.Diagnosis == nil || w.Diagnosis.Finding != FindingBroken {
		return
	}
	first := w.Diagnosis.Causes[0].Revision
	for _, e := range w.Diagnosis.Causes[1:] {
		w.assume(finding.NotEnough{
			Revisions: []log.Revision{first, e.Revision},
			Author:    author.Text(e.Actor),
			Detail:    e.Text,
		})
		if len(c[e.Revision]) == 0 {
			c.add(e.Revision, "would deny it without revision %d, too", first)
		}
	}
}

// FlipEvents returns the record of a flip's cause. trigger is as [Why.Trigger].
func (a *Auditor) FlipEvents(ctx context.Context, f *Flip) (cause, trigger *Event, err error) {
	e, err := a.detailedEvent(ctx, f.Cause())
	if f.Lapsed != 0 && f.Blamed == 0 {
		e.Text += ", which has expired since"
	}
	byNoRecord := len(f.Expired) > 0 || f.Lapsed != 0
	if err != nil || f.Blamed == 0 || byNoRecord {
		return &e, nil, err
	}
	closing, err := a.event(ctx, f.Revision)
	return &e, &closing, err
}

// absent finds out when the missing party or port last existed.
func (a *Auditor) absent(ctx context.Context, err error, at log.Revision, flip *Flip) error {
	out := &AbsentError{At: at, Err: err}
	if flip != nil && flip.After == Absent {
		gone, err := a.event(ctx, flip.Revision)
		if err != nil {
			return err
		}
		out.LastSeen, out.Gone = flip.Revision-1, &gone
	}
	return out
}

// causeTracer follows an answer back to the events that led to it.
type causeTracer struct {
	causes
	view   fsm.View
	tables map[fsm.EndpointRef]*projections.Tables
}

// remember wraps a TablesOf, so that c keeps the tables from which a verdict was read.
func (c *causeTracer) remember(of verdict.TablesOf) verdict.TablesOf {
	return func(e *fsm.Endpoint) (*projections.Tables, error) {
		if t, ok := c.tables[e.Ref]; ok {
			return t, nil
		}
		t, err := of(e)
		if err == nil {
			c.tables[e.Ref] = t
		}
		return t, err
	}
}

func (c *causeTracer) follow(answer *verdict.Answer) {
	c.party("from", answer.From)
	c.party("to", answer.To)
	for _, e := range answer.Evidence {
		c.add(e.Revision, "%s", e.Text)
	}
	if answer.Egress.Reason == verdict.NotEvaluated {
		return
	}
	c.settings(answer)
	c.learned(answer)
	c.side("egress", abi.Egress, answer.Egress, answer.From)
	c.side("ingress", abi.Ingress, answer.Ingress, answer.To)
}

// party adds the events behind a party: its endpoint, identity and namespace.
func (c *causeTracer) party(side string, p verdict.Party) {
	if p.Endpoint == nil {
		for n := range c.view.Nodes() {
			for _, addr := range slices.Concat(n.Addresses, n.LocalAddresses) {
				if addr == p.Addr && !n.Left {
					c.add(n.Revision, "%s: node %s has address %s", side, n.Name, addr)
				}
			}
		}
		for l, b := range c.view.APIServers() {
			if b.Addr == p.Addr {
				c.add(b.Created, "%s: %s is a backend of service %s, and so belongs to the entity kube-apiserver", side, p.Addr, l.ServiceRef())
			}
		}
		for g := range c.view.Groups() {
			if m, ok := g.Member(p.Addr); ok {
				c.add(g.Revision, "%s: %s belongs to machine %s, which is in group %s", side, p.Addr, m.Machine, g.Group)
			}
		}
		return
	}
	e := p.Endpoint
	c.add(e.Created, "%s: endpoint %s is created", side, e.Ref)
	if e.Revision != e.Created {
		c.add(e.Revision, "%s: last change of endpoint %s", side, e.Ref)
	}
	c.add(e.IdentityRevision, "%s: endpoint %s gets identity %d", side, e.Ref, e.Identity)
	if remote, ok := c.view.RemoteCluster(e.Cluster()); ok {
		c.add(e.Revision, "%s: cluster %s reported it: see revision %d of its log, whose chain value is %.12s at revision %d", side, remote.Name, e.Incarnation, remote.RemoteChain, remote.RemoteRevision)
	}
	if id, ok := c.view.Identity(e.Identity); ok {
		c.add(id.Revision, "%s: identity %d is allocated", side, e.Identity)
	}
	if ns, ok := c.view.Namespace(e.Ref.Namespace); ok {
		c.add(ns.Revision, "%s: namespace %s gets its labels", side, ns.Name)
	}
}

// settings adds the event whose settings let further rules match a party.
func (c *causeTracer) settings(answer *verdict.Answer) {
	settings := c.view.PolicySettings()
	if settings.Revision == 0 {
		return
	}
	for _, p := range []verdict.Party{answer.From, answer.To} {
		_, isNode := c.view.NodeWithAddress(p.Addr)
		switch {
		case isNode && settings.CIDRsMatchNodes:
			c.add(settings.Revision, "policyCIDRMatchMode=nodes: CIDRs match the address of %s", p)
		case isNode && settings.CIDRsAsInCilium:
			c.add(settings.Revision, "policyCIDRMatchMode=cilium: no CIDR matches the address of %s", p)
		}
		if p.Endpoint == nil || settings.Ingress == nil {
			continue
		}
		if id, ok := c.view.Identity(p.Endpoint.Identity); ok && settings.Ingress.Matches(id.Labels) {
			c.add(settings.Revision, "ingressEntity: %s counts as the entity ingress", p)
		}
	}
}

// learned adds the DNS answers that the verdict depends on.
func (c *causeTracer) learned(answer *verdict.Answer) {
	for _, f := range answer.Egress.Learned {
		learned := fmt.Sprintf("egress: %s learned %s for %s", answer.From, f.Addr, strings.TrimSuffix(f.Name, "."))
		switch f.Status {
		case verdict.Admits:
			c.add(f.Revision, "%s, which allows it%s", learned, untilText(f.ExpiresNS))
		case verdict.Expired:
			c.add(f.Revision, "%s, which expired at %s", learned, timeText(f.ExpiresNS))
		default:
			c.add(f.Revision, "%s, but no rule for that name allows this port", learned)
		}
	}
	if answer.Name == nil {
		return
	}
	for _, f := range answer.Name.Known {
		if f.Addr != answer.Name.Judged {
			c.add(f.Revision, "to: %s learned %s for %s%s", answer.From, f.Addr, strings.TrimSuffix(f.Name, "."), untilText(f.ExpiresNS))
		}
	}
}

// untilText says until when an address is allowed, if the log knows that.
func untilText(expiresNS int64) string {
	if expiresNS == fsm.UntilClosed {
		return ""
	}
	return " until " + timeText(expiresNS)
}

// side adds the events that decided one direction.
func (c *causeTracer) side(name string, d abi.Direction, s verdict.Side, subject verdict.Party) {
	for _, r := range s.PassedBy {
		c.add(r.Revision, "%s: rule %s passes it on", name, r.RuleRef)
	}
	for _, r := range s.Rules {
		c.add(r.Revision, "%s: rule %s decides", name, r.RuleRef)
	}
	for _, i := range s.Isolated {
		if s.Reason == verdict.ProtocolClosed {
			c.add(i.Revision, "%s: policy %s selects %s, which closes protocols without ports", name, i.Policy, subject)
			continue
		}
		c.add(i.Revision, "%s: policy %s isolates %s, and no rule allows the peer", name, i.Policy, subject)
	}
	if s.Row != nil {
		for _, revision := range s.Row.Cause.Events {
			if _, known := c.causes[revision]; !known {
				c.add(revision, "%s: the deciding row follows from this event", name)
			}
		}
	}
	if subject.Endpoint == nil {
		return
	}
	if n, ok := c.view.Node(subject.Endpoint.Node); ok && n.Enforcement != fsm.EnforceDefault && len(s.Rules) == 0 && s.Reason != verdict.Itself {
		c.add(n.Revision, "%s: node %s has %s", name, n.Name, n.Enforcement.Setting())
	}
	t := c.tables[subject.Endpoint.Ref]
	if t == nil {
		return
	}
	if row, ok := t.Endpoints.Get(projections.EndpointKey{ID: subject.Endpoint.ID}); ok {
		scope := row.Value.Egress.Scope
		if d == abi.Ingress {
			scope = row.Value.Ingress.Scope
		}
		c.class(name, t, abi.ClassKey{Scope: scope, Peer: s.Peer})
	}
}

// class adds the events that put a peer into the class of the deciding row.
func (c *causeTracer) class(name string, t *projections.Tables, key abi.ClassKey) {
	row, ok := t.Classes.Get(key)
	if !ok {
		key.Peer = uint64(uint32(key.Peer)) // ingress scopes know an endpoint by this part
		if row, ok = t.Classes.Get(key); !ok {
			return
		}
	}
	for _, revision := range t.ClassCause(row).Events {
		if _, known := c.causes[revision]; !known {
			c.add(revision, "%s: the rules select the other end as a peer", name)
		}
	}
}
