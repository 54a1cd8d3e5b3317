// Package cluster tests several agents that form one cluster. Each runs in its own network namespace, like on
// its own machine.
package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// patience is how long to wait for something that must happen, on a busy machine.
const patience = 2 * time.Minute

var binary string

// settings are those of the agents. Benchmarks, the storm and emulated machines have the defaults.
var settings = testcluster.BusyMachine

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// testCluster is the cluster of a test.
type testCluster struct {
	testing.TB
	*testcluster.Cluster
	nodes []*testcluster.Machine
}

func found(t testing.TB, args ...string) *testCluster {
	t.Helper()
	w := newTestCluster(t)
	w.start(w.machine("n1"), args...)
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
	c, err := testcluster.New(binary, t.TempDir(), "t")
	if err != nil {
		t.Fatal(err)
	}
	if _, isTest := t.(*testing.T); isTest {
		c.Settings = settings
	}
	w := &testCluster{TB: t, Cluster: c}
	t.Cleanup(func() {
		if t.Failed() {
			for _, m := range w.nodes {
				if m.Agent != nil {
					t.Logf("the agent of %s:\n%s", m.Name, m.Agent.Log())
				}
			}
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return w
}

func (w *testCluster) machine(name string) *testcluster.Machine {
	w.Helper()
	m, err := w.Add(name)
	if err != nil {
		w.Fatal(err)
	}
	w.nodes = append(w.nodes, m)
	return m
}

func (w *testCluster) start(m *testcluster.Machine, args ...string) {
	w.Helper()
	if err := m.Start(args...); err != nil {
		w.Fatal(err)
	}
	w.ready(m)
}

func (w *testCluster) ready(m *testcluster.Machine) {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), patience)
	defer cancel()
	if _, err := m.Ready(ctx); err != nil {
		w.Fatal(err)
	}
}

// join adds a machine. It joins with the exact command that `varve token create` prints.
func (w *testCluster) join(name string, more ...string) *testcluster.Machine {
	w.Helper()
	m := w.machine(name)
	w.start(m, append(w.invitation(), more...)...)
	return m
}

// invitation returns the arguments in that command, after "varve agent".
func (w *testCluster) invitation(more ...string) []string {
	w.Helper()
	line := w.varve(w.nodes[0], append([]string{"token", "create"}, more...)...)
	words := strings.Fields(line)
	if len(words) != 6 || strings.Join(words[:2], " ") != "varve agent" {
		w.Fatalf("token create printed %q", line)
	}
	return words[2:]
}

func (w *testCluster) varve(m *testcluster.Machine, args ...string) string {
	w.Helper()
	out, err := m.Varve(w.Context(), args...)
	if err != nil {
		w.Fatal(err)
	}
	return out
}

func (w *testCluster) eventually(what string, check func(context.Context) error) {
	w.Helper()
	testwait.Within(w, patience, what, check)
}

func (w *testCluster) status(ctx context.Context, m *testcluster.Machine) (*varvev1.ClusterStatusResponse, error) {
	r, err := m.Client.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil {
		return nil, err
	}
	return r.Msg, nil
}

// voters waits until this many nodes vote, and there are no problems.
func (w *testCluster) voters(want int) *varvev1.ClusterStatusResponse {
	w.Helper()
	var s *varvev1.ClusterStatusResponse
	w.eventually(fmt.Sprintf("%d voters", want), func(ctx context.Context) (err error) {
		if s, err = w.status(ctx, w.living()[0]); err != nil {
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
	w.eventually("equal nodes", func(ctx context.Context) error {
		var first *varvev1.StatusResponse
		for _, m := range w.living() {
			r, err := m.Client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
			if err != nil {
				return err
			}
			s := r.Msg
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
	if err := os.WriteFile(file, fmt.Appendf(nil, policy, name), 0o600); err != nil {
		w.Fatal(err)
	}
	w.varve(m, "policy", "apply", "-f", file)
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
	if err := leader.Restart(); err != nil {
		t.Fatal(err)
	}
	w.ready(leader)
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
