package docs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// clusterStage has the machines of a cluster.
type clusterStage struct{ *testcluster.Kit }

func newClusterStage(t *testing.T) *clusterStage {
	t.Helper()
	c := &clusterStage{testcluster.NewKit(t)}
	c.Patience = startLimit
	c.Settings = testcluster.BusyMachine
	return c
}

// startLimit is how long an agent may take to start, on a busy machine.
const startLimit = 10 * time.Minute

// start adds a machine, and starts its agent.
func (c *clusterStage) start(name string, args ...string) *testcluster.Machine {
	c.Helper()
	m := c.AddMachine(name)
	c.Start(m, args...)
	return m
}

func TestFromOneToFive(t *testing.T) {
	t.Parallel()
	c := newClusterStage(t)
	first := c.start("n1")
	s := &stage{Test: patient(t), dir: first.Dir, binary: c.Binary, node: first.NS}
	hold(t, "operations/cluster.md", s.play(read(t, "operations/cluster.md"), map[string]func(*stage){
		"one": func(*stage) {},
		"five": func(*stage) {
			for n := 2; n <= 5; n++ {
				c.start(fmt.Sprint("n", n), c.Invitation(first, fmt.Sprint("--voter=", n <= 3))...)
			}
			s.Eventually("three vote, and all have the log", func(context.Context) error {
				r, err := first.ClusterStatus(t.Context())
				if err != nil {
					return err
				}
				lags := slices.ContainsFunc(r.Nodes, func(n *varvev1.ClusterNode) bool { return n.Lag > 0 || n.HeardUnixNs == 0 })
				if r.Voters != 3 || len(r.Problems) > 0 || lags {
					return errors.New(r.String())
				}
				return nil
			})
		},
	}))
}
