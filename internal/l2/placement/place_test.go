package placement

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fitness"
)

func address(i int, owner string, candidates []Candidate) Address {
	a := Address{
		Announcer:  fsm.Announcer{Addr: netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), Node: owner},
		Candidates: candidates, Dropped: "dropped", Relayed: true,
	}
	if owner != "" {
		a.Revision = 5
	}
	return a
}

// after returns the addresses once the log has the moves, and how many each node owns.
func after(addresses []Address, moves []Move) ([]Address, map[string]int) {
	out, counts := slices.Clone(addresses), map[string]int{}
	for _, m := range moves {
		a := &out[slices.IndexFunc(out, func(a Address) bool { return a.Addr == m.Addr })]
		a.Node, a.Reason, a.Revision = m.Node, m.Reason, 9
	}
	for _, a := range out {
		counts[a.Node]++
	}
	return out, counts
}

func TestProperties(t *testing.T) {
	t.Parallel()
	names := []string{"a", "b", "c", "d", "e"}
	rapid.Check(t, func(t *rapid.T) {
		nodes := map[string]Node{}
		for _, n := range names {
			node := Node{State: rapid.SampledFrom([]State{Settled, Settled, Settled, Well, Well, Leaving, Away, Dead, Unknown}).Draw(t, "state")}
			if rapid.Bool().Draw(t, "outdated") {
				node.Outdated = map[netip.Addr]string{address(0, "", nil).Addr: "is wrong"}
			}
			nodes[n] = node
		}
		balance, voter := rapid.Bool().Draw(t, "balance"), rapid.SampledFrom([]string{"", "a"}).Draw(t, "only voter")
		cordoned := rapid.SampledFrom(append([]string{""}, names...)).Draw(t, "cordoned")
		before := make([]Address, rapid.IntRange(0, 25).Draw(t, "addresses"))
		for i := range before {
			var candidates []Candidate
			for _, n := range names {
				if kind := rapid.IntRange(0, 5).Draw(t, "candidate"); kind < 4 {
					c := Candidate{Node: n, OnlyVoter: n == voter}
					if kind == 3 {
						c.Verdict = c.Add(fitness.Terminating, "terminates", "")
					}
					if n == cordoned {
						c.Verdict = c.Add(fitness.Cordoned, "is cordoned", "")
					}
					candidates = append(candidates, c)
				}
			}
			before[i] = address(i, rapid.SampledFrom([]string{"a", "a", "b", "c", "", ""}).Draw(t, "owner"), candidates)
		}
		moves := place(before, nodes, balance)
		now, counts := after(before, moves)
		if again := place(now, nodes, balance); len(again) > 0 {
			t.Fatalf("after %v come %v", moves, again)
		}
		for i, m := range moves {
			if m.Reason == "" || (i > 0 && !moves[i-1].Addr.Less(m.Addr)) {
				t.Fatalf("%v has no reason, or is not the address's only move", m)
			}
			if m.Cause == CauseBalance && !balance {
				t.Fatalf("nobody has asked for %v", m)
			}
		}
		for i, a := range now {
			own, isCandidate := findCandidate(a.Candidates, a.Node)
			state, was := nodes[a.Node].State, before[i]
			can := func(ok func(Candidate, State) bool) bool {
				return slices.ContainsFunc(a.Candidates, func(c Candidate) bool { return ok(c, nodes[c.Node].State) })
			}
			well := can(func(_ Candidate, s State) bool { return s >= Well })
			waits := !well && can(func(_ Candidate, s State) bool { return s == Unknown })
			_, wasCandidate := findCandidate(a.Candidates, was.Node)
			old := nodes[was.Node]
			unexplained := a.Reason == "" && !waits
			awayButRight := old.State == Away && old.Outdated[a.Addr] == ""
			fitToKeep := awayButRight || (old.State >= Well && !balance)
			oldHasWorseRank := slices.ContainsFunc(a.Candidates, func(c Candidate) bool { return c.Node == was.Node && c.rank() > 0 })
			couldKeep := wasCandidate && fitToKeep && !oldHasWorseRank
			switch {
			case a.Node == "" && (well || unexplained):
				t.Fatalf("%+v has no owner, but could have one, or does not say why", a)
			case a.Node == "":
			case a.Node != was.Node && (!isCandidate || state < Well):
				t.Fatalf("%+v has gone to a node that is not fit", a)
			case (!isCandidate || state == Dead) && !waits, state == Leaving && well:
				t.Fatalf("%+v has stayed", a)
			case own.Flaws >= fitness.Terminating && can(func(c Candidate, s State) bool { return s >= Well && c.Flaws < fitness.Terminating }):
				t.Fatalf("%+v is on a node whose backends terminate", a)
			case can(func(c Candidate, s State) bool { return s == Settled && c.rank() < own.rank() }):
				t.Fatalf("%+v could have a better owner", a)
			case state == Away && old.Outdated[a.Addr] != "" && well:
				t.Fatalf("%+v is on a node with wrong tables", a)
			case balance && state >= Well && can(func(c Candidate, s State) bool {
				isBest := s >= Well && !can(func(o Candidate, s State) bool { return s >= Well && o.rank() < c.rank() })
				return isBest && c.rank() <= own.rank() && counts[c.Node]+2 <= counts[a.Node]
			}):
				t.Fatalf("%+v could make %v more even", a, counts)
			case a.Node != was.Node && couldKeep:
				t.Fatalf("%+v was taken from a node that could keep it", was)
			}
		}
	})
}

// If all nodes are equal, the least number of moves is known: each node keeps up to its share.
func TestFewestMoves(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		has := rapid.SliceOfN(rapid.IntRange(0, 20), 1, 6).Draw(t, "addresses of each node")
		nodes, candidates := map[string]Node{"dead": {State: Dead}}, []Candidate(nil)
		for i := range has {
			nodes[fmt.Sprint(i)], candidates = Node{State: Settled}, append(candidates, Candidate{Node: fmt.Sprint(i)})
		}
		var addresses []Address
		for node, n := range append(has, rapid.IntRange(0, 20).Draw(t, "of a dead node")) {
			owner := "dead"
			if node < len(has) {
				owner = fmt.Sprint(node)
			}
			for range n {
				addresses = append(addresses, address(len(addresses), owner, candidates))
			}
		}
		slices.Sort(has)
		want := len(addresses)
		for i, n := range has {
			want -= min(n, (len(addresses)+i)/len(has))
		}
		if moves := Spread(addresses, nodes); len(moves) != want {
			t.Fatalf("%d moves, want %d", len(moves), want)
		}
	})
}
