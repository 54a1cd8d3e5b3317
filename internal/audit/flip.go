package audit

import (
	"cmp"
	"context"
	"errors"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// Flip is a change of the result of a question. A record caused it, or an address that From had learned for a name
// expired. Mostly the outcome changes. It stays if only a part of the connections or requests is affected; see [gradeOf].
type Flip struct {
	// Revision is that of the record. If something expired, it is the revision in force
	// then.
	Revision      log.Revision
	TimeNS        int64
	Before, After Outcome
	// Expired are the learned addresses whose expiry changed the outcome. Nil: a record changed it.
	Expired []verdict.LearnedAddress
	// Lapsed is the record of the token or certificate whose expiry changed the outcome, or 0.
	Lapsed log.Revision
	// ReasonBefore and Reason are the results before and after, and Text explains Reason. They are empty where the outcome
	// says it all: for Absent, and where policy simply allows or denies.
	ReasonBefore, Reason verdict.Result
	Text                 string
	// Blamed is the first record without which the connection would work, if that is another one than this flip's.
	// Lost is set with it if an address has closed, and a query for this name would not open it again.
	Lost   string
	Blamed log.Revision
	// Probe is set, with Blamed, if the record reports a failed health check, and an earlier record has stopped its probes.
	Probe *verdict.Probe
}

// Cause returns the revision of the record that caused the flip. For an expiry, it is the
// record that opened the address which expired, unless another is blamed.
func (f *Flip) Cause() log.Revision {
	switch {
	case f.Blamed != 0:
		return f.Blamed
	case len(f.Expired) > 0:
		return f.Expired[0].Revision
	case f.Lapsed != 0:
		return f.Lapsed
	}
	return f.Revision
}

// standing is the result of a question at one moment.
type standing struct {
	outcome Outcome
	reason  verdict.Result
	text    string
	blocked []verdict.Probe
}

func standingOf(a *verdict.Answer) standing {
	if a.Result == verdict.ResultAllowed || a.Result == verdict.ResultPolicy {
		return standing{outcome: outcomeOf(a)}
	}
	s := standing{outcome: outcomeOf(a), reason: a.Result, text: finding.Text(a.Conclusion...)}
	if a.Service != nil {
		s.blocked = a.Service.Blocked
	}
	return s
}

// gradeOf returns r if a change from or to r is a flip even when the outcome stays, and "" otherwise. An example is
// "only some requests pass". If a denied connection only gets another reason, that is usually no flip.
func gradeOf(r verdict.Result) verdict.Result {
	switch r {
	case verdict.ResultSomeRequests, verdict.ResultSomeBackends, verdict.ResultNotLookedUp, verdict.ResultNotAnnounced, verdict.ResultNoEndpoint,
		verdict.ResultIPv4Denied, verdict.ResultIPv6Denied, verdict.ResultSomeMembers:
		return r
	default:
		return ""
	}
}

// searcher searches the flips of a question.
type searcher struct {
	*Auditor
	q Query
}

// A search goes through spans of revisions. The first one is small, because most questions
// are about something that has just happened. Each further span is longer: a span needs the
// state at its beginning, so there should be few.
const (
	firstSpan  = 2048
	spanGrowth = 8
)

func (a *Auditor) firstSpan() log.Revision { return cmp.Or(a.span, firstSpan) }

var errFound = errors.New("found")

// LastFlip finds the newest flip at or before a revision. Nil: the outcome has been the
// same since Past.Oldest.
//
// An outcome can change and change back, so a binary search would not find it. The search
// goes back in spans of growing length. In each span it looks at the stream name of every
// record, and folds and judges only the records that the filter keeps.
func (a *Auditor) LastFlip(ctx context.Context, q Query, at log.Revision) (*Flip, error) {
	flip, err := searcher{a, q}.last(ctx, at)
	if err != nil || flip == nil {
		return nil, err
	}
	return flip, a.blame(ctx, q, flip)
}

// last returns the newest flip up to a revision.
func (a searcher) last(ctx context.Context, at log.Revision) (last *Flip, err error) {
	first := a.Past.Oldest()
	end, err := a.end(ctx, a.q, at)
	if err != nil {
		return nil, err
	}
	for span := a.firstSpan(); ; span *= spanGrowth {
		from := max(first, at-min(at, span))
		if span > a.firstSpan() {
			from = a.Past.Near(max(first, at-min(at, span/spanGrowth))) // a checkpoint is usually further away
		}
		if from, err = a.betweenGroups(ctx, from); err != nil {
			return nil, err
		}
		if err := a.search(ctx, from, at, end, func(f Flip) error { last = &f; return nil }); err != nil {
			return nil, err
		}
		// The next span is earlier, and its search ends at its last record. Expiries after that record
		// were searched in this span.
		end = 0
		if last != nil || from == first {
			return last, nil
		}
		at = from
	}
}

// end returns the time at which a search up to a revision ends.
func (a *Auditor) end(ctx context.Context, q Query, at log.Revision) (int64, error) {
	if q.TimeNS != 0 {
		return q.TimeNS, nil
	}
	view, err := a.Past.View(ctx, at)
	return view.TimeNS(), err
}

// NextFlip finds the first flip after one revision and up to another. Nil: there is none.
func (a *Auditor) NextFlip(ctx context.Context, q Query, after, until log.Revision) (*Flip, error) {
	end, err := a.end(ctx, q, until)
	if err != nil {
		return nil, err
	}
	for span := a.firstSpan(); ; span *= spanGrowth {
		to, err := a.endOfGroup(ctx, min(until, after+span), until)
		if err != nil {
			return nil, err
		}
		last := int64(0)
		if to == until {
			last = end
		}
		var next *Flip
		err = searcher{Auditor: a, q: q}.search(ctx, after, to, last, func(f Flip) error { next = &f; return errFound })
		if next != nil {
			return next, a.blame(ctx, q, next)
		}
		if err != nil || to == until {
			return nil, err
		}
		after = to
	}
}

// Flips calls fn for every flip after one revision and up to another, in order.
func (a *Auditor) Flips(ctx context.Context, q Query, after, until log.Revision, fn func(Flip) error) error {
	end, err := a.end(ctx, q, until)
	if err != nil {
		return err
	}
	var flips []*Flip
	if err := (searcher{Auditor: a, q: q}).search(ctx, after, until, end, func(f Flip) error { flips = append(flips, &f); return nil }); err != nil {
		return err
	}
	if err := a.blame(ctx, q, flips...); err != nil {
		return err
	}
	for _, f := range flips {
		if err := fn(*f); err != nil {
			return err
		}
	}
	return nil
}
