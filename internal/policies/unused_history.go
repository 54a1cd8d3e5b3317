package policies

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// The code in unused*.go finds rules that can go: those that select nobody, those that other rules shadow, and those that no
// connection has used.
//
//	log --Read--> History --Judge(flows of a node)--> Uses --+
//	                 +---------------------------------------+--Find--> rules
//
// It does not use the names of rules in the flow record. They name only the row that decided, and they mean other
// rules after a policy was edited. Instead it judges each recorded connection by the present rules, with the labels
// that its ends had. So every rule that applies to a connection counts as used.

// PastUsage gives access to the log, as a *past.Past does.
type PastUsage interface {
	Oldest() log.Revision
	Newest() log.Revision
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
	View(ctx context.Context, revision log.Revision) (fsm.View, error)
	Walk(ctx context.Context, revisions []log.Revision, fn func(fsm.View) error) error
}

// UsageHistory has the policies of one revision, and all workloads that have existed for some time.
type UsageHistory struct {
	// View has the policies.
	View fsm.View
	// ShortLog says that the log no longer reaches back to the beginning of the period.
	ShortLog bool

	fromNS    int64    // when the period begins
	start     fsm.View // the state at that time
	lives     []*life
	byName    map[string][]*life
	living    map[fsm.EndpointRef]*life
	workloads map[string]*projections.TrialWorkload // by labels and ports
	byID      map[uint32][]*projections.TrialWorkload
	learned   map[learnedKey][]string // DNS names
}

// life is an endpoint during a time in which it had the same labels and ports.
type life struct {
	workload *projections.TrialWorkload
	node     string
	remote   bool  // of another cluster
	untilNS  int64 // math.MaxInt64: it still exists
}

type learnedKey struct {
	endpoint string
	addr     netip.Addr
}

