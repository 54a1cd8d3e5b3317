package reach

import (
	"cmp"
	"context"
	"errors"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/log"
)

// maxHops limits the connections of a path. Each one takes a replay of the period.
const maxHops = 8

// query is a request that was checked.
type query struct {
	timeline.Query
	period
	hops       int
	isDocument bool
}

// period has the states from first to last. The first one counts from sinceNS on, and the last one until untilNS.
type period struct {
	first, last      log.Revision
	sinceNS, untilNS int64
	// isCut says that the request reaches further back than the log.
	isCut bool
	// isPresent says that it ends now.
	isPresent bool
}

func (s *Service) parse(ctx context.Context, req *varvev1.ListReachRequest) (q query, err error) {
	view := s.States.Log.View()
	q.hops, q.isDocument = int(req.Hops), req.Document
	q.From, err = timeline.ParseEnd(view, req.From)
	if err != nil {
		return q, apierr.Invalid("from: %v", err)
	}
	q.To, err = timeline.ParseEnd(view, req.To)
	if err != nil {
		return q, apierr.Invalid("to: %v", err)
	}
	if err := q.checkEnds(); err != nil {
		return q, err
	}
	namespaces, err := q.checkLimit(access.LimitFrom(ctx))
	if err != nil {
		return q, err
	}
	ports, err := timeline.ParsePort(req.Port)
	if err != nil {
		return q, apierr.Invalid("%v", err)
	}
	q.Query = q.WithPorts(ports)
	q.period, err = s.period(ctx, req)
	if err != nil {
		return q, err
	}
	return q, s.confine(ctx, &q.period, namespaces)
}

func (q query) checkEnds() error {
	hasBoth := q.From.Kind != timeline.Anybody && q.To.Kind != timeline.Anybody
	switch {
	case q.From.Kind == timeline.Anybody && q.To.Kind == timeline.Anybody:
		return apierr.Invalid("to, from: give at least one of them")
	case q.From.Kind == timeline.OfName:
		return apierr.Invalid("from: a connection cannot come from a DNS name; give a CIDR, or NAMESPACE/NAME for a workload")
	case q.hops > maxHops:
		return apierr.Invalid("hops: at most %d are allowed", maxHops)
	case q.hops > 1 && q.isDocument:
		return apierr.Invalid("hops: a document has no paths; leave it out")
	case q.hops > 1 && !hasBoth:
		return apierr.Invalid("hops: a path needs both ends; for the internet, give world as from")
	case q.hops <= 1 && !q.From.MayHavePods() && !q.To.MayHavePods():
		return apierr.Invalid("from, to: only the connections of pods are listed; make one end a workload, or leave it out")
	}
	return nil
}

// periodRequest is a request with the fields of a period.
type periodRequest interface {
	GetSince() string
	GetUntil() string
	GetAt() string
}

// period finds the period of a request.
func (s *Service) period(ctx context.Context, req periodRequest) (p period, err error) {
	if req.GetAt() != "" && req.GetSince()+req.GetUntil() != "" {
		return p, apierr.Invalid("at: it is one moment; leave out since and until")
	}
	field, words := "until", cmp.Or(req.GetAt(), req.GetUntil(), "now")
	if req.GetAt() != "" {
		field = "at"
	}
	until, err := s.States.Moment(ctx, field, words)
	if err != nil {
		return p, err
	}
	p = period{first: until.Revision, last: until.Revision, sinceNS: until.AskedNS, untilNS: until.AskedNS, isPresent: words == "now"}
	if req.GetAt() != "" {
		return p, nil
	}
	since, isCut, err := s.beginning(ctx, req.GetSince())
	if err != nil {
		return p, err
	}
	if since.Revision > until.Revision || since.AskedNS > until.AskedNS {
		return p, apierr.Invalid("since: it is after until; exchange them")
	}
	p.first, p.sinceNS, p.isCut = since.Revision, since.AskedNS, isCut
	return p, nil
}

// beginning resolves the field since. If the log does not go back so far, it returns the log's beginning.
func (s *Service) beginning(ctx context.Context, since string) (_ past.Moment, isCut bool, err error) {
	records := s.States.Past
	oldest := past.Moment{Revision: records.Oldest()}
	start, err := records.View(ctx, min(max(oldest.Revision, 1), records.Newest()))
	if err != nil {
		return oldest, false, apierr.FromPast(ctx, err)
	}
	oldest.AskedNS = start.TimeNS()
	if since == "" {
		return oldest, false, nil
	}
	if m, err := records.Resolve(ctx, since); errors.Is(err, log.ErrCompacted) || (err == nil && m.AskedNS < oldest.AskedNS) {
		return oldest, oldest.Revision > 0 || recorded.Log(s.States.Log.View()), nil
	}
	m, err := s.States.Moment(ctx, "since", since)
	return m, false, err
}
