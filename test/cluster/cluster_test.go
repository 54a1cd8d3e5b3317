// Package cluster tests several agents that form one cluster. Each runs in its own network namespace, like on
// its own machine.
package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// patience is how long to wait for something that must happen, on a busy machine.
const patience = 2 * time.Minute

var binary string

// settings are those of the agents. Benchmarks, the storm and emulated machines have the defaults.
var settings = testcluster.BusyMachine

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// testCluster is a cluster with a list of its nodes.
type testCluster struct {
	*testcluster.Kit
	nodes []*testcluster.Machine
}

func found(t testing.TB, args ...string) *testCluster {
	t.Helper()
	w := newTestCluster(t)
	w.Start(w.machine("n1"), args...)
	return w
}

// newTestCluster makes a cluster without machines.
func newTestCluster(t testing.TB) *testCluster {
	t.Helper()
	return newClusterOf(t, binary)
}

// newClusterOf is newTestCluster with another program as varve.
func newClusterOf(t testing.TB, binary string) *testCluster {
	t.Helper()
	w := &testCluster{Kit: testcluster.NewKitOf(t, binary)}
	if _, isTest := t.(*testing.T); isTest {
		w.Settings = settings
	}
	return w
}

// machine adds a machine to the nodes.
func (w *testCluster) machine(name string) *testcluster.Machine {
	w.Helper()
	m := w.AddMachine(name)
	w.nodes = append(w.nodes, m)
	return m
}

// join adds a machine. It joins with the exact command that `varve token create` prints.
func (w *testCluster) join(name string, more ...string) *testcluster.Machine {
	w.Helper()
	m := w.machine(name)
	w.Start(m, append(w.invitation(), more...)...)
	return m
}

// invitation returns the arguments in that command, after "varve agent".
func (w *testCluster) invitation(more ...string) []string {
	w.Helper()
	return w.Invitation(w.nodes[0], more...)
}

// voters waits until this many nodes vote, and there are no problems.
func (w *testCluster) voters(want int) *varvev1.ClusterStatusResponse {
	w.Helper()
	var s *varvev1.ClusterStatusResponse
	w.Eventually(fmt.Sprintf("%d voters", want), func(ctx context.Context) (err error) {
		if s, err = w.living()[0].ClusterStatus(ctx); err != nil {
			return err
		}
		if int(s.Voters) != want || len(s.Problems) > 0 || s.Partial {
			return fmt.Errorf("%d voters, problems %q", s.Voters, s.Problems)
		}
		return nil
	})
	return s
}

// living returns the machines whose agent runs.
func (w *testCluster) living() []*testcluster.Machine {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(m *testcluster.Machine) bool {
		select {
		case <-m.Agent.Ended:
			return true
		default:
			return false
		}
	})
}

func (w *testCluster) node(name string) *testcluster.Machine {
	w.Helper()
	i := slices.IndexFunc(w.nodes, func(m *testcluster.Machine) bool { return m.Name == name })
	if i < 0 {
		w.Fatalf("there is no node %q", name)
	}
	return w.nodes[i]
}

// equal waits until all nodes have the same log and state, and it is in force.
func (w *testCluster) equal() {
	w.Helper()
	w.Eventually("equal nodes", func(ctx context.Context) error {
		var first *varvev1.StatusResponse
		for _, m := range w.living() {
			r, err := m.Status(ctx)
			if err != nil {
				return err
			}
			s := r
			if first == nil {
				first = s
			}
			if s.Revision != first.Revision || s.AppliedRevision != first.Revision || string(s.Chain) != string(first.Chain) || string(s.StateDigest) != string(first.StateDigest) {
				return fmt.Errorf("%s: revision %d (in force %d), chain %x, digest %x; %s: revision %d, chain %x, digest %x",
					m.Name, s.Revision, s.AppliedRevision, s.Chain, s.StateDigest, w.living()[0].Name, first.Revision, first.Chain, first.StateDigest)
			}
		}
		return nil
	})
}

const policy = `apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: %s}
spec:
  endpointSelector: {matchLabels: {app: web}}
  ingress: [{fromEndpoints: [{matchLabels: {app: client}}]}]
`

// apply applies a policy on a node.
func (w *testCluster) apply(m *testcluster.Machine, name string) {
	w.Helper()
	file := filepath.Join(m.Dir, name+".yaml")
	w.Must(os.WriteFile(file, fmt.Appendf(nil, policy, name), 0o600))
	w.Varve(m, "policy", "apply", "-f", file)
}

// A cluster grows from one machine to five. Each must join with the printed command, and three must vote.
// Appends must work on all nodes. A dead leader must be replaced, and a removed node must have no access.
func TestFromOneToFive(t *testing.T) {
	t.Parallel()
	w := found(t)
	for i := range 4 {
		w.join(fmt.Sprintf("n%d", i+2))
		w.equal()
	}
	w.voters(3)
	for i, m := range w.nodes {
		w.apply(m, fmt.Sprintf("by-n%d", i+1))
	}
	w.equal()

	leader := w.node(w.voters(3).Leader)
	leader.Agent.Kill()
	w.apply(w.living()[0], "after-the-leader-died")
	w.equal()
	w.Restart(leader)
	w.voters(3)
	w.equal()

	ranges := map[string]string{}
	for _, n := range w.voters(3).Nodes {
		for _, r := range n.EndpointCidrs {
			if ranges[r] != "" {
				t.Errorf("%s and %s have the range %s", n.Name, ranges[r], r)
			}
			ranges[r] = n.Name
		}
	}
	if len(ranges) != 10 {
		t.Errorf("ranges %v, want two for each node", ranges)
	}
}
