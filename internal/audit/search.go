package audit

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// search calls fn for each flip in a span, until fn fails. Flips come from records, and from
// learned addresses that expire before the last record or before endNS, whichever is later.
// An atomic group or a listing makes at most one flip, at its last record that changes the result.
func (a searcher) search(ctx context.Context, after, until log.Revision, endNS int64, fn func(Flip) error) error {
	if after >= until && endNS == 0 {
		return nil
	}
	view, err := a.Past.View(ctx, after)
	if err != nil {
		return err
	}
	keep, err := a.filterFor(ctx, a.q, view, until)
	if err != nil {
		return err
	}
	t := &flipSearch{searcher: a, keep: keep, state: keep.excerpt(view), verdicts: verdict.NewCache(), at: after, fn: fn}
	t.follow()
	t.traits = newTraits(a.q, keep)
	t.traits.addAll(t.view)
	now := max(view.TimeNS(), a.q.SinceNS)
	t.before, err = t.standing(ctx, now)
	if err != nil {
		return fmt.Errorf("revision %d: %w", after, err)
	}
	t.open, t.lapsedNS = t.learned(now), now
	if after < until {
		if err := a.readConcerning(ctx, after+1, until, func(r log.Record) error { return t.record(ctx, &r) }); err != nil {
			return err
		}
	}
	if err := t.flush(); err != nil {
		return err
	}
	return t.expireUntil(ctx, endNS)
}

// flipSearch is the state of a search through one span.
type flipSearch struct {
	searcher
	keep     *recordFilter
	traits   *traits
	state    *fsm.State
	view     fsm.View // of state
	verdicts *verdict.Cache
	at       log.Revision
	before   standing
	// open are the learned addresses that matter and have not expired, by their expiry. Then the outcome may change
	// without a record.
	open []verdict.LearnedAddress
	// lapsedNS is the time up to which the expiries of credentials are judged.
	lapsedNS int64
	fn       func(Flip) error
	// pending is the flip of a group that may go on.
	pending *Flip
	group   restore.Group
	listing recorded.Listing // of that group
}

func (t *flipSearch) follow() {
	t.view = t.state.View()
	t.verdicts.Follow(t.view)
}

// record applies the next record.
func (t *flipSearch) record(ctx context.Context, r *log.Record) error {
	inListing := t.listing != recorded.NotListed && ContinuesListing(r, t.listing)
	if t.pending != nil && !inListing && !t.group.Same(restore.GroupOf(r)) {
		if err := t.flush(); err != nil {
			return err
		}
	}
	if err := t.expireUntil(ctx, r.TimeNS); err != nil {
		return err
	}
	t.at = r.Revision
	if !t.keep.matches(r) {
		return nil
	}
	if err := t.state.Fold(new(*r)); err != nil { // a copy, so that skipped records need no memory
		return fmt.Errorf("cannot apply a record: %w", err)
	}
	was := t.view
	t.follow()
	t.traits.follow(was, t.view)
	if t.keep.harmless(r, was, t.view, t.traits) {
		return nil
	}
	err := t.judge(ctx, Flip{Revision: r.Revision, TimeNS: r.TimeNS}, t.keep.mayAddAddress(r.Event))
	if t.pending != nil {
		t.group, t.listing = restore.GroupOf(r), recorded.ListingOf(r.Event)
	}
	return err
}

// flush calls fn, unless the group has left the result as it was. Nothing is known of the time before the first listing.
func (t *flipSearch) flush() error {
	f, isFirst := t.pending, t.listing == recorded.FirstListing
	t.pending, t.listing = nil, recorded.NotListed
	if f == nil || isFirst {
		return nil
	}
	if f.Before == f.After && gradeOf(f.ReasonBefore) == gradeOf(f.Reason) {
		return nil
	}
	return t.fn(*f)
}

// expireUntil handles everything that expires up to a time.
func (t *flipSearch) expireUntil(ctx context.Context, untilNS int64) error {
	for len(t.open) > 0 && t.open[0].ExpiresNS <= untilNS && t.open[0].ExpiresNS != fsm.UntilClosed {
		f := Flip{Revision: t.at, TimeNS: t.open[0].ExpiresNS}
		for _, a := range t.open {
			if a.ExpiresNS == f.TimeNS {
				f.Expired = append(f.Expired, a)
			}
		}
		if err := t.judge(ctx, f, true); err != nil {
			return err
		}
		if err := t.flush(); err != nil {
			return err
		}
	}
	return t.lapseUntil(ctx, untilNS)
}

