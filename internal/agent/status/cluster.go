package status

import (
	"context"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/server"
)

// leaderTimeout is how long SilentNodes waits for the leader.
const leaderTimeout = 5 * time.Second

// SilentNodes returns the nodes that do not report to the leader. health has the results of this node's checks.
func SilentNodes(ctx context.Context, c *server.Membership, health map[string]error) (names []string) {
	if states, err := c.Coordinator.States(c.Report(health)); err == nil { // only the leader has the states
		for i := range states {
			if states[i].Silent() {
				names = append(names, states[i].Name)
			}
		}
		return names
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	status, err := c.Peers.Cluster(c.Peers.Leader()).Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil || status.Msg.Partial {
		return nil
	}
	for _, x := range status.Msg.Nodes {
		if x.Silent {
			names = append(names, x.Name)
		}
	}
	return names
}

// Problems returns the failed checks for the leader, sorted.
func Problems(health map[string]error) (problems []string) {
	for check, err := range health {
		if err != nil {
			problems = append(problems, check+": "+err.Error())
		}
	}
	slices.Sort(problems)
	return problems
}
