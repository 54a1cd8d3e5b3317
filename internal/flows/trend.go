package flows

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
)

// Link is the connection from one workload to another on one port.
type Link struct {
	// From and To are workloads (see Workload). Empty means a party that is no workload. If To is
	// empty, Peer is the destination's address. The addresses of callers from outside are not kept,
	// because anyone can use any number of them.
	From, To string
	Peer     netip.Addr
	// Caller and Called are the identities of parties that are not workloads.
	Caller, Called uint32
	Protocol       uint8
	Port           uint16
}

// Link returns the link of a flow.
func (k *Key) Link() Link {
	l := Link{From: workload.NameOf(k.SrcName), To: workload.NameOf(k.DstName), Protocol: k.Protocol, Port: k.Port}
	if l.From == "" {
		l.Caller = k.SrcIdentity
	}
	if l.To == "" {
		l.Peer, l.Called = k.Dst, k.DstIdentity
	}
	return l
}

// Outage is a period in which a link was refused, or a request or a name on it.
type Outage struct {
	FromNS, ToNS int64 // first and last dropped packet
	// WorkedNS is the last time before at which the link was allowed. 0: never, in this
	// record. A link that worked before is broken.
	WorkedNS int64
	Drops    uint64
	Reason   abi.Reason // of the last dropped packet
	Side     abi.Direction
	// Request is the last refused request or name. The other fields are then about it, not about packets. All requests of
	// a link that never worked have their outages in common.
	Request Request
}

// Broken reports whether the link worked before.
func (s *Outage) Broken() bool { return s.WorkedNS != 0 }

// Slot holds the counts for a part of a period.
type Slot struct {
	Allowed uint64 // allowed flows
	Refused uint64 // dropped packets, denied requests and refused names that never worked
	Broken  uint64 // those that worked before
}

const (
	slotNS = int64(10 * time.Second)
	// recoveryTime is how long a link must work without a drop until its outage is over. It must
	// not be short, because some pods of a workload may be allowed while others are not.
	recoveryTime = int64(time.Minute)
	// maxLinks and maxOutages limit the memory. Links without recent flows are removed
	// first.
	maxLinks   = 50_000
	maxOutages = 64
)

type linkHistory struct {
	workedNS, lastNS int64 // the last allowed flow, and the last flow of any kind
	outages          []Outage
	last             *lastDrop // nil: there is no outage
}

// lastDrop is the newest dropped flow of a link.
type lastDrop struct {
	src, dst netip.Addr
	revision log.Revision
	allowed  log.Revision // at which the same two addresses have worked since, after a change; 0: they have not
}

// trend answers questions about the whole record: how much was seen when, and since when a
// link is refused. Each block is added to it. It is much smaller than the blocks.
type trend struct {
	mu       sync.Mutex
	slots    map[int64]*Slot // key: time / slotNS
	links    map[Link]*linkHistory
	requests requestHistories
}

func newTrend() *trend {
	return &trend{slots: map[int64]*Slot{}, links: map[Link]*linkHistory{}, requests: newRequestHistories()}
}

// refuse counts refusals that belong to an outage.
func (s *Slot) refuse(in *Outage, count uint64) {
	if in.Broken() {
		s.Broken += count
	} else {
		s.Refused += count
	}
}

// note adds a block. Blocks must be sorted by age.
func (t *trend) note(b *block) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range b.flows {
		f := &b.flows[i]
		if f.isLate() {
			continue
		}
		at := t.slots[f.LastNS/slotNS]
		if at == nil {
			at = new(Slot)
			t.slots[f.LastNS/slotNS] = at
		}
		if f.Request.Protocol != "" {
			// The connection of an allowed request is counted already.
			if outage := t.requests.note(f); outage != nil {
				at.refuse(outage, f.Count)
			}
			continue
		}
		link := f.Link()
		h := t.links[link]
		if h == nil {
			if len(t.links) >= maxLinks {
				t.forget()
			}
			h = new(linkHistory)
			t.links[link] = h
		}
		h.lastNS = max(h.lastNS, f.LastNS)
		if f.Verdict != Dropped {
			at.Allowed += f.Count
			h.allow(f)
			continue
		}
		at.refuse(h.drop(f), f.Count)
	}
}

