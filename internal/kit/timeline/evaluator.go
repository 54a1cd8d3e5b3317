package timeline

import (
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// State is an [fsm.State], or the result of [Fixed].
type State interface {
	Peek() fsm.View
	View() fsm.View
}

// Fixed returns the State that never leaves a View.
func Fixed(view fsm.View) State { return fixed{view} }

type fixed struct{ view fsm.View }

func (f fixed) Peek() fsm.View { return f.view }
func (f fixed) View() fsm.View { return f.view }

// maxComplements limits the complements that an Evaluator keeps.
const maxComplements = 10_000

// Evaluator has the tables and verdicts that the timelines of one State share. It is not safe for concurrent use.
type Evaluator struct {
	// Unenforced is for [Timeline.MayBeOpen]. It may be nil.
	Unenforced *Unenforced

	tunnelPort  uint16
	verdicts    *verdict.Cache
	view        fsm.View
	hasView     bool
	traits      traits
	complements map[complementKey]*verdict.Openings
}

type complementKey struct {
	open *verdict.Openings
	ipv6 bool
}

// NewEvaluator returns an Evaluator. tunnelPort is as in [verdict.Question].
func NewEvaluator(tunnelPort uint16) *Evaluator {
	return &Evaluator{
		tunnelPort:  tunnelPort,
		verdicts:    verdict.NewCache(),
		traits:      traits{labelKeys: map[string]bool{}},
		complements: map[complementKey]*verdict.Openings{},
	}
}

// follow returns the View of a state, and makes it that of later verdicts.
func (e *Evaluator) follow(state State) fsm.View {
	if !e.hasView || e.view.Revision() != state.Peek().Revision() {
		e.view, e.hasView = state.View(), true
		e.verdicts.Follow(e.view)
	}
	return e.view
}

// complement returns the ports of a family that are not open. The same argument mostly gives the same pointer.
func (e *Evaluator) complement(open *verdict.Openings, ipv6 bool) *verdict.Openings {
	key := complementKey{open, ipv6}
	if known := e.complements[key]; known != nil {
		return known
	}
	var all, closed verdict.Openings
	for _, r := range verdict.AllPorts {
		isICMP := r.Protocol == policy.ProtoICMP || r.Protocol == policy.ProtoICMPv6
		if !isICMP || ipv6 == (r.Protocol == policy.ProtoICMPv6) {
			all = append(all, verdict.Opening{PortRange: r})
		}
	}
	for ports, in := range verdict.Overlay(all, *open) {
		if in[1] < 0 {
			closed = append(closed, verdict.Opening{PortRange: ports})
		}
	}
	if len(e.complements) == maxComplements {
		clear(e.complements)
	}
	e.complements[key] = &closed
	return &closed
}
