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
	// TunnelPort is as in [verdict.Question].
	TunnelPort uint16
}

// Timeline follows one query through the states of a log. It is not safe for concurrent use.
type Timeline struct {
	query    Query
	verdicts *verdict.Cache
	view     fsm.View // the last one that was evaluated
	now      Stamp    // of the present step, without a cause

	started  bool
	position fsm.Position
	meshed   bool
	policies map[policy.Ref]*policy.Policy
	traits   traits

	clients, servers *side
	exposed          map[fsm.ServiceRef]*exposure
	dirtyServices    map[fsm.ServiceRef]log.Revision // with the revision of the cause

	links    []*link
	rows     []Row
	failures []Failure
}

// Failure is a state in which some verdicts could not be computed. Their rows have stayed as they were.
type Failure struct {
	At  Stamp
	Err error
}

// New returns a Timeline. The first call of [Timeline.Step] begins its period.
func New(q Query) *Timeline {
	return &Timeline{
		query:         q,
		verdicts:      verdict.NewCache(),
		policies:      map[policy.Ref]*policy.Policy{},
		traits:        traits{labelKeys: map[string]bool{}},
		clients:       newSide(policy.Egress, q.From),
		servers:       newSide(policy.Ingress, q.To),
		exposed:       map[fsm.ServiceRef]*exposure{},
		dirtyServices: map[fsm.ServiceRef]log.Revision{},
	}
}

// Step takes the present state, which holds from a time on. Each call must get the same State.
func (t *Timeline) Step(state *fsm.State, timeNS int64) {
	peek := state.Peek()
	t.now = Stamp{Revision: peek.Revision(), TimeNS: timeNS}
	t.follow(peek)
	t.clients.settle(t.now)
	t.servers.settle(t.now)
	if len(t.clients.dirty)+len(t.servers.dirty)+len(t.dirtyServices) == 0 {
		return
	}
	t.view = state.View()
	t.verdicts.Follow(t.view)
	t.updatePods()
	t.updateSurroundings(t.clients, t.query.To)
	t.updateSurroundings(t.servers, t.query.From)
	t.updateServices()
	t.clients.clean()
	t.servers.clean()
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

// open is [verdict.Cache.Open]. It returns nil if the parties have no family in common, and after an error.
func (t *Timeline) open(from, to verdict.Party) *verdict.Openings {
	if !from.Addr.IsValid() || !to.Addr.IsValid() || from.Addr.Is6() != to.Addr.Is6() {
		return nil
	}
	found, err := t.verdicts.Open(verdict.Question{From: from, To: to, TunnelPort: t.query.TunnelPort})
	t.fail(err)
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
}

// Finish ends the period. The Timeline is of no use afterwards.
func (t *Timeline) Finish() Result {
	for _, l := range t.links {
		t.finish(l)
	}
	slices.SortFunc(t.rows, func(a, b Row) int { return a.Compare(&b) })
	return Result{
		Rows:     t.rows,
		Clients:  slices.Sorted(maps.Keys(t.clients.workloads)),
		Servers:  slices.Sorted(maps.Keys(t.servers.workloads)),
		Failures: t.failures,
	}
}