// ReadUsage reads the log from the time earliestNS or fromNS, whichever is earlier. fromNS is the beginning of the period.
// The policies are those of the revision at.
func ReadUsage(ctx context.Context, p PastUsage, at log.Revision, earliestNS, fromNS int64) (*UsageHistory, error) {
	h := &UsageHistory{
		fromNS: fromNS, byName: map[string][]*life{}, living: map[fsm.EndpointRef]*life{}, learned: map[learnedKey][]string{},
		workloads: map[string]*projections.TrialWorkload{}, byID: map[uint32][]*projections.TrialWorkload{},
	}
	last, err := p.View(ctx, at)
	if err != nil {
		return nil, err
	}
	first, err := revisionAt(ctx, p, min(earliestNS, fromNS), last)
	if err != nil {
		return nil, err
	}
	start, err := revisionAt(ctx, p, fromNS, last)
	if err != nil {
		return nil, err
	}
	stops := []log.Revision{first, start, at}
	if last := p.Newest(); first < last {
		err := p.Read(ctx, first+1, last, func(r log.Record) error {
			switch kind, _, _ := bytes.Cut(log.PeekStream(r.Event), []byte("/")); {
			case r.Outcome != log.OutcomeApplied:
			case string(kind) == "dns":
				return h.readNames(&r)
			case !slices.Contains([]string{"policy", "service", "backends"}, string(kind)): // these change no endpoint
				stops = append(stops, r.Revision)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(stops)
	var before fsm.View
	err = p.Walk(ctx, slices.Compact(stops), func(v fsm.View) error {
		h.follow(before, v)
		if v.Revision() == start {
			h.start, h.ShortLog = v, start > 0 && v.TimeNS() > fromNS
		}
		if v.Revision() == at {
			h.View = v
		}
		before = v
		return nil
	})
	return h, err
}

// revisionAt returns the revision that was in force at a time, but none before the oldest, and none after view.
func revisionAt(ctx context.Context, p PastUsage, ns int64, view fsm.View) (log.Revision, error) {
	last := view.Revision()
	first := min(p.Oldest(), last)
	for first < last {
		middle := last - (last-first)/2
		err := p.Read(ctx, middle, middle, func(r log.Record) error {
			if view.LatestNS(r.Revision, r.TimeNS) <= ns {
				first = middle
			}
			return nil
		})
		if err != nil {
			return 0, err
		}
		if first != middle {
			last = middle - 1
		}
	}
	return first, nil
}

// follow notes the endpoints that have come, changed or gone between two Views.
func (h *UsageHistory) follow(before, v fsm.View) {
	changes, ok := v.ChangesSince(before)
	if !ok {
		for ref := range h.living {
			h.update(v, ref)
		}
		changes = slices.Collect(v.Rows(fsm.ChangeEndpoint))
		for n := range v.Names() {
			for _, a := range n.Addresses {
				h.learn(n.Endpoint.String(), n.Name, a.Addr)
			}
		}
	}
	for _, c := range changes {
		if c.Kind == fsm.ChangeEndpoint {
			h.update(v, c.Endpoint())
		}
	}
}

func (h *UsageHistory) update(v fsm.View, ref fsm.EndpointRef) {
	if l, ok := h.living[ref]; ok {
		l.untilNS = v.TimeNS()
		delete(h.living, ref)
	}
	e, ok := v.Endpoint(ref)
	if !ok {
		return
	}
	id, ok := v.Identity(e.Identity)
	if !ok {
		return
	}
	key := fmt.Sprint(id.Labels, e.NamedPorts)
	w, ok := h.workloads[key]
	if !ok {
		w = &projections.TrialWorkload{Identity: id, Ports: e.NamedPorts}
		h.workloads[key] = w
	}
	if !slices.Contains(h.byID[id.ID], w) {
		h.byID[id.ID] = append(h.byID[id.ID], w)
	}
	name := ref.String()
	i := slices.IndexFunc(h.byName[name], func(l *life) bool { return l.workload == w && l.node == e.Node })
	if i < 0 {
		l := &life{workload: w, node: e.Node, remote: e.Cluster() != ""}
		i, h.byName[name], h.lives = len(h.byName[name]), append(h.byName[name], l), append(h.lives, l)
	}
	h.living[ref] = h.byName[name][i]
	h.living[ref].untilNS = math.MaxInt64
}

// readNames notes the addresses that a record says that endpoints have learned.
func (h *UsageHistory) readNames(r *log.Record) error {
	e, err := log.Unmarshal(r.Event)
	if err != nil {
		return fmt.Errorf("revision %d: %w", r.Revision, err)
	}
	o := e.GetDnsObserved()
	for _, x := range o.GetAddresses() {
		addr, _ := netip.AddrFromSlice(x.GetAddress())
		h.learn(o.GetRef().GetNamespace()+"/"+o.GetRef().GetName(), o.GetName(), addr)
	}
	for _, x := range e.GetDnsChanged().GetEndpoints() {
		for _, n := range x.GetNames() {
			for _, a := range n.GetOpened() {
				addr, _ := netip.AddrFromSlice(a)
				h.learn(x.GetRef().GetNamespace()+"/"+x.GetRef().GetName(), n.GetName(), addr)
			}
		}
	}
	return nil
}

func (h *UsageHistory) learn(endpoint, name string, addr netip.Addr) {
	if key := (learnedKey{endpoint, addr}); !slices.Contains(h.learned[key], name) {
		h.learned[key] = append(h.learned[key], name)
	}
}

// trial returns a Trial with the workloads that have existed since a time, and the endpoints that had them.
func (h *UsageHistory) trial(sinceNS int64) (*projections.Trial, []*life) {
	lives := slices.DeleteFunc(slices.Clone(h.lives), func(l *life) bool { return l.untilNS < sinceNS })
	var workloads []*projections.TrialWorkload
	seen := map[*projections.TrialWorkload]bool{}
	for _, l := range lives {
		if !seen[l.workload] {
			seen[l.workload] = true
			workloads = append(workloads, l.workload)
		}
	}
	return projections.NewTrial(h.View, workloads), lives
}
