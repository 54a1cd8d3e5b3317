package member

import (
	"fmt"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// During an upgrade, an append costs the same among few and many older nodes.
func TestAnEventIsComparedOnceWithEachVocabulary(t *testing.T) {
	cost := func(nodes int) float64 {
		state := fsm.New("default")
		w := testevent.Writer{T: t, Cluster: "default", State: state}
		for i := range nodes {
			name := fmt.Sprint("n", i)
			w.Node(name, testevent.Node(name, func(j *eventpb.NodeJoined) { j.ServerId, j.Version = fmt.Sprintf("%032x", i), "old" }))
		}
		var rs Vocabularies
		if older := rs.findOlderIn(state.View()); len(*older) != nodes {
			t.Fatalf("%d of %d nodes are older", len(*older), nodes)
		}
		e := testevent.Endpoint("n0", "web", 1)
		return testing.AllocsPerRun(10, func() {
			if err := rs.Admit(e); err != nil {
				t.Fatal(err)
			}
		})
	}
	if few, many := cost(2), cost(200); many > few {
		t.Errorf("%v allocations among 2 nodes, and %v among 200", few, many)
	}
}
