// Package placement chooses the node that answers ARP and NDP for each address (ADR 88). It only computes: [Survey]
// reads from a View which nodes may own each address, and [Place] returns the moves.
package placement

import (
	"cmp"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/log/eventpb"
)

// State is what the leader knows about a node.
type State uint8

// States of a node. Only a node that is Well or Settled gets addresses.
const (
	Unknown State = iota // its answer is due; it keeps what it has
	Dead                 // its machine does not answer
	Away                 // its agent does not answer, or does not follow the log; it keeps what it has
	Leaving              // it asks to be relieved of its addresses
	Well
	Settled // it has been well for so long that it gets addresses which could stay where they are
)

// Node is the input of [Place] about one node.
type Node struct {
	State State
	// Outdated says, for a node that is Away, what is wrong with its tables for some of its addresses.
	Outdated map[netip.Addr]string
}

// Candidate is a node that may own an address.
type Candidate struct {
	Node string
	fitness.Verdict
	// OnlyVoter says that nothing can move once this node is dead.
	OnlyVoter bool
}

// rank orders candidates; the lowest is the best.
func (c Candidate) rank() int {
	if c.OnlyVoter {
		return int(c.Flaws)<<1 | 1
	}
	return int(c.Flaws) << 1
}

// Address is the input of [Place] about one address.
type Address struct {
	// Announcer is its row in the log. Without a row, only Addr is set.
	fsm.Announcer
	// Candidates are sorted by name. Addresses may share the slice.
	Candidates []Candidate
	// Dropped says why the owner is no candidate, and Lack why there is none at all.
	Dropped, Lack string
	// Relayed says that its connections survive a move. They do not before all nodes are upgraded.
	Relayed bool

	offer *offer // nil if no policy announces it
}

func searchCandidate(all []Candidate, node string) (int, bool) {
	return slices.BinarySearchFunc(all, node, func(c Candidate, node string) int { return strings.Compare(c.Node, node) })
}

func findCandidate(all []Candidate, node string) (Candidate, bool) {
	i, ok := searchCandidate(all, node)
	if !ok {
		return Candidate{}, false
	}
	return all[i], true
}

// Cause is the kind of a move's reason: a value of the label of varve_l2_moves_total.
type Cause string

// Causes of moves.
const (
	CauseNew        Cause = "new"        // the address had no owner
	CauseFailure    Cause = "failure"    // the owner is dead, or its tables are outdated
	CausePlanned    Cause = "planned"    // the owner shuts down, is cordoned, or is the only voter
	CauseIneligible Cause = "ineligible" // the owner lacks a policy, a backend or a link
	CauseBalance    Cause = "balance"
)

// Move gives an address another owner, or none.
type Move struct {
	Addr   netip.Addr
	Node   string
	Cause  Cause // empty if the address has no owner before and after
	Reason string
}

// ReasonSpread is the reason of the moves that only [Spread] makes.
const ReasonSpread = "the addresses were spread anew"

const noAgent = "no node that may announce it has a running agent that follows the log"

// Place returns the moves after which each address has a fitting owner, in the order of the addresses. A node that is
// missing in nodes is Unknown. Once the moves are made, the same nodes give no further ones.
//
// An address stays unless its owner cannot keep it, or a better node could. Those that move anyway are spread evenly.
func Place(addresses []Address, nodes map[string]Node) []Move { return place(addresses, nodes, false) }

// Spread returns the moves of [Place], and further ones until no node has two addresses more than an equally good one.
func Spread(addresses []Address, nodes map[string]Node) []Move { return place(addresses, nodes, true) }

func place(addresses []Address, nodes map[string]Node, balance bool) (moves []Move) {
	p := plan{nodes: nodes, owned: map[string][]*slot{}}
	slots := make([]slot, len(addresses))
	var homeless []*slot
	for i := range addresses {
		s := &slots[i]
		s.Address, s.owner = &addresses[i], addresses[i].Node
		if p.decide(s); s.least != Unknown {
			homeless = append(homeless, s)
		} else if s.owner != "" {
			p.owned[s.owner] = append(p.owned[s.owner], s)
		}
	}
	// Those with the least choice come first.
	slices.SortStableFunc(homeless, func(a, b *slot) int { return cmp.Compare(len(a.Candidates), len(b.Candidates)) })
	for _, s := range homeless {
		to, _ := p.best(s, s.least)
		p.give(s, to.Node)
	}
	if len(homeless) > 1 { // one alone has gone to the best node
		p.spread(func(s *slot) bool { return s.owner != s.Node }) // these move anyway
	}
	if balance {
		for _, s := range homeless {
			s.least = Well
		}
		p.spread(func(*slot) bool { return true })
	}
	for _, s := range slots {
		if s.owner != s.Node || (s.owner == "" && s.reason != "") {
			moves = append(moves, Move{s.Addr, s.owner, s.cause, s.reason})
		}
	}
	return moves
}

// slot is an address during [Place].
type slot struct {
	*Address
	owner  string
	cause  Cause
	reason string
	// least is the state that its new owner must have at least; Unknown if it need not get one.
	least State
}