// lapseUntil handles the tokens and certificates that expire up to a time.
func (t *flipSearch) lapseUntil(ctx context.Context, untilNS int64) error {
	if !t.keep.credentials {
		return nil
	}
	byExpiry := func(a, b *fsm.Credential) int { return cmp.Compare(a.ExpiresNS, b.ExpiresNS) }
	for _, c := range slices.SortedFunc(t.view.Credentials(), byExpiry) {
		if c.ExpiresNS <= t.lapsedNS || c.ExpiresNS > untilNS {
			continue
		}
		if err := t.judge(ctx, Flip{Revision: t.at, TimeNS: c.ExpiresNS, Lapsed: c.Revision}, false); err != nil {
			return err
		}
		if err := t.flush(); err != nil {
			return err
		}
	}
	t.lapsedNS = max(t.lapsedNS, untilNS)
	return nil
}

// judge notes a flip if the result has changed. byProxy says that nothing but learned addresses has changed.
func (t *flipSearch) judge(ctx context.Context, f Flip, byProxy bool) error {
	now, err := t.standing(ctx, f.TimeNS)
	if err != nil {
		return fmt.Errorf("revision %d: %w", f.Revision, err)
	}
	before, wasOpen := t.before, t.open
	t.before, t.open = now, t.learned(f.TimeNS)
	if now.outcome == before.outcome && gradeOf(now.reason) == gradeOf(before.reason) {
		return nil
	}
	f.Before, f.After, f.ReasonBefore, f.Reason, f.Text = before.outcome, now.outcome, before.reason, now.reason, now.text
	if i := slices.IndexFunc(now.blocked, func(p verdict.Probe) bool { return p.Revision == f.Revision }); i >= 0 && !byProxy {
		f.Probe = &now.blocked[i]
	}
	if byProxy && f.After == Denied {
		f.Lost, err = t.lost(ctx, wasOpen, f.TimeNS)
		if err != nil {
			return fmt.Errorf("revision %d: %w", f.Revision, err)
		}
	}
	if first := t.pending; first != nil {
		f.Before, f.ReasonBefore = first.Before, first.ReasonBefore
	}
	t.pending = &f
	return nil
}

// lost returns the name of an address that has just closed, if no query for these names would make the connection work.
func (t *flipSearch) lost(ctx context.Context, wasOpen []verdict.LearnedAddress, nowNS int64) (name string, err error) {
	closed := lookedUp{}
	for _, a := range wasOpen {
		if !slices.ContainsFunc(t.open, func(b verdict.LearnedAddress) bool { return a.Name == b.Name && a.Addr == b.Addr }) {
			name, closed[a.Name] = a.Name, append(closed[a.Name], a.Addr)
		}
	}
	if name == "" {
		return "", nil
	}
	if works, err := closed.works(t.q, t.askerOf(ctx, t.view, t.verdicts, nowNS)); works || err != nil {
		return "", err
	}
	return name, nil
}

// standing answers the question at the present revision.
func (t *flipSearch) standing(ctx context.Context, timeNS int64) (standing, error) {
	t.evaluations.Add(1)
	answer, err := t.reach(ctx, t.view, t.q, timeNS, t.verdicts.Reach)
	if err != nil {
		return standing{outcome: Absent}, ignoreAbsent(err)
	}
	return standingOf(answer), nil
}

// learned returns the addresses that From has learned for To, and that are open at a time, by their expiry.
func (t *flipSearch) learned(nowNS int64) (out []verdict.LearnedAddress) {
	if len(t.keep.addrs) == 0 {
		return nil
	}
	for _, client := range t.q.clients(t.view) {
		for n := range t.view.NamesOf(client.Ref) {
			for _, a := range verdict.LearnedAs(t.view, client, n.Name) {
				if a.ExpiresNS > nowNS && t.keep.addrs[a.Addr] {
					out = append(out, a)
				}
			}
		}
	}
	slices.SortStableFunc(out, func(a, b verdict.LearnedAddress) int { return cmp.Compare(a.ExpiresNS, b.ExpiresNS) })
	return out
}
