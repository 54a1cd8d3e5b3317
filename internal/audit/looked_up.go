package audit

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// lookedUp has the names by which a client knows its destination, each with the addresses that it last got.
type lookedUp map[string][]netip.Addr

// asker answers a question in one View. change may edit the resolved question. The error is ErrAbsent if a party did not exist.
type asker func(q Query, change ...func(*verdict.Question)) (*verdict.Answer, error)

// askerOf returns the asker for a View that verdicts follows. timeNS is that of all questions; 0: each one's own.
func (a *Auditor) askerOf(ctx context.Context, view fsm.View, verdicts *verdict.Cache, timeNS int64) asker {
	return func(q Query, change ...func(*verdict.Question)) (*verdict.Answer, error) {
		if timeNS != 0 {
			q.TimeNS = timeNS
		}
		return a.reach(ctx, view, q, q.TimeNS, func(q verdict.Question) (*verdict.Answer, error) {
			for _, fn := range change {
				fn(&q)
			}
			return verdicts.Reach(q)
		})
	}
}

// allowsQuery reports whether an answer is about a name that the client may look up.
func allowsQuery(a *verdict.Answer) bool {
	return a.Name != nil && a.Name.Query == verdict.QueryAllowed
}

// works reports whether a connection works for a client that looks its names up again, whatever it still knows.
func (l lookedUp) works(q Query, ask asker) (bool, error) {
	names := slices.Sorted(maps.Keys(l))
	byAddress := q.To.Kind == peerref.Address
	a, err := ask(q, func(q *verdict.Question) { q.NotLearned = names })
	if err != nil || (byAddress && a.Allowed()) {
		return err == nil, ignoreAbsent(err)
	}
	if !byAddress && (!allowsQuery(a) || len(l) == 0) {
		return !a.Refused(), nil
	}
	for _, name := range names {
		if byAddress {
			a, err = ask(q.toward(peerref.OfDNSName(name)))
			if ignoreAbsent(err) != nil {
				return false, err
			}
		}
		if a == nil || !allowsQuery(a) || a.Result == verdict.ResultDNSRefused {
			continue
		}
		again, err := ask(q, func(q *verdict.Question) {
			for _, addr := range l[name] {
				q.ExtraLearned = append(q.ExtraLearned, verdict.LearnedAddress{Name: name, Addr: addr, ExpiresNS: fsm.UntilClosed})
			}
		})
		if err != nil || !again.Refused() {
			return err == nil, ignoreAbsent(err)
		}
	}
	return false, nil
}

func ignoreAbsent(err error) error {
	if errors.Is(err, past.ErrAbsent) {
		return nil
	}
	return err
}

// nameFinder finds in DNS responses what the client's workload has learned about the destination.
type nameFinder struct {
	found lookedUp
	// searched is the destination's name with a search domain, if the last response for it was one for that name.
	searched string
	// each, if not nil, gets each response.
	each     func(log.Revision, lookedUp)
	workload string
	to       verdict.Party
	term     []byte // each such response has it; nil: no name matters
}

// newNameFinder begins with what the endpoints of an earlier View knew.
func newNameFinder(q Query, now, earlier fsm.View, each func(log.Revision, lookedUp)) *nameFinder {
	f := &nameFinder{found: lookedUp{}, each: each}
	from, err := q.From.Find(now)
	f.to, _ = q.To.Find(now) // zero if the state lacks it
	if err != nil || from.Endpoint == nil || f.to.Endpoint != nil {
		return f
	}
	f.workload = workload.NameOf(from.Endpoint.Ref.String())
	f.term = f.to.Addr.AsSlice()
	if f.to.Name != "" {
		f.term = []byte(strings.TrimSuffix(f.to.Name, "."))
	}
	var all []flows.Opening
	for n := range earlier.Names() {
		for _, a := range n.Addresses {
			all = append(all, flows.Opening{
				Endpoint: n.Endpoint.String(),
				Learned:  verdict.LearnedAddress{Name: n.Name, Addr: a.Addr, Chain: n.Chain},
			})
		}
	}
	f.note(earlier.Revision(), all)
	return f
}

func (f *nameFinder) add(r *log.Record) error {
	if f.term == nil || r.Outcome != log.OutcomeApplied {
		return nil
	}
	if !bytes.HasPrefix(log.PeekStream(r.Event), []byte(dnsStreams)) || !bytes.Contains(r.Event, f.term) {
		return nil
	}
	e, err := log.Unmarshal(r.Event)
	f.note(r.Revision, flows.Openings(e, r.Revision))
	return err
}

func (f *nameFinder) note(at log.Revision, all []flows.Opening) {
	newer := lookedUp{}
	for _, o := range all {
		a := o.Learned
		if workload.NameOf(o.Endpoint) != f.workload {
			continue
		}
		if a.Name == f.to.Name || a.Addr == f.to.Addr {
			newer[a.Name] = append(newer[a.Name], a.Addr)
		}
		if a.Name == f.to.Name {
			f.searched = ""
		}
		for _, name := range a.Chain {
			if len(a.Name) > len(name) && strings.HasPrefix(a.Name, name) {
				if delete(f.found, name); name == f.to.Name {
					f.searched = a.Name
				}
			}
		}
	}
	if maps.Copy(f.found, newer); f.each != nil && len(newer) > 0 {
		f.each(at, newer)
	}
}

// findNames reads the responses after one revision and up to that of a View.
func (a *Auditor) findNames(
	ctx context.Context, q Query, after log.Revision, now fsm.View, each func(log.Revision, lookedUp),
) (lookedUp, error) {
	earlier, err := a.Past.View(ctx, after)
	if err != nil {
		return nil, err
	}
	f := newNameFinder(q, now, earlier, each)
	if after < now.Revision() && f.term != nil {
		err = a.Past.Read(ctx, after+1, now.Revision(), func(r log.Record) error { return f.add(&r) })
	}
	return f.found, err
}

// lastKnown returns the addresses that the client last got for a name, if none is valid now and policy denies one of them.
// Otherwise the answer would turn to "allowed" at the end of each TTL.
func (a *Auditor) lastKnown(
	ctx context.Context, q Query, view fsm.View, answer *verdict.Answer, flip *Flip,
) (out []verdict.LearnedAddress, err error) {
	lacksAddress := answer.Name != nil && answer.Service == nil && !answer.Name.Judged.IsValid()
	if q.supposed != nil || !lacksAddress || answer.Refused() {
		return nil, nil
	}
	after := view.Revision() - min(view.Revision(), a.firstSpan())
	if flip != nil && flip.Before != Absent {
		after = min(after, max(flip.Revision, 1)-1)
	}
	found, err := a.findNames(ctx, q, max(after, a.Past.Oldest()), view, nil)
	if err != nil {
		return nil, err
	}
	for _, addr := range found[answer.Name.Asked] {
		out = append(out, verdict.LearnedAddress{Name: answer.Name.Asked, Addr: addr, ExpiresNS: fsm.UntilClosed})
	}
	q.supposed = &out
	if out == nil {
		return nil, nil
	}
	if again, err := a.Answer(ctx, q, view.Revision()); err != nil || again.Allowed() {
		return nil, err
	}
	return out, nil
}