type plan struct {
	nodes map[string]Node
	owned map[string][]*slot // by node
}

// decide notes whether an address needs a new owner, and why. It removes an owner that cannot stay and has no successor.
func (p *plan) decide(s *slot) {
	own, isCandidate := findCandidate(s.Candidates, s.Node)
	node, who := p.nodes[s.Node], "node "+s.Node
	moveIf := func(least State, rankBelow int, cause Cause, reason string) bool {
		to, found := p.best(s, least)
		found = found && to.rank() < rankBelow
		if found {
			s.least, s.cause, s.reason = least, cause, reason
		}
		return found
	}
	const anyRank = math.MaxInt
	var cause Cause
	var reason string
	switch {
	case s.Revision == 0:
		cause, reason = CauseNew, "the address is newly announced"
	case s.Node == "":
		cause, reason = CauseNew, "a node can announce it now"
	case node.State == Dead:
		cause, reason = CauseFailure, who+" does not answer"
	case !isCandidate:
		cause, reason = CauseIneligible, s.Dropped
	default: // it stays unless another node is better
		switch {
		case node.State == Leaving:
			moveIf(Well, anyRank, CausePlanned, who+" shuts down")
		case node.State == Away && node.Outdated[s.Addr] != "":
			moveIf(Well, anyRank, CauseFailure, who+" does not follow the log, and "+node.Outdated[s.Addr])
		case own.Flaws >= fitness.Excluded && moveIf(Well, int(own.Flaws&^(fitness.Excluded-1))<<1, CauseIneligible, own.Reason()):
		case own.Flaws > 0 && moveIf(Settled, int(own.Flaws)<<1, CausePlanned, own.Reason()):
		case own.OnlyVoter && s.Relayed:
			moveIf(Settled, own.rank(), CausePlanned, who+" is the only voter, so nothing could move after its death")
		}
		return
	}
	if moveIf(Well, anyRank, cause, reason) ||
		slices.ContainsFunc(s.Candidates, func(c Candidate) bool { return p.nodes[c.Node].State == Unknown }) {
		return
	}
	lack := cmp.Or(s.Lack, noAgent)
	switch s.owner = ""; {
	case s.Node != "" && !strings.HasSuffix(lack, reason):
		s.cause, s.reason = cause, reason+"; "+lack
	case s.Node != "":
		s.cause, s.reason = cause, lack
	case !strings.HasSuffix(s.Reason, lack):
		s.reason = lack
	}
}

// best returns the candidate with the lowest rank, and then the fewest addresses, among those with at least a state.
func (p *plan) best(s *slot, least State) (best Candidate, found bool) {
	var bestState State
	var bestCount int
	for _, c := range s.Candidates {
		state := p.nodes[c.Node].State
		if state < least {
			continue
		}
		count := len(p.owned[c.Node])
		if !found || cmp.Or(cmp.Compare(c.rank(), best.rank()), cmp.Compare(count, bestCount), cmp.Compare(bestState, state)) < 0 {
			best, bestState, bestCount, found = c, state, count, true
		}
	}
	return best, found
}

func (p *plan) give(s *slot, node string) {
	s.owner, p.owned[node] = node, append(p.owned[node], s)
}

// spread moves movable addresses, always from the node that has most, until no move makes the counts more even.
func (p *plan) spread(movable func(*slot) bool) {
	well := slices.DeleteFunc(slices.Sorted(maps.Keys(p.nodes)), func(n string) bool { return p.nodes[n].State < Well })
	byCount := func(a, b string) int { return cmp.Compare(len(p.owned[a]), len(p.owned[b])) }
	for moved := len(well) > 0; moved; {
		moved = false
		fewest := len(p.owned[slices.MinFunc(well, byCount)])
		donors := slices.DeleteFunc(slices.Clone(well), func(n string) bool { return len(p.owned[n]) < fewest+2 })
		for len(donors) > 0 {
			if from := slices.MaxFunc(donors, byCount); p.shed(from, movable) {
				moved = true
			} else {
				donors = slices.DeleteFunc(donors, func(n string) bool { return n == from })
			}
		}
	}
}

// shed moves one address of a node to a candidate that has at least two fewer, if there is one.
func (p *plan) shed(from string, movable func(*slot) bool) bool {
	for i, s := range slices.Backward(p.owned[from]) { // those that it has just got are at the end
		if !movable(s) {
			continue
		}
		own, _ := findCandidate(s.Candidates, from)
		to, found := p.best(s, cmp.Or(s.least, Well))
		if !found || to.rank() > own.rank() || len(p.owned[to.Node])+2 > len(p.owned[from]) {
			continue
		}
		if s.least == Unknown {
			s.cause, s.reason = CauseBalance, ReasonSpread
		}
		p.owned[from] = slices.Delete(p.owned[from], i, i+1)
		p.give(s, to.Node)
		return true
	}
	return false
}

// HasPolicies reports whether a cluster has an L2 policy.
func HasPolicies(v fsm.View) bool {
	for range v.VIPConfigs(eventpb.EdgeKind_L2_POLICY) {
		return true
	}
	return false
}
