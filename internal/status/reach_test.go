//go:build linux

package status

import (
	"fmt"
	"testing"
	"time"
)

// With more nodes than can be probed in time, each is probed once before any is probed again.
func TestNodesAreProbedInTurn(t *testing.T) {
	const nodes = 5000
	r := &Prober{nodes: map[string]*probedNode{}}
	for i := range nodes {
		r.nodes[fmt.Sprint("node-", i)] = new(probedNode)
	}
	now := time.Now()
	for round := range 3 {
		probed := map[string]bool{}
		for range nodes / probesAtOnce {
			taken := r.takeDue(now)
			if len(taken) != probesAtOnce {
				t.Fatalf("%d nodes are probed in one second, want %d", len(taken), probesAtOnce)
			}
			for name := range taken {
				probed[name] = true
			}
			now = now.Add(time.Second)
		}
		if len(probed) != nodes {
			t.Errorf("round %d has probed %d of %d nodes", round, len(probed), nodes)
		}
	}
}

func TestANodeIsNotProbedBeforeItIsDue(t *testing.T) {
	r := &Prober{nodes: map[string]*probedNode{"n2": {}}}
	now := time.Now()
	first, early, due := r.takeDue(now), r.takeDue(now.Add(probeEvery-time.Second)), r.takeDue(now.Add(probeEvery))
	if len(first) != 1 || len(early) != 0 || len(due) != 1 {
		t.Errorf("%d, %d and %d nodes are probed, want 1, 0 and 1", len(first), len(early), len(due))
	}
}

func TestMostSecondsDoNotLookAtAllNodes(t *testing.T) {
	allocations := func(nodes int) float64 {
		r := &Prober{nodes: map[string]*probedNode{}}
		for i := range nodes {
			r.nodes[fmt.Sprint("node-", i)] = new(probedNode)
		}
		return testing.AllocsPerRun(3, func() { r.takeDue(time.Now()) }) // it does not count the first call
	}
	if few, many := allocations(500), allocations(50_000); many > few {
		t.Errorf("choosing the nodes to probe takes %.0f allocations among 500, and %.0f among 50,000", few, many)
	}
}
