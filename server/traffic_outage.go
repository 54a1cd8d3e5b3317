package server

import (
	"context"
	"errors"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/traffic"
	"github.com/varve-net/varve/verdict"
)

// Limits for the questions to the log about one line.
const (
	maxEarlier  = 16  // drops before its last outage
	maxSubjects = 256 // pairs of pods, addresses and requests that must all be allowed again
)

var (
	errEnough  = errors.New("enough")
	errTooMany = errors.New("too many different drops")
)

// outage is a period in which the log denies a connection.
type outage struct {
	why      *audit.Why  // an answer within it; its flip began it
	repaired *audit.Flip // nil: it lasts
	gone     *audit.Flip // set if one of its ends no longer exists
}

// addOutages adds the end of the last outage of a dropped flow, and the outages before it. It returns the answer that
// explains that last outage.
func (s trafficService) addOutages(ctx context.Context, out *varvev1.ExplainTrafficResponse, f *flows.Flow, why *audit.Why, span *span) (*audit.Why, error) {
	last, err := s.lastOutage(ctx, why, span.view.Revision(), span.toNS)
	if err != nil {
		return nil, err
	}
	ended := last.repaired
	if last.gone != nil {
		if ended, err = s.endBySuccessor(ctx, &last, span); err != nil {
			return nil, err
		}
	}
	if ended != nil {
		cause, trigger, err := s.auditor.FlipEvents(ctx, ended)
		if err != nil {
			return nil, err
		}
		out.Ended = flipProto(ended, cause, trigger)
	}
	if why = last.why; why.Flip == nil {
		return why, nil
	}
	earlier, err := s.earlierOutages(ctx, f, beganNS(why))
	for _, e := range earlier {
		out.Earlier = append(out.Earlier, whyProto(span.view, e).Flip)
	}
	return why, err
}

// lastOutage follows the log from a denial to a later moment, and returns the last outage until then.
func (s trafficService) lastOutage(ctx context.Context, why *audit.Why, until log.Revision, untilNS int64) (outage, error) {
	last := outage{why: why}
	if until < why.Revision {
		return last, nil
	}
	q := why.Question
	q.SinceNS, q.TimeNS = why.AskedNS, max(untilNS, why.AskedNS)
	var again *audit.Flip
	err := s.auditor.Flips(ctx, q, why.Revision, until, func(f audit.Flip) error {
		last.gone = nil
		switch {
		case f.After == audit.Absent:
			last.gone = &f
		case f.After == audit.Allowed || f.Reason == verdict.ResultNotLookedUp: // the client's next query opens it
			if last.repaired == nil {
				last.repaired = &f
			}
		case last.repaired != nil:
			last.repaired, again = nil, &f
		}
		return nil
	})
	if err != nil || again == nil {
		return last, err
	}
	q.SinceNS, q.TimeNS = 0, again.TimeNS
	last.why, err = s.auditor.Why(ctx, q, again.Revision)
	return last, err
}

// endBySuccessor returns the end of an outage whose pods are gone, or nil if it lasts. It asks about the pods that the
// workloads have now. If these have a later outage, it replaces o.why.
func (s trafficService) endBySuccessor(ctx context.Context, o *outage, span *span) (*audit.Flip, error) {
	q := o.why.Question
	q.From, q.To, q.TimeNS = successor(span.view, q.From), successor(span.view, q.To), span.toNS
	now, err := s.auditor.Why(ctx, q, span.view.Revision())
	switch absent := errors.Is(err, audit.ErrAbsent); {
	case err != nil && !absent:
		return nil, err
	case !absent && refuses(now.Answer):
		if o.repaired != nil {
			o.why = now
		}
		return nil, nil
	case o.repaired != nil:
		return o.repaired, nil
	case !absent && now.Flip != nil && now.Flip.Revision > o.why.Revision:
		return now.Flip, nil
	}
	return o.gone, nil
}

// refuses reports whether a client that tries now would fail.
func refuses(a *verdict.Answer) bool { return !a.Allowed() && a.Result != verdict.ResultNotLookedUp }

// successor returns another pod of the same workload if a pod does not exist. Otherwise it returns its argument.
func successor(view fsm.View, pod string) string {
	namespace, name, _ := strings.Cut(pod, "/")
	if _, exists := view.Endpoint(fsm.EndpointRef{Namespace: namespace, Name: name}); exists || name == "" {
		return pod
	}
	for e := range view.Endpoints() {
		if e.Ref.Namespace == namespace && flows.Workload(e.Ref.String()) == flows.Workload(pod) {
			return e.Ref.String()
		}
	}
	return pod
}