// allow adds an allowed flow.
func (h *linkHistory) allow(f *Flow) {
	h.workedNS = max(h.workedNS, f.LastNS)
	if d := h.last; d != nil && d.src == f.Src && d.dst == f.Dst && f.FirstRevision > d.revision {
		d.allowed = f.LastRevision
	}
}

// drop adds a dropped flow to the current outage, or begins a new one.
func (h *linkHistory) drop(f *Flow) *Outage {
	n := len(h.outages)
	if n == 0 || h.over(&h.outages[n-1], f) {
		if n == maxOutages {
			h.outages = slices.Delete(h.outages, 0, 1)
		}
		h.outages = append(h.outages, Outage{FromNS: f.FirstNS, ToNS: f.LastNS, WorkedNS: h.workedNS})
		n = len(h.outages)
	}
	s := &h.outages[n-1]
	s.ToNS, s.Drops, s.Reason, s.Side = max(s.ToNS, f.LastNS), s.Drops+f.Count, f.Reason, f.Direction
	s.Request = f.Request
	if h.last == nil {
		h.last = new(lastDrop)
	}
	*h.last = lastDrop{src: f.Src, dst: f.Dst, revision: f.LastRevision}
	return s
}

// over reports whether a dropped flow belongs to a new outage.
func (h *linkHistory) over(last *Outage, f *Flow) bool {
	// An allowed flow at the revision of a drop proves nothing: one side may allow what the other refuses.
	if h.last.allowed != 0 && f.FirstRevision > h.last.allowed {
		return true
	}
	return h.workedNS > last.ToNS+recoveryTime || h.workedNS > last.ToNS && f.FirstNS > last.ToNS+10*recoveryTime
}

// forget removes the tenth of the links that have been idle longest. If most links have never worked, as in a port
// scan, it removes only those.
func (t *trend) forget() {
	byAge := slices.Collect(maps.Keys(t.links))
	neverWorked := slices.DeleteFunc(slices.Clone(byAge), func(l Link) bool { return t.links[l].workedNS != 0 })
	if len(neverWorked) > len(byAge)/2 {
		byAge = neverWorked
	}
	slices.SortFunc(byAge, func(a, b Link) int { return cmp.Compare(t.links[a].lastNS, t.links[b].lastNS) })
	for _, l := range byAge[:len(t.links)/10] {
		delete(t.links, l)
	}
}

// expire removes data that is older than the record.
func (t *trend) expire(firstNS int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.slots, func(at int64, _ *Slot) bool { return (at+1)*slotNS < firstNS })
	maps.DeleteFunc(t.links, func(_ Link, h *linkHistory) bool { return h.lastNS < firstNS })
	t.requests.expire(firstNS)
}

// Slots divides a period into n equal parts and returns the counts of each.
func (s *Store) Slots(fromNS, toNS int64, n int) []Slot {
	out := make([]Slot, n)
	if fromNS >= toNS || n == 0 {
		return out
	}
	s.load()
	s.trend.mu.Lock()
	defer s.trend.mu.Unlock()
	for at, slot := range s.trend.slots {
		middle := at*slotNS + slotNS/2
		if middle < fromNS || middle >= toNS {
			continue
		}
		to := &out[int(float64(middle-fromNS)/float64(toNS-fromNS)*float64(n))]
		to.Allowed += slot.Allowed
		to.Refused += slot.Refused
		to.Broken += slot.Broken
	}
	return out
}

// Outages calls fn for each outage that overlaps a period, in any order. The last seconds may
// be missing.
func (s *Store) Outages(fromNS, toNS int64, fn func(Link, Outage)) {
	s.load()
	s.trend.mu.Lock()
	defer s.trend.mu.Unlock()
	report := func(l Link, outages []Outage) {
		for _, outage := range outages {
			if outage.FromNS <= toNS && outage.ToNS >= fromNS {
				fn(l, outage)
			}
		}
	}
	for l, h := range s.trend.links {
		report(l, h.outages)
	}
	for l, of := range s.trend.requests.links {
		for _, h := range of {
			report(l, h.outages)
		}
	}
}
