package audit

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// lookedUp has the names by which a client knows its destination, each with the addresses that it last got.
type lookedUp map[string][]netip.Addr

// asker answers a question in one View. change may edit the resolved question. The error is ErrAbsent if a party did not exist.
type asker func(q Question, change ...func(*verdict.Question)) (*verdict.Answer, error)

// askerOf returns the asker for a View that verdicts follows. timeNS is that of all questions; 0: each one's own.
func (a *Auditor) askerOf(ctx context.Context, view fsm.View, verdicts *verdict.Cache, timeNS int64) asker {
	return func(q Question, change ...func(*verdict.Question)) (*verdict.Answer, error) {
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

// works reports whether a connection works for a client that looks its names up again, whatever it still knows.
func (l lookedUp) works(q Question, ask asker) (bool, error) {
	names := slices.Sorted(maps.Keys(l))
	_, byAddress := addrOf(q.To)
	a, err := ask(q, func(q *verdict.Question) { q.NotLearned = names })
	if err != nil || byAddress && a.Allowed() {
		return err == nil, ignoreAbsent(err)
	}
	if !byAddress && (a.Name == nil || a.Name.Query != verdict.QueryAllowed || len(l) == 0) {
		return !refuses(a), nil
	}
	for _, name := range names {
		if byAddress {
			query := q
			query.To = name
			if a, err = ask(query); ignoreAbsent(err) != nil {
				return false, err
			}
		}
		if a == nil || a.Name == nil || a.Name.Query != verdict.QueryAllowed || a.Result == verdict.ResultDNSRefused {
			continue
		}
		again, err := ask(q, func(q *verdict.Question) {
			for _, addr := range l[name] {
				q.ExtraLearned = append(q.ExtraLearned, verdict.LearnedAddress{Name: name, Addr: addr, ExpiresNS: fsm.UntilClosed})
			}
		})
		if err != nil || !refuses(again) {
			return err == nil, ignoreAbsent(err)
		}
	}
	return false, nil
}

// refuses reports whether a client that looks up the name and then connects would fail.
func refuses(a *verdict.Answer) bool { return !a.Allowed() && a.Result != verdict.ResultNotLookedUp }

func ignoreAbsent(err error) error {
	if errors.Is(err, ErrAbsent) {
		return nil
	}
	return err
}

// nameFinder finds in DNS responses what the client's workload has learned about the destination.
type nameFinder struct {
	found    lookedUp
	workload string
	to       verdict.Party
	term     []byte // each such response has it; nil: no name matters
}

// newNameFinder begins with what the endpoints of an earlier View knew.
func newNameFinder(q Question, now, earlier fsm.View) *nameFinder {
	f := &nameFinder{found: lookedUp{}}
	from, err := verdict.ParseParty(now, q.From)
	if f.to, _ = verdict.ParseParty(now, q.To); err != nil || from.Endpoint == nil || f.to.Endpoint != nil {
		return f
	}
	f.workload = flows.Workload(from.Endpoint.Ref.String())
	if f.term = f.to.Addr.AsSlice(); f.to.Name != "" {
		f.term = []byte(strings.TrimSuffix(f.to.Name, "."))
	}
	var all []opening
	for n := range earlier.Names() {
		for _, a := range n.Addresses {
			all = append(all, opening{n.Endpoint.String(), verdict.LearnedAddress{Name: n.Name, Addr: a.Addr}})
		}
	}
	f.note(all)
	return f
}

func (f *nameFinder) add(r *log.Record) error {
	if f.term == nil || r.Outcome != log.OutcomeApplied || !bytes.Contains(r.Event, f.term) {
		return nil
	}
	e, err := log.Unmarshal(r.Event)
	f.note(openings(e, r.Revision))
	return err
}

func (f *nameFinder) note(all []opening) {
	newer := lookedUp{}
	for _, o := range all {
		if a := o.learned; (a.Name == f.to.Name || a.Addr == f.to.Addr) && flows.Workload(o.endpoint) == f.workload {
			newer[a.Name] = append(newer[a.Name], a.Addr)
		}
	}
	maps.Copy(f.found, newer)
}
