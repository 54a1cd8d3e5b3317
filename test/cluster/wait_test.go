package cluster

import (
	"encoding/json"
	"fmt"
	"testing"
)

// When `policy apply --wait` returns, the policy must be in force on all nodes that can be reached, and the
// answer must name the others.
func TestApplyWaitsForNodes(t *testing.T) {
	t.Parallel()
	w := found(t)
	n2, n3 := w.join("n2"), w.join("n3")
	w.voters(3) // a node does not answer while it changes its role
	w.equal()
	apply := func(name string) (nodes int, behind []string) {
		file := w.File(name+".yaml", fmt.Sprintf(policy, name))
		var got struct {
			Nodes  int
			Behind []struct{ Node, Reason string }
		}
		w.Must(json.Unmarshal([]byte(w.Varve(n2, "policy", "apply", "--wait", "-o", "json", file)), &got))
		for _, b := range got.Behind {
			if b.Reason == "" {
				t.Errorf("%s is behind for no reason", b.Node)
			}
			behind = append(behind, b.Node)
		}
		return got.Nodes, behind
	}
	if nodes, behind := apply("everywhere"); nodes != 3 || len(behind) > 0 {
		t.Errorf("in force on %d nodes, and perhaps not on %v, want 3 and none", nodes, behind)
	}
	for _, m := range w.nodes {
		w.Varve(m, "policy", "get", "everywhere")
	}
	n3.Agent.Kill()
	if nodes, behind := apply("but-one"); nodes != 2 || len(behind) != 1 || behind[0] != "n3" {
		t.Errorf("in force on %d nodes, and perhaps not on %v, want 2 and [n3]", nodes, behind)
	}
}
