package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"
)

// With the shortest timers, a worker gets the vote of a dead voter after one minute. By default that takes ten, which
// is longer than this test waits.
func TestShortTimers(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	w.Settings = "node-report-interval: 250ms\nnode-silent-after: 1s\nleader-timeout: 1500ms\n"
	w.Start(w.machine("n1"))
	for i := range 3 {
		w.join(fmt.Sprint("n", i+2))
	}
	roles := map[string]string{} // a node, by its role
	w.Eventually("three voters and a worker", func(context.Context) error {
		clear(roles)
		for _, n := range w.voters(3).Nodes {
			roles[n.Role] = n.Name
		}
		if roles["voter"] == "" || roles["worker"] == "" {
			return fmt.Errorf("roles %v", roles)
		}
		return nil
	})
	w.node(roles["voter"]).Agent.Kill()
	w.Eventually("the worker has the vote", func(ctx context.Context) error {
		s, err := w.node(roles["leader"]).ClusterStatus(ctx)
		if err != nil {
			return err
		}
		for _, n := range s.Nodes {
			if dead := n.Name == roles["voter"]; n.Silent != dead || (n.Role == "worker") != dead {
				return fmt.Errorf("%s is %s, silent: %t", n.Name, n.Role, n.Silent)
			}
		}
		return nil
	})
}

func TestTimersAreChecked(t *testing.T) {
	t.Parallel()
	m := newTestCluster(t).machine("n1")
	for flag, want := range map[string]string{
		"--node-report-interval=10ms": "node-report-interval: 10ms; give 100ms to 2s",
		"--node-silent-after=5s":      "node-silent-after: 5s; give 1s to 10s, and at least three times node-report-interval, which is 2s",
		"--leader-timeout=1m":         "leader-timeout: 1m0s; give 100ms to 2s",
		"--node-silent-after=1m":      "node-silent-after: 1m0s; give 1s to 10s",
	} {
		out, err := m.Varve(t.Context(), "agent", "--config=/dev/null", "--state-dir", m.State(), "--bpf-root", m.Dir+"/bpf", flag)
		if err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v, want %q in:\n%s", flag, err, want, out)
		}
	}
}
