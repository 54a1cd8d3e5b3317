//go:build linux

package reconcile

import (
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
)

// The agent reads an event a moment after its packet. The loop keeps replaced states for that time, within these limits.
const (
	earlierFor = time.Minute
	maxEarlier = 512
)

// earlierState is a state that a round has replaced with one in which addresses have other owners.
type earlierState struct {
	view         fsm.View
	tables       *projections.Tables
	began, ended time.Time // of the round
	// hadOwner has the addresses whose owner changed. It is false for those that were free.
	hadOwner map[netip.Addr]bool
}

// heldAt reports whether the round changed the owner of an address after a time. During the round the kernel may have
// either state. Then an old owner counts before a new one, and a new one before none.
func (s *earlierState) heldAt(at time.Time, a netip.Addr) bool {
	had, changed := s.hadOwner[a]
	return changed && (at.Before(s.began) || (had && at.Before(s.ended)))
}

// Earlier returns the last state in which two addresses had the owners that they had at a time. It is false if the
// state in force has the same owners, or if the change is too long ago.
func (p *Loop) Earlier(unixNS int64, src, dst netip.Addr) (fsm.View, *projections.Tables, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.earlier) == 0 {
		return fsm.View{}, nil, false
	}
	now := time.Now()
	p.forgetEarlier(now)
	at := now.Add(time.Duration(unixNS - now.UnixNano())) // on the monotonic clock, since someone may set the wall clock
	first, _ := slices.BinarySearchFunc(p.earlier, at, func(s *earlierState, at time.Time) int { return s.ended.Compare(at) })
	for _, s := range p.earlier[first:] {
		if s.heldAt(at, src) || s.heldAt(at, dst) {
			return s.view, s.tables, true
		}
	}
	return fsm.View{}, nil, false
}

// keepEarlier keeps the state in force if the next one gives an address another owner. The caller holds p.mu.
func (p *Loop) keepEarlier(next fsm.View) {
	now := time.Now()
	if p.current != nil {
		if changed := changedOwners(p.view, next); len(changed) > 0 {
			p.earlier = append(p.earlier, &earlierState{view: p.view, tables: p.current, began: p.began, ended: now, hadOwner: changed})
		}
	}
	p.forgetEarlier(now)
}

func (p *Loop) forgetEarlier(now time.Time) {
	for len(p.earlier) > maxEarlier || (len(p.earlier) > 0 && now.Sub(p.earlier[0].ended) > earlierFor) {
		p.earlier[0], p.earlier = nil, p.earlier[1:]
	}
}

// changedOwners returns the addresses that have other owners in two states, and whether they have one in the first.
func changedOwners(before, after fsm.View) map[netip.Addr]bool {
	hadOwner := map[netip.Addr]bool{}
	note := func(e *fsm.Endpoint, had bool) {
		for _, a := range [...]netip.Addr{e.IPv4, e.IPv6} {
			if a.IsValid() {
				hadOwner[a] = hadOwner[a] || had
			}
		}
	}
	compare := func(ref fsm.EndpointRef) {
		was, existed := before.Endpoint(ref)
		is, exists := after.Endpoint(ref)
		sameEndpoint := existed && exists && was.Incarnation == is.Incarnation
		if sameEndpoint && was.IPv4 == is.IPv4 && was.IPv6 == is.IPv6 {
			return
		}
		if existed {
			note(was, true)
		}
		if exists {
			note(is, false)
		}
	}
	changes, ok := after.ChangesSince(before)
	for _, c := range changes {
		if c.Kind == fsm.ChangeEndpoint {
			compare(c.Endpoint())
		}
	}
	if !ok {
		for _, view := range [...]fsm.View{before, after} {
			for e := range view.AllEndpoints() {
				compare(e.Ref)
			}
		}
	}
	return hadOwner
}
