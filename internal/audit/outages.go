package audit

import (
	"context"
	"errors"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// The code in outages*.go explains recorded flows from the log: why one was dropped, when its outage began, and what has ended it.

// OutageFinder asks the log about the flows in this node's record.
type OutageFinder struct {
	Flows   *flows.Store // nil: flows are not recorded
	Auditor *Auditor
	States  *states.Reader
}

// OutageSpan is a time range that ends at the requested moment, with the names that addresses had in it.
type OutageSpan struct {
	FromNS, ToNS int64
	View         fsm.View // state at toNS
	Names        *flows.Names
}

// Limits for the questions to the log about one line.
const (
	maxEarlier  = 16  // drops before its last outage
	maxSubjects = 256 // pairs of pods, addresses and requests that must all be allowed again
)

var errEnough = errors.New("enough")

// ErrTooMany is returned if a line has too many different drops to ask the log about each.
var ErrTooMany = errors.New("too many different drops")

// outage is a period in which the log denies a connection.
type outage struct {
	why      *Why  // an answer within it; its flip began it
	repaired *Flip // nil: it lasts
	gone     *Flip // set if one of its ends no longer exists
}

// Last follows the log from a denial to the end of a span. It returns the answer that explains the last outage until then,
// and the flip that has ended it, or nil if it lasts.
func (fi *OutageFinder) Last(ctx context.Context, why *Why, span *OutageSpan) (_ *Why, ended *Flip, err error) {
	last, err := fi.lastOutage(ctx, why, span.View.Revision(), span.ToNS)
	if err != nil {
		return nil, nil, err
	}
	ended = last.repaired
	if last.gone != nil {
		ended, err = fi.endBySuccessor(ctx, &last, span)
	}
	return last.why, ended, err
}

// lastOutage follows the log from a denial to a later moment, and returns the last outage until then.
func (fi *OutageFinder) lastOutage(ctx context.Context, why *Why, until log.Revision, untilNS int64) (outage, error) {
	last := outage{why: why}
	if until < why.Revision {
		return last, nil
	}
	q := why.Query
	q.SinceNS, q.TimeNS = why.AskedNS, max(untilNS, why.AskedNS)
	var again *Flip
	err := fi.Auditor.Flips(ctx, q, why.Revision, until, func(f Flip) error {
		last.gone = nil
		switch {
		case f.After == Absent:
			last.gone = &f
		case f.After == Allowed || f.Reason == verdict.ResultNotLookedUp: // the client's next query opens it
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
	last.why, err = fi.Auditor.Why(ctx, q, again.Revision)
	return last, err
}

// endBySuccessor returns the end of an outage whose pods are gone, or nil if it lasts. It asks about the pods that the
// workloads have now. If these have a later outage, it replaces o.why.
func (fi *OutageFinder) endBySuccessor(ctx context.Context, o *outage, span *OutageSpan) (*Flip, error) {
	q := o.why.Query
	q.From, q.To, q.TimeNS = successor(span.View, q.From), successor(span.View, q.To), span.ToNS
	now, err := fi.Auditor.Why(ctx, q, span.View.Revision())
	switch absent := errors.Is(err, past.ErrAbsent); {
	case err != nil && !absent:
		return nil, err
	case !absent && now.Answer.Refused():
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

// successor returns another pod of the same workload if a pod does not exist. Otherwise it returns its argument.
func successor(view fsm.View, pod peerref.Name) peerref.Name {
	if _, exists := view.Endpoint(pod.Ref); exists || pod.Kind != peerref.Pod {
		return pod
	}
	for e := range view.Endpoints() {
		if workload.NameOf(e.Ref.String()) == workload.NameOf(pod.Ref.String()) {
			return peerref.OfPod(e.Ref)
		}
	}
	return pod
}

// Earlier returns an answer for each outage in which the link of f had drops before a time, the oldest first.
// The record counts outages as one if nothing has passed between them. Only the log can tell them apart.
func (fi *OutageFinder) Earlier(ctx context.Context, f *flows.Flow, beforeNS int64) (found []*Why, err error) {
	link, refused := f.Link(), RefusalText(&f.Request)
	atNS := f.FirstNS
	fi.Flows.Outages(f.LastNS, f.LastNS, func(l flows.Link, o flows.Outage) {
		if l == link && o.Broken() && RefusalText(&o.Request) == refused {
			atNS = min(atNS, o.FromNS)
		}
	})
	until, err := fi.States.RevisionAt(ctx, beforeNS)
	for range maxEarlier {
		if atNS >= beforeNS || err != nil {
			break
		}
		var drop flows.Flow
		err = fi.Flows.Read(ctx, atNS, beforeNS, func(g *flows.Flow) error {
			droppedInPeriod := g.Verdict == flows.Dropped && g.LastNS >= atNS && g.FirstNS < beforeNS
			if !droppedInPeriod || g.Link() != link || RefusalText(&g.Request) != refused {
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
		why, _ := fi.Evaluate(ctx, &drop)
		if why == nil || why.Revision > until {
			continue
		}
		beganBefore := why.Flip != nil && BeganNS(why) < beforeNS
		if beganBefore && (len(found) == 0 || BeganNS(found[len(found)-1]) < BeganNS(why)) {
			found = append(found, why)
		}
		q := why.Query
		q.SinceNS, q.TimeNS = why.AskedNS, max(beforeNS, why.AskedNS)
		var next *Flip
		next, err = fi.Auditor.NextFlip(ctx, q, why.Revision, until)
		if next == nil {
			break
		}
		atNS = max(atNS, next.TimeNS)
	}
	if errors.Is(err, log.ErrCompacted) {
		err = nil
	}
	return found, err
}

// BeganEarlier reports whether the flip is that of a new pod, or one between two denials, in an outage with a known cause.
func BeganEarlier(w *Why) bool {
	return w.Diagnosis != nil && w.Diagnosis.Finding == FindingBroken && w.Flip.Before != Allowed
}

// BeganNS returns when the outage of an answer began. The answer must have a flip.
func BeganNS(w *Why) int64 {
	if BeganEarlier(w) {
		return w.FlipEvent.TimeNS
	}
	return w.Flip.TimeNS
}

// StillRefused returns a dropped flow of a line that the log refuses at the end of a span, with another pod, address or
// request than f. It returns nil if there is none. The error may be [ErrTooMany].
func (fi *OutageFinder) StillRefused(ctx context.Context, way flows.Edge, f *flows.Flow, span *OutageSpan) (*flows.Flow, error) {
	type subject struct{ from, to, refused string }
	subjectOf := func(g *flows.Flow) subject {
		q := QueryOf(g)
		return subject{q.From.String(), q.To.String(), RefusalText(&g.Request)}
	}
	asked, broken := map[subject]bool{subjectOf(f): true}, fi.Flows.Broken(f)
	var other flows.Flow
	err := fi.Flows.Read(ctx, span.FromNS, span.ToNS, func(g *flows.Flow) error {
		samePort := g.Protocol == way.Protocol && g.Port == way.Port
		if g.Verdict != flows.Dropped || !samePort || !LogKnows(g.Reason) {
			return nil
		}
		from, to := span.Names.At(g.LastNS).Ends(&g.Key)
		if from.Name != way.From.Name || to.Name != way.To.Name {
			return nil
		}
		if (broken && !fi.Flows.Broken(g)) || asked[subjectOf(g)] {
			return nil
		}
		if len(asked) > maxSubjects {
			return ErrTooMany
		}
		asked[subjectOf(g)] = true
		q := QueryOf(g)
		q.TimeNS = span.ToNS
		switch answer, err := fi.Auditor.Answer(ctx, q, span.View.Revision()); {
		case errors.Is(err, past.ErrAbsent):
			return nil
		case err != nil || !answer.Refused():
			return err
		}
		other = *g
		return errEnough
	}, nil)
	if errors.Is(err, errEnough) {
		return &other, nil
	}
	return nil, err
}

// RefusalText returns what tells a refused request or DNS query from others of its connection; "" for a flow of packets.
func RefusalText(r *flows.Request) string {
	switch r.Kind() {
	case "":
		return ""
	case flows.ProtocolDNS, "tls":
		return r.Host
	}
	return r.String()
}
