package timeline

import (
	"cmp"
	"slices"
)

// presence says when something that links need was missing. Meanwhile nobody updates these links. So what is open before and
// after a pause is one row.
type presence struct {
	pauses []Period // those that have ended, the oldest first
	absent bool
	since  Stamp // if it is absent
}

func (p *presence) setAbsent(absent bool, now Stamp) {
	switch {
	case absent && !p.absent:
		p.since = now
	case !absent && p.absent:
		p.pauses = append(p.pauses, Period{p.since, now})
	}
	p.absent = absent
}

// absentSince returns since when something was missing just before a state. It returns false if it was there.
func (p *presence) absentSince(before Stamp) (Stamp, bool) {
	if p.absent && p.since.Revision < before.Revision {
		return p.since, true
	}
	i, _ := slices.BinarySearchFunc(p.pauses, before, func(pause Period, s Stamp) int { return cmp.Compare(pause.Until.Revision, s.Revision) })
	if i < len(p.pauses) && p.pauses[i].From.Revision < before.Revision {
		return p.pauses[i].From, true
	}
	return Stamp{}, false
}

// pausedSince returns since when one or another of some presences was missing, up to a state. If all were there just before it,
// that is the state itself.
func pausedSince(all []*presence, before Stamp) Stamp {
	for _, p := range all {
		if since, ok := p.absentSince(before); ok {
			return pausedSince(all, since)
		}
	}
	return before
}
