package reach

import (
	"context"
	"math"
	"time"

	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/kit/timeline"
)

// This file limits what a team may ask. Package redact filters the answers.

// checkLimit refuses a query that a reader with a limit may not make. Else it returns the namespaces of its ends.
// An error never depends on whether something foreign exists.
func (q query) checkLimit(l *tenant.Limit) (namespaces []string, _ error) {
	if l == nil {
		return nil, nil
	}
	for _, end := range []timeline.End{q.From, q.To} {
		if !end.OnlyPods() {
			continue
		}
		if !l.Owns(end.Namespace()+"/", math.MaxInt64) {
			return nil, access.Denied("you see only %s, and %s is not there; leave that end out", l, end)
		}
		namespaces = append(namespaces, end.Namespace())
	}
	switch {
	case namespaces == nil:
		return nil, access.Denied("you see only %s; name one end as NAMESPACE/NAME or namespace:NAME", l)
	case q.hops > 1:
		return nil, access.Denied("hops: you see only %s, and a path may lead through others", l)
	}
	return namespaces, nil
}

// confine lets a period begin no earlier than some namespaces of a team. What is older belongs to earlier ones of these names.
func (s *Service) confine(ctx context.Context, p *period, namespaces []string) error {
	l := access.LimitFrom(ctx)
	for _, namespace := range namespaces {
		if l.Sees(namespace, p.sinceNS) {
			continue
		}
		if !l.Sees(namespace, p.untilNS) {
			return access.Denied("the namespace %s was created after this period; ask about a later one", namespace)
		}
		created, err := s.States.Moment(ctx, "since", time.Unix(0, l.SinceNS[namespace]).UTC().Format(time.RFC3339Nano))
		if err != nil {
			return err
		}
		p.first, p.sinceNS, p.isCut = created.Revision, created.AskedNS, false
	}
	return nil
}
