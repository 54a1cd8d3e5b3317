// Package timeline finds who could connect to whom, and from when to when, while a log is replayed (ADR 173).
//
// It decides no verdict itself: package verdict does. It chooses few questions that stand for all, and repeats only those that
// an event may concern.
//
//	ends      what the query means by its source and its destination (end.go)
//	sides     the pods of each end, by workload, in groups that no rule can tell apart (side.go)
//	changes   the workloads and Services that the last events may concern (changes.go)
//	links     the open ports between two peers (pods.go, nodes.go, outside.go, services.go)
//	rows      ports of a link that have opened together, and closed together (link.go)
package timeline

import (
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// Query says which connections to follow. Only those with a pod at one end count.
type Query struct {
	From, To End
	// Ports, if set, are the only ones of interest.
	Ports verdict.Openings
	// Closed reverses the rows: each says that some pod could not connect. From must have only pods then.
	Closed bool
	// WithoutOwnNode leaves out the connections between a pod and its own node.
	WithoutOwnNode bool
}

// WithPorts returns the query for some ports. Those of a Service are its own, and not those of its pods. nil means all.
func (q Query) WithPorts(ports verdict.Openings) Query {
	if q.To.Kind == OfService {
		q.To.servicePorts = ports
	} else {
		q.Ports = ports
	}
	return q
}

// Timeline follows one query through the states of a log. It is not safe for concurrent use.
type Timeline struct {
	*Evaluator
	query Query
	now   Stamp // of the present step, without a cause

	started  bool
	position fsm.Position
	meshed   bool
	policies map[policy.Ref]*policy.Policy
	// traitCount is the number of traits for which the sides have their groups.
	traitCount int

	clients, servers *side
	exposed          map[fsm.ServiceRef]*exposure
	dirtyServices    map[fsm.ServiceRef]log.Revision // with the revision of the cause

	links    []*link
	rows     []Row
	failures []Failure
	edits    []log.Revision // for Result.PolicyChanges

	overlooked    fsm.ServiceRef
	hasOverlooked bool
}

// Failure is a state in which some verdicts could not be computed. Their rows have stayed as they were.
type Failure struct {
	At  Stamp
	Err error
}

// New returns a Timeline. The first call of [Timeline.Step] begins its period.
func New(q Query, e *Evaluator) *Timeline {
	return &Timeline{
		query:         q,
		Evaluator:     e,
		policies:      map[policy.Ref]*policy.Policy{},
		clients:       newSide(policy.Egress, q.From),
		servers:       newSide(policy.Ingress, q.To),
		exposed:       map[fsm.ServiceRef]*exposure{},
		dirtyServices: map[fsm.ServiceRef]log.Revision{},
	}
}

// Step takes the present state, which holds from a time on. Each call must get the same State. It returns false if
// [Timeline.Open] has certainly not changed.
func (t *Timeline) Step(state State, timeNS int64) bool {
	peek := state.Peek()
	t.now = Stamp{Revision: peek.Revision(), TimeNS: timeNS}
	t.followChanges(peek)
	if !t.hasOverlooked {
		t.overlooked, t.hasOverlooked = t.Overlooks(peek)
	}
	if !t.isDirty() {
		return false
	}
	t.clients.settle(t.now)
	t.servers.settle(t.now)
	if !t.isDirty() {
		return true
	}
	t.follow(state)
	t.updatePods()
	t.updateSurroundings(t.clients, t.query.To)
	t.updateSurroundings(t.servers, t.query.From)
	t.updateServices()
	t.clients.clean()
	t.servers.clean()
	return true
}

func (t *Timeline) isDirty() bool {
	return len(t.clients.dirty)+len(t.servers.dirty)+len(t.dirtyServices) > 0
}

// updateSurroundings updates the links between the dirty workloads of a side, and the peers at the other end that are no pods.
func (t *Timeline) updateSurroundings(s *side, other End) {
	for _, w := range s.dirty {
		if w.absent || w.remote {
			continue
		}
		if w.dirt&dirtyOutside != 0 && other.hasOutside() {
			t.setAll(w.outside, t.outsideLinks(s, w, other), w.cause, w, nil)
		}
		if w.dirt&dirtyNodes != 0 && other.hasNodes() {
			t.setAll(w.nodes, t.nodeLinks(s, w, other), w.cause, w, nil)
		}
	}
}

// open is [verdict.Cache.Open], or its complement for [Query.Closed]. It returns nil if the parties have no family in common, and
// after an error.
func (t *Timeline) open(from, to verdict.Party) *verdict.Openings {
	if !from.Addr.IsValid() || !to.Addr.IsValid() || from.Addr.Is6() != to.Addr.Is6() {
		return nil
	}
	found, err := t.verdicts.Open(verdict.Question{From: from, To: to, TunnelPort: t.tunnelPort})
	t.fail(err)
	if t.query.Closed && err == nil {
		return t.complement(found, to.Addr.Is6())
	}
	return found
}

// fail notes the first error of a step. err may be nil.
func (t *Timeline) fail(err error) {
	isFirst := len(t.failures) == 0 || t.failures[len(t.failures)-1].At != t.now
	if err != nil && isFirst {
		t.failures = append(t.failures, Failure{t.now, err})
	}
}

// Result is what a Timeline has found.
type Result struct {
	// Rows are sorted by their link, and then by time.
	Rows []Row
	// Clients and Servers are the workloads that each end has had, sorted.
	Clients, Servers []string
	Failures         []Failure
	// PolicyChanges are the ascending revisions of the policies that have selected a pod of a named end, before or after the change.
	PolicyChanges []log.Revision
	// Overlooked is the first answer of [Timeline.Overlooks], if the servers never had a pod; or nil.
	Overlooked *fsm.ServiceRef
}

// Open returns the links that have a row now.
func (t *Timeline) Open() (all []Link) {
	for _, l := range t.links {
		if len(l.open) > 0 && !slices.ContainsFunc(l.presences, func(p *presence) bool { return p.absent }) {
			all = append(all, l.Link)
		}
	}
	return all
}

// Failure returns the first error of a verdict so far, or nil.
func (t *Timeline) Failure() error {
	if len(t.failures) == 0 {
		return nil
	}
	return t.failures[0].Err
}

// Unmatched returns an end of the query, or one of its exceptions, that names only what does not exist in the last step's state.
func (t *Timeline) Unmatched(view fsm.View) (End, bool) {
	for _, s := range [...]*side{t.servers, t.clients} {
		if s.end.matchesNothing(view, len(s.pods)) {
			return s.end, true
		}
		for i, end := range s.end.except {
			if end.matchesNothing(view, len(s.excepted[i])) {
				return end, true
			}
		}
	}
	return End{}, false
}

// Overlooks returns a Service with an address among the servers, if those are a CIDR without pods. Rows have the addresses
// at which connections arrive, so none has the connections to this Service.
func (t *Timeline) Overlooks(view fsm.View) (fsm.ServiceRef, bool) {
	if t.query.To.Kind != OfCIDR || len(t.servers.pods) > 0 {
		return fsm.ServiceRef{}, false
	}
	x, exists := view.ServiceWithin(t.query.To.prefix)
	if !exists {
		return fsm.ServiceRef{}, false
	}
	return x.Ref, true
}

// Finish ends the period. The Timeline is of no use afterwards.
func (t *Timeline) Finish() Result {
	for _, l := range t.links {
		t.finish(l)
	}
	slices.SortFunc(t.rows, func(a, b Row) int { return a.Compare(&b) })
	found := Result{
		Rows:          t.rows,
		Clients:       slices.Sorted(maps.Keys(t.clients.workloads)),
		Servers:       slices.Sorted(maps.Keys(t.servers.workloads)),
		Failures:      t.failures,
		PolicyChanges: slices.Compact(t.edits),
	}
	if t.hasOverlooked && len(found.Servers) == 0 {
		found.Overlooked = &t.overlooked
	}
	return found
}
