package member

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/testkit/genhistory"
)

// The oracle reads all nodes each time.
func TestRollFindsTheSilentNodes(t *testing.T) {
	t.Parallel()
	const patience = 5 * time.Second
	found := 0
	for seed := range uint64(4) {
		h, err := genhistory.EveryKind(seed, 600)
		if err != nil {
			t.Fatal(err)
		}
		var r roll
		random, now, since := rand.New(rand.NewPCG(seed, 1)), time.Unix(0, 0), map[[2]string]time.Time{}
		for _, view := range h.Views {
			now = now.Add(time.Second)
			r.follow(view, "leader", now)
			var want []string
			before := since
			since = map[[2]string]time.Time{}
			for _, n := range slices.DeleteFunc(slices.Collect(recorded.Members(view)), func(n *fsm.Node) bool { return n.Left }) {
				key := [2]string{n.Name, n.ServerID}
				at, known := before[key]
				if reports := n.ServerID != "" && random.IntN(5) == 0; reports {
					r.hear(n.ServerID, now)
					at = now
				} else if !known {
					at = now
				}
				since[key] = at
				if now.Sub(at) > patience {
					want = append(want, n.Name)
				}
			}
			if got := r.silentSince(now.Add(-patience)); !slices.Equal(got, want) {
				t.Fatalf("seed %d, revision %d: %v are silent, want %v", seed, view.Revision(), got, want)
			}
			found += len(want)
		}
	}
	if found == 0 {
		t.Error("no node was silent")
	}
}

func TestSettledVotersAreChosenAmongAll(t *testing.T) {
	t.Parallel()
	random, settled := rand.New(rand.NewPCG(1, 1)), 0
	for range 20_000 {
		wanted, zones := 3+2*random.IntN(2), map[string]int{}
		members := wanted - 1 + random.IntN(3)
		all := make([]candidate, members+random.IntN(4))
		for i := range all {
			c := candidate{id: fmt.Sprint(i), zone: []string{"", "x", "y", "z"}[random.IntN(4)], heard: random.IntN(8) > 0}
			c.votes, c.leaves = i < members && random.IntN(8) > 0, random.IntN(16) == 0
			c.gone = c.leaves || random.IntN(16) == 0
			all[i] = c
			if c.zone != "" {
				zones[c.zone]++
			}
		}
		if !isSettled(wanted, all[:members], zones) {
			continue
		}
		settled++
		if got, want := chooseVoters(wanted, all[:members]), chooseVoters(wanted, all); !maps.Equal(got, want) {
			t.Fatalf("%d of %+v: %v, want %v", wanted, all, got, want)
		}
	}
	if settled < 100 {
		t.Errorf("only %d cases were settled", settled)
	}
}
