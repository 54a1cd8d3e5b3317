package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// Flip is a change of the outcome of a question. A record caused it, or an address that
// From had learned for a name expired.
type Flip struct {
	// Revision is that of the record. If something expired, it is the revision in force
	// then.
	Revision      log.Revision
	TimeNS        int64
	Before, After Outcome
	// Expired are the learned addresses whose expiry changed the outcome. Nil: a record changed it.
	Expired []verdict.LearnedAddress
}

// Cause returns the revision of the record that caused the flip. For an expiry, it is the
// record that opened the address which expired.
func (f *Flip) Cause() log.Revision {
	if len(f.Expired) > 0 {
		return f.Expired[0].Revision
	}
	return f.Revision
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
func (a *Auditor) LastFlip(ctx context.Context, q Question, at log.Revision) (*Flip, error) {
	if err := q.check(); err != nil {
		return nil, err
	}
	first := a.Past.Oldest()
	end, err := a.end(ctx, q, at)
	if err != nil {
		return nil, err
	}
	for span := a.firstSpan(); ; span *= spanGrowth {
		from := max(first, at-min(at, span))
		if span > a.firstSpan() {
			from = a.Past.Near(from)
		}
		var last *Flip
		if err := a.search(ctx, q, from, at, end, func(f Flip) error { last = &f; return nil }); err != nil {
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
func (a *Auditor) end(ctx context.Context, q Question, at log.Revision) (int64, error) {
	if q.TimeNS != 0 {
		return q.TimeNS, nil
	}
	view, err := a.Past.View(ctx, at)
	return view.TimeNS(), err
}

// NextFlip finds the first flip after one revision and up to another. Nil: there is none.
func (a *Auditor) NextFlip(ctx context.Context, q Question, after, until log.Revision) (*Flip, error) {
	if err := q.check(); err != nil {
		return nil, err
	}
	end, err := a.end(ctx, q, until)
	if err != nil {
		return nil, err
	}
	for span := a.firstSpan(); ; span *= spanGrowth {
		to, last := min(until, after+span), int64(0)
		if to == until {
			last = end
		}
		var next *Flip
		err := a.search(ctx, q, after, to, last, func(f Flip) error { next = &f; return errFound })
		if next != nil {
			return next, nil
		}
		if err != nil || to == until {
			return nil, err
		}
		after = to
	}
}

// Flips calls fn for every flip after one revision and up to another, in order.
func (a *Auditor) Flips(ctx context.Context, q Question, after, until log.Revision, fn func(Flip) error) error {
	if err := q.check(); err != nil {
		return err
	}
	end, err := a.end(ctx, q, until)
	if err != nil {
		return err
	}
	return a.search(ctx, q, after, until, end, fn)
}

// search calls fn for each flip in a span, until fn fails. Flips come from records, and from
// learned addresses that expire before the last record or before endNS, whichever is later.
func (a *Auditor) search(ctx context.Context, q Question, after, until log.Revision, endNS int64, fn func(Flip) error) error {
	if after >= until && endNS == 0 {
		return nil
	}
	view, err := a.Past.View(ctx, after)
	if err != nil {
		return err
	}
	keep, err := a.filterFor(ctx, q, view, until)
	if err != nil {
		return err
	}
	t := &flipSearch{Auditor: a, q: q, keep: keep, state: keep.excerpt(view), at: after, fn: fn}
	if t.before, err = a.outcome(t.state.View(), q, max(view.TimeNS(), q.SinceNS)); err != nil {
		return fmt.Errorf("revision %d: %w", after, err)
	}
	t.findExpiries(max(view.TimeNS(), q.SinceNS))
	if after < until {
		if err := a.Past.Read(ctx, after+1, until, t.record); err != nil {
			return err
		}
	}
	return t.expireUntil(endNS)
}

// flipSearch is the state of a search through one span.
type flipSearch struct {
	*Auditor
	q      Question
	keep   *recordFilter
	state  *fsm.State
	at     log.Revision
	before Outcome
	// expiries are the future times at which the outcome may change without a record.
	expiries []int64
	fn       func(Flip) error
}

// record applies the next record.
func (t *flipSearch) record(r log.Record) error {
	if err := t.expireUntil(r.TimeNS); err != nil {
		return err
	}
	t.at = r.Revision
	if !t.keep.matches(&r) {
		return nil
	}
	judge, err := fold(t.state, t.keep, &r)
	if err != nil || !judge {
		return err
	}
	if err := t.judge(Flip{Revision: r.Revision, TimeNS: r.TimeNS}); err != nil {
		return err
	}
	t.findExpiries(r.TimeNS)
	return nil
}

// expireUntil handles everything that expires up to a time.
func (t *flipSearch) expireUntil(untilNS int64) error {
	for len(t.expiries) > 0 && t.expiries[0] <= untilNS {
		now := t.expiries[0]
		t.expiries = t.expiries[1:]
		f := Flip{Revision: t.at, TimeNS: now}
		for _, a := range t.learned() {
			if a.ExpiresNS == now {
				f.Expired = append(f.Expired, a)
			}
		}
		if err := t.judge(f); err != nil {
			return err
		}
	}
	return nil
}

// judge calls fn if the outcome has changed.
func (t *flipSearch) judge(f Flip) error {
	now, err := t.outcome(t.state.View(), t.q, f.TimeNS)
	if err != nil {
		return fmt.Errorf("revision %d: %w", f.Revision, err)
	}
	if now == t.before {
		return nil
	}
	f.Before, f.After = t.before, now
	t.before = now
	return t.fn(f)
}

// findExpiries finds out what expires after a time if no other record comes.
func (t *flipSearch) findExpiries(nowNS int64) {
	t.expiries = t.expiries[:0]
	for _, a := range t.learned() {
		if a.ExpiresNS > nowNS && a.ExpiresNS != fsm.UntilClosed {
			t.expiries = append(t.expiries, a.ExpiresNS)
		}
	}
	slices.Sort(t.expiries)
	t.expiries = slices.Compact(t.expiries)
}

// learned returns the addresses that From has learned for To.
func (t *flipSearch) learned() []verdict.LearnedAddress {
	view := t.state.View()
	q, err := t.q.resolve(view)
	switch {
	case err != nil || q.From.Endpoint == nil || q.To.Endpoint != nil:
		return nil
	case q.To.Name != "":
		return verdict.LearnedAs(view, q.From.Endpoint, q.To.Name)
	}
	return verdict.LearnedAt(view, q.From.Endpoint, q.To.Addr)
}

// fold applies a record to an excerpt of the state, and reports whether verdicts may have
// changed.
func fold(state *fsm.State, keep *recordFilter, r *log.Record) (judge bool, err error) {
	ref, err := policy.ParseStream(string(log.PeekStream(r.Event)))
	if isPolicy := err == nil; !isPolicy {
		return true, state.Fold(r)
	}
	before := keep.selects(state.View(), ref)
	if err := state.Fold(r); err != nil {
		return false, err
	}
	return before || keep.selects(state.View(), ref), nil
}
