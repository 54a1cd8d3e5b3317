package docs

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// clusterStage has the machines of a cluster.
type clusterStage struct {
	*testcluster.Cluster
	t      *testing.T
	binary string
}

func newClusterStage(t *testing.T) *clusterStage {
	t.Helper()
	dir := t.TempDir()
	binary, err := testbin.Build(dir)
	if err != nil {
		t.Fatal(err)
	}
	c, err := testcluster.New(binary, dir, "doc")
	if err != nil {
		t.Fatal(err)
	}
	c.Settings = testcluster.BusyMachine
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return &clusterStage{c, t, binary}
}

// machine adds a machine.
func (c *clusterStage) machine(name string) *testcluster.Machine {
	c.t.Helper()
	m, err := c.Add(name)
	if err != nil {
		c.t.Fatal(err)
	}
	return m
}

// run starts the agent of a machine, and waits until policy is in force.
func (c *clusterStage) run(m *testcluster.Machine, args ...string) {
	c.t.Helper()
	err := m.Start(args...)
	if err == nil {
		_, err = m.Ready(c.t.Context())
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// start adds a machine, and starts its agent.
func (c *clusterStage) start(name string, args ...string) *testcluster.Machine {
	c.t.Helper()
	m := c.machine(name)
	c.run(m, args...)
	return m
}

func TestFromOneToFive(t *testing.T) {
	t.Parallel()
	c := newClusterStage(t)
	first := c.start("n1")
	s := &stage{t: t, dir: first.Dir, binary: c.binary, node: first.NS}
	hold(t, "operations/cluster.md", s.play(read(t, "operations/cluster.md"), map[string]func(*stage){
		"one": func(*stage) {},
		"five": func(*stage) {
			line, err := first.Varve(t.Context(), "token", "create")
			if err != nil {
				t.Fatal(err)
			}
			for n := 2; n <= 5; n++ {
				c.start(fmt.Sprint("n", n), strings.Fields(line)[2:]...)
			}
			s.eventually("three vote, and all have the log", func() error {
				r, err := first.Client.Cluster.Status(t.Context(), connect.NewRequest(&varvev1.ClusterStatusRequest{}))
				if err != nil {
					return err
				}
				lags := slices.ContainsFunc(r.Msg.Nodes, func(n *varvev1.ClusterNode) bool { return n.Lag > 0 || n.HeardUnixNs == 0 })
				if r.Msg.Voters != 3 || len(r.Msg.Problems) > 0 || lags {
					return errors.New(r.Msg.String())
				}
				return nil
			})
		},
	}))
}
