package flows

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// This file remembers which DNS names the pods of one node have looked up, and when. The state has a name only
// until its TTL ends. The log has it for longer, and so a recorded flow can keep the name of its destination.

// The log learns of a DNS response later than the pod does: an agent collects changes for 250 ms, and a busy one
// for 10 s.
const (
	usualLag = 500 * time.Millisecond
	// MaxLag is the longest delay while the log accepts events.
	MaxLag = 11 * time.Second
)

const (
	// lookBack is how long a name counts after its TTL, at least. A client may keep an address for longer than it should.
	lookBack = 24 * time.Hour
	// maxLookups limits the memory. The lookups that have not changed for the longest time are removed first.
	maxLookups = 200_000
	stillOpen  = math.MaxInt64
)

// LookupIndex has the lookups of a node. It reads each part of the log once. It is safe for concurrent use.
type LookupIndex struct {
	Past *past.Past
	Node string

	mu      sync.RWMutex
	sinceNS int64        // the index has the events from this time
	last    log.Revision // up to this revision; 0: it is empty
	lookups map[key][]lookup
	count   int
}

type key struct {
	workload string
	addr     netip.Addr
}

// lookup is a period in which a pod knew an address by a name. The lookups of a key are sorted by their beginning.
type lookup struct {
	pod, name       string
	fromNS, untilNS int64 // fromNS 0: before the index begins
}

// Update reads the part of the log that Name needs for the times from fromNS until now. head is the newest state.
func (x *LookupIndex) Update(ctx context.Context, head fsm.View, fromNS int64) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	first := x.last + 1
	// Whole days, so that a user who goes back in small steps does not cause a new index at each step.
	sinceNS := time.Unix(0, max(0, fromNS)).Add(-lookBack).Truncate(lookBack).UnixNano()
	if x.last == 0 || sinceNS < x.sinceNS {
		first = 1
		// If the log does not reach back that far, the index begins with the oldest record.
		if m, err := x.Past.Resolve(ctx, time.Unix(0, sinceNS).UTC().Format(time.RFC3339)); err == nil {
			first = m.Revision + 1
		}
		x.sinceNS, x.last, x.lookups, x.count = sinceNS, 0, map[key][]lookup{}, 0
		x.addOlder(head, max(first, x.Past.Log.First()))
	}
	first = max(first, x.Past.Log.First())
	if first <= head.Revision() {
		if err := x.Past.Log.Read(ctx, first, head.Revision(), x.record); err != nil {
			if errors.Is(err, log.ErrCorrupt) {
				x.last = head.Revision() // the next call continues after the damage
			}
			return fmt.Errorf("DNS names of node %s: %w", x.Node, err)
		}
	}
	x.last = max(x.last, head.Revision())
	return nil
}

// addOlder adds the names that have been open since before a revision.
func (x *LookupIndex) addOlder(head fsm.View, first log.Revision) {
	for n := range head.Names() {
		if e, ok := head.Endpoint(n.Endpoint); !ok || !x.covers(e.Node) {
			continue
		}
		for _, a := range n.Addresses {
			if a.Revision < first {
				x.note(n.Endpoint.String(), n.Name, a.Addr, 0, true)
			}
		}
	}
}

// covers reports whether the record of x.Node has the flows of a node's endpoints.
func (x *LookupIndex) covers(node string) bool { return node == x.Node || x.Node == recorded.Node }

func (x *LookupIndex) record(r log.Record) error {
	// Logs of earlier versions have a stream for each endpoint: dns/NAMESPACE/NAME.
	rest, isDNS := bytes.CutPrefix(log.PeekStream(r.Event), []byte("dns/"))
	isAppliedDNS := isDNS && r.Outcome == log.OutcomeApplied
	if isAppliedDNS && (x.covers(string(rest)) || bytes.ContainsRune(rest, '/')) {
		e, err := log.Unmarshal(r.Event)
		if err != nil {
			return fmt.Errorf("revision %d: %w", r.Revision, err)
		}
		x.event(e, r.TimeNS)
	}
	x.last = r.Revision
	return nil
}

func (x *LookupIndex) event(e *eventpb.Event, ns int64) {
	note := func(ref *eventpb.EndpointRef, name string, open bool, addresses ...[]byte) {
		for _, a := range addresses {
			if addr, ok := netip.AddrFromSlice(a); ok {
				x.note(ref.GetNamespace()+"/"+ref.GetName(), name, addr, ns, open)
			}
		}
	}
	for _, of := range e.GetDnsChanged().GetEndpoints() {
		for _, n := range of.Names {
			note(of.Ref, n.Name, true, n.Opened...)
			note(of.Ref, n.Name, false, n.Closed...)
		}
	}
	if o := e.GetDnsObserved(); o != nil && o.Node == x.Node {
		for _, a := range o.Addresses {
			note(o.Ref, o.Name, true, a.Address)
		}
	}
	if c := e.GetDnsCollected(); c != nil && c.Node == x.Node {
		note(c.Ref, c.Name, false, c.Addresses...)
	}
}

// note records that an address was opened or closed.
func (x *LookupIndex) note(pod, name string, addr netip.Addr, ns int64, open bool) {
	k, name := key{workload.NameOf(pod), addr}, strings.TrimSuffix(name, ".")
	all := x.lookups[k]
	for i := len(all) - 1; i >= 0; i-- {
		l := &all[i]
		if l.pod != pod {
			continue
		}
		if l.name == name {
			l.untilNS = ns
			if open {
				l.untilNS = stillOpen // the same name again needs no memory
			}
			return
		}
		if open {
			break
		}
	}
	if open {
		x.lookups[k] = append(all, lookup{pod: pod, name: name, fromNS: ns, untilNS: stillOpen})
	} else {
		x.lookups[k] = slices.Insert(all, 0, lookup{pod: pod, name: name, untilNS: ns})
	}
	x.count++
	if x.count > maxLookups {
		x.forget()
	}
}

// forget removes the older half of the lookups.
func (x *LookupIndex) forget() {
	changed := func(l lookup) int64 {
		if l.untilNS == stillOpen {
			return l.fromNS
		}
		return l.untilNS
	}
	var times []int64
	for _, all := range x.lookups {
		for _, l := range all {
			times = append(times, changed(l))
		}
	}
	slices.Sort(times)
	x.count = 0
	for k, all := range x.lookups {
		all = slices.DeleteFunc(all, func(l lookup) bool { return changed(l) <= times[len(times)/2] })
		x.lookups[k], x.count = all, x.count+len(all)
		if len(all) == 0 {
			delete(x.lookups, k)
		}
	}
}

// Name returns the name by which a pod knew an address at a time, or "". Of several names it returns the one that the
// pod learned last. If the pod has none, or is "", the other pods of its workload count.
func (x *LookupIndex) Name(workload, pod string, addr netip.Addr, ns int64) string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	all := x.lookups[key{workload, addr}]
	return cmp.Or(nameAt(all, pod, ns), nameAt(all, "", ns))
}

func nameAt(all []lookup, pod string, ns int64) string {
	var open, late string
	var expired lookup
	for _, l := range all {
		switch {
		case pod != "" && l.pod != pod, l.fromNS > ns+int64(MaxLag):
		case l.fromNS > ns+int64(usualLag):
			late = cmp.Or(late, l.name)
		case l.untilNS >= ns:
			open = l.name
		case l.untilNS >= expired.untilNS:
			expired = l
		}
	}
	return cmp.Or(open, late, expired.name)
}
