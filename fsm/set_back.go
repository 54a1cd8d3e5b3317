package fsm

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// maxSetBacks is how many set-backs the state has. If there are more, the oldest two become one that covers both.
const maxSetBacks = 64

// SetBack says that the log's time was set back, because a clock had been ahead (ADR 94). All times are nanoseconds
// since the Unix epoch.
type SetBack struct {
	Revision log.Revision // of the event
	ToNS     int64        // the log's time from Revision on
	// FirstNS and LastNS are the first and the last of the times that were ahead. Earlier records still have them.
	FirstNS, LastNS int64
}

// SetBacks returns the moments at which the log's time was set back, the oldest first.
func (v View) SetBacks() []SetBack { return slices.Clone(v.tables().setBacks) }

// LatestNS returns the latest time at which a record of this View's log can have been appended. That is the record's
// time, unless the log's time was set back beyond it. The result never falls as revisions rise, so it can be searched.
func (v View) LatestNS(revision log.Revision, timeNS int64) int64 {
	for _, b := range v.tables().setBacks {
		if revision < b.Revision {
			timeNS = min(timeNS, b.ToNS)
		}
	}
	return timeNS
}

// timeSetBack gives the log the time of the event.
func (s *State) timeSetBack(c *change, p *eventpb.TimeSetBack) error {
	if c.folded {
		return nil // an excerpt takes its time from the records
	}
	b := SetBack{Revision: c.rev, ToNS: c.event.TimeUnixNs, FirstNS: p.FirstUnixNs, LastNS: s.timeNS}
	if err := b.check(); err != nil {
		return err
	}
	if p.First == 0 || log.Revision(p.First) >= c.rev {
		return fmt.Errorf("first: %d, want a revision from 1 to %d", p.First, c.rev-1)
	}
	c.now = b.ToNS
	s.dropCredentials(b, log.Revision(p.First))
	s.limitTimes(b.ToNS)
	list := append(slices.Clone(s.setBacks), b) // Views share the old list
	if len(list) > maxSetBacks {
		x, y := list[0], list[1]
		list[1] = SetBack{y.Revision, min(x.ToNS, y.ToNS), min(x.FirstNS, y.FirstNS), max(x.LastNS, y.LastNS)}
		list = list[1:]
	}
	s.setBacks = list
	return nil
}

func (b SetBack) check() error {
	if b.ToNS <= 0 || b.ToNS >= b.FirstNS || b.FirstNS > b.LastNS {
		return fmt.Errorf("first_unix_ns: %d, want a time after the event's (%d) and up to the log's (%d)", b.FirstNS, b.ToNS, b.LastNS)
	}
	return nil
}

// dropCredentials removes the credentials that a set-back would bring back to life, or let live too long. An expired
// one stays only if it is older than the jump ahead, and the log's time has jumped over its end. A token that was made
// after the jump has a wrong end.
func (s *State) dropCredentials(b SetBack, first log.Revision) {
	for _, x := range slices.Collect(all(s.credentials)) {
		jumpedOver := x.Revision < first && x.ExpiresNS <= b.FirstNS
		wrongEnd := x.Revision >= first && x.Kind == eventpb.CredentialKind_TOKEN && x.ExpiresNS != 0
		if wrongEnd || (x.expired(b.LastNS) && (!jumpedOver || x.expired(b.ToNS))) {
			s.removeCredential(x.ID)
		}
	}
}

// limitTimes sets back the times from which the state counts an age. It gives up a restore that is under way.
func (s *State) limitTimes(now int64) {
	s.unstage()
	for _, x := range slices.Collect(all(s.sessions)) {
		if row := *x; row.usedNS > now {
			row.usedNS = now
			s.putSession(row)
		}
	}
	for _, x := range slices.Collect(all(s.notes)) {
		if row := *x; row.TimeNS > now {
			row.TimeNS = now
			s.putNote(row)
		}
	}
	for _, x := range slices.Collect(all(s.identities)) {
		if row := *x; row.ReleasedTimeNS > now {
			row.ReleasedTimeNS = now
			s.putIdentity(row)
		}
	}
}

// highestNS returns the highest time that the log has ever had.
func (t *tables) highestNS() int64 {
	highest := t.timeNS
	for _, b := range t.setBacks {
		highest = max(highest, b.LastNS)
	}
	return highest
}

// lastSetBack returns the revision of the newest set-back; 0 if there is none.
func (t *tables) lastSetBack() log.Revision {
	if len(t.setBacks) == 0 {
		return 0
	}
	return t.setBacks[len(t.setBacks)-1].Revision
}

// canonSetBacks returns the bytes for digests; nil if there is no set-back, as in older logs.
func (t *tables) canonSetBacks() (out []byte) {
	for _, b := range t.setBacks {
		out = appendUint(appendString(out, "set-back"), uint64(b.Revision))
		out = appendUint(appendUint(appendUint(out, uint64(b.ToNS)), uint64(b.FirstNS)), uint64(b.LastNS))
	}
	return out
}

func (t *tables) setBacksPB() (out []*eventpb.SnapshotSetBack) {
	for _, b := range t.setBacks {
		out = append(out, &eventpb.SnapshotSetBack{Revision: uint64(b.Revision), ToUnixNs: b.ToNS, FirstUnixNs: b.FirstNS, LastUnixNs: b.LastNS})
	}
	return out
}

func (l *loader) setBacks(list []*eventpb.SnapshotSetBack) error {
	for i, pb := range list {
		b := SetBack{log.Revision(pb.Revision), pb.ToUnixNs, pb.FirstUnixNs, pb.LastUnixNs}
		inOrder := i < maxSetBacks && b.Revision > l.s.lastSetBack()
		if !inOrder || b.check() != nil || l.revisions(pb.Revision) != nil {
			return corruptf("set-back of revision %d: it or its times are out of order, or the log has no such revision", pb.Revision)
		}
		l.s.setBacks = append(l.s.setBacks, b)
	}
	return nil
}