// earlierOutages returns an answer for each outage in which the link of f had drops before a time, the oldest first.
// The record counts outages as one if nothing has passed between them. Only the log can tell them apart.
func (s trafficService) earlierOutages(ctx context.Context, f *flows.Flow, beforeNS int64) (found []*audit.Why, err error) {
	link, refused := f.Link(), refusalProto(&f.Request).GetText()
	atNS := f.FirstNS
	s.Flows.Outages(f.LastNS, f.LastNS, func(l flows.Link, o flows.Outage) {
		if l == link && o.Broken() && refusalProto(&o.Request).GetText() == refused {
			atNS = min(atNS, o.FromNS)
		}
	})
	until, err := s.revisionAt(ctx, beforeNS)
	for range maxEarlier {
		if atNS >= beforeNS || err != nil {
			break
		}
		var drop flows.Flow
		err = s.Flows.Read(ctx, atNS, beforeNS, func(g *flows.Flow) error {
			if g.Verdict != flows.Dropped || g.LastNS < atNS || g.FirstNS >= beforeNS || g.Link() != link || refusalProto(&g.Request).GetText() != refused {
				return nil
			}
			drop = *g
			return errEnough
		}, nil)
		if !errors.Is(err, errEnough) {
			break
		}
		nextNS := drop.LastNS + 1
		if drop.FirstNS >= atNS && drop.LastNS >= beforeNS { // the flow has drops of both outages
			drop.LastNS, drop.LastRevision = drop.FirstNS, drop.FirstRevision
		}
		atNS, err = nextNS, nil
		why, _ := s.judge(ctx, &drop)
		if why == nil || why.Revision > until {
			continue
		}
		if why.Flip != nil && beganNS(why) < beforeNS && (len(found) == 0 || beganNS(found[len(found)-1]) < beganNS(why)) {
			found = append(found, why)
		}
		q := why.Question
		q.SinceNS, q.TimeNS = why.AskedNS, max(beforeNS, why.AskedNS)
		var next *audit.Flip
		if next, err = s.auditor.NextFlip(ctx, q, why.Revision, until); next == nil {
			break
		}
		atNS = max(atNS, next.TimeNS)
	}
	if errors.Is(err, log.ErrCompacted) {
		err = nil
	}
	return found, err
}

// stillRefused explains another pod, address or request of a line that the log still refuses. If there is none, it
// returns ended, the explanation of f.
func (s trafficService) stillRefused(ctx context.Context, way traffic.Edge, f *flows.Flow, span *span, ended *varvev1.ExplainTrafficResponse) (*varvev1.ExplainTrafficResponse, error) {
	type subject struct{ from, to, refused string }
	subjectOf := func(g *flows.Flow) subject {
		q := questionOf(g)
		return subject{q.From, q.To, refusalProto(&g.Request).GetText()}
	}
	asked, broken := map[subject]bool{subjectOf(f): true}, s.Flows.Broken(f)
	var other flows.Flow
	err := s.Flows.Read(ctx, span.fromNS, span.toNS, func(g *flows.Flow) error {
		if g.Verdict != flows.Dropped || g.Protocol != way.Protocol || g.Port != way.Port || !logKnows(g.Reason) {
			return nil
		}
		from, to := span.names.At(g.LastNS).Ends(&g.Key)
		if from.Name != way.From.Name || to.Name != way.To.Name || broken && !s.Flows.Broken(g) || asked[subjectOf(g)] {
			return nil
		}
		if len(asked) > maxSubjects {
			return errTooMany
		}
		asked[subjectOf(g)] = true
		q := questionOf(g)
		q.TimeNS = span.toNS
		switch answer, err := s.auditor.Answer(ctx, q, span.view.Revision()); {
		case errors.Is(err, audit.ErrAbsent):
			return nil
		case err != nil || !refuses(answer):
			return err
		}
		other = *g
		return errEnough
	}, nil)
	switch {
	case errors.Is(err, errEnough):
		return s.explainAt(ctx, &other, span)
	case errors.Is(err, errTooMany):
		ended.Problem, ended.Why, ended.Ended = "The log allows some of these connections again. There are too many to ask about each.", nil, nil
		return ended, nil
	}
	return ended, err
}
