package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func TestRemoveSparesTheQuorum(t *testing.T) {
	t.Parallel()
	w := foundWithoutGC(t)
	for _, name := range []string{"n2", "n3"} {
		w.join(name)
	}
	s := w.voters(3)
	leader := w.node(s.Leader)
	others := slices.DeleteFunc(s.Nodes, func(n *varvev1.ClusterNode) bool { return n.Name == s.Leader })
	dead, running := w.node(others[0].Name), w.node(others[1].Name)
	w.Ready(running)
	dead.Agent.Kill()
	w.Eventually(dead.Name+" is silent", func(ctx context.Context) error {
		now, err := leader.ClusterStatus(ctx)
		if err == nil && !slices.ContainsFunc(now.Nodes, (*varvev1.ClusterNode).GetSilent) {
			return errors.New("no node is silent")
		}
		return err
	})
	out, err := leader.Varve(t.Context(), "node", "remove", running.Name)
	if err == nil || !strings.Contains(out, "do not report: "+dead.Name) {
		t.Errorf("the removal of %s: %v: %s", running.Name, err, out)
	}
	w.apply(leader, "after-the-refusal")
	w.Varve(leader, "node", "remove", dead.Name)
}
