package status

import (
	"context"
	"slices"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/x/phrase"
)

// askWithQuorum returns the node's status, and adds a failed check if a voter is down. The agent has no such check, because it
// needs the leader's answer, and says nothing about this node's health.
func askWithQuorum(ctx context.Context, c *api.Client, req *varvev1.StatusRequest) (*varvev1.StatusResponse, error) {
	resp, err := c.Agent.Status(ctx, connect.NewRequest(req))
	if err != nil {
		return nil, err
	}
	s := resp.Msg
	if !isMember(s) {
		return s, nil
	}
	if fault := quorumFault(ctx, c); fault != "" {
		s.Checks = append(s.Checks, &varvev1.Check{Name: "quorum", Message: fault})
	}
	return s, nil
}

// isMember reports whether a status is that of a running node of a cluster, and not of an archive or of a node that waits to start.
func isMember(s *varvev1.StatusResponse) bool {
	return slices.ContainsFunc(s.Checks, func(c *varvev1.Check) bool { return c.Name == member.CheckAppends })
}

// quorumFault says which voters are down, or why that is unknown. It returns "" if all are up.
func quorumFault(ctx context.Context, c *api.Client) string {
	resp, err := c.Cluster.Status(ctx, connect.NewRequest(new(varvev1.ClusterStatusRequest)))
	if err != nil {
		return "the state of the voters is unknown: " + apierr.Message(err)
	}
	if resp.Msg.Partial && resp.Msg.Voters > 1 {
		return "no leader answers this node"
	}
	var silent []string
	for _, n := range resp.Msg.Nodes {
		if n.Role == member.RoleVoter && n.Silent {
			silent = append(silent, n.Name)
		}
	}
	if len(silent) == 0 {
		return ""
	}
	const named = 4
	return "these voters do not answer: " + phrase.List(silent, named)
}
