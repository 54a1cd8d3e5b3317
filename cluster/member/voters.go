package member

import (
	"cmp"
	"slices"

	"github.com/varve-net/varve/log"
)

// candidate is a node that may vote.
type candidate struct {
	id     string
	zone   string
	joined log.Revision // when it joined
	votes  bool         // it is already a voter
	leaves bool         // it was drained
	gone   bool         // it has been silent for a long time, or was drained
	heard  bool         // it has reported to this leader lately, or is the leader
}

// chooseVoters chooses the voters: one node until three may vote, then three, or five if wanted is 5 and there
// are enough. New voters come from the zones with the fewest voters, and the oldest nodes come first. A voter
// stays a voter unless it is gone, or another node is in a zone with at least two fewer voters.
func chooseVoters(wanted int, all []candidate) map[string]bool {
	size := 1
	if len(all) >= 3 {
		size = 3
	}
	if wanted >= 5 && len(all) >= 5 {
		size = 5
	}
	// If most voters are about to leave, fewer nodes must have the votes before that.
	if stay := len(slices.DeleteFunc(slices.Clone(all), func(c candidate) bool { return c.leaves })); stay > 0 && stay <= size/2 {
		size = 1
	}
	all = slices.Clone(all)
	var voters []candidate
	inZone := map[string]int{}
	better := func(a, b candidate) int {
		return cmp.Or(
			cmp.Compare(rank(a), rank(b)),
			cmp.Compare(inZone[a.zone], inZone[b.zone]),
			cmp.Compare(silentVoter(a), silentVoter(b)),
			cmp.Compare(a.joined, b.joined),
			cmp.Compare(a.id, b.id),
		)
	}
	for len(voters) < size && len(all) > 0 {
		best := slices.MinFunc(all, better)
		voters = append(voters, best)
		inZone[best.zone]++
		all = slices.DeleteFunc(all, func(c candidate) bool { return c.id == best.id })
	}
	if slices.ContainsFunc(voters, func(c candidate) bool { return !c.heard }) {
		all = nil // move no vote while a voter is silent: a live voter could lose its vote
	}
	// The first nodes may all be in one zone. Move votes to other zones, beginning with the voter that was chosen last.
	chosen := map[string]bool{}
	for _, v := range slices.Backward(voters) {
		others := slices.DeleteFunc(slices.Clone(all), func(c candidate) bool {
			return c.gone || !c.heard || c.zone == "" || v.zone == "" || chosen[c.id] || inZone[v.zone]-inZone[c.zone] < 2
		})
		if len(others) > 0 {
			inZone[v.zone]--
			v = slices.MinFunc(others, better)
			inZone[v.zone]++
		}
		chosen[v.id] = true
	}
	return chosen
}

// isSettled reports whether chooseVoters keeps some voters, whichever other candidates there are in some zones.
func isSettled(wanted int, voters []candidate, zones map[string]int) bool {
	inZone := map[string]int{}
	for _, v := range voters {
		if !v.votes || v.gone {
			return false
		}
		inZone[v.zone]++
	}
	for _, v := range voters {
		for zone := range zones {
			if v.zone != "" && inZone[v.zone]-inZone[zone] >= 2 {
				return false
			}
		}
	}
	return len(voters) == max(wanted, 3)
}

func silentVoter(c candidate) int {
	if c.votes && !c.heard {
		return 1
	}
	return 0
}

// rank sorts candidates: first voters that are alive, last silent nodes that do not vote.
func rank(c candidate) int {
	switch {
	case c.votes && !c.gone:
		return 0
	case !c.gone:
		return 1
	case c.votes:
		return 2
	}
	return 3
}
