package nodes

import (
	"context"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/x/timing"
)

// reportTime is how long a new leader may need to hear from all voters that run. They report every two seconds.
const reportTime = 6 * time.Second

// awaitQuorumWithout returns an error unless the leader shows within reportTime that the cluster works without a node.
func (s *ClusterService) awaitQuorumWithout(ctx context.Context, name string) error {
	wait, cancel := context.WithTimeout(ctx, reportTime)
	defer cancel()
	for {
		status, err := s.Status(ctx, connect.NewRequest(new(varvev1.ClusterStatusRequest)))
		if err != nil {
			return err
		}
		if err := checkQuorumWithout(status.Msg, name); err == nil || !timing.Sleep(wait, reportTime/60) {
			return err
		}
	}
}

// checkQuorumWithout refuses to remove a running voter that the quorum needs. A removed node loses its connections at
// once, so the others could not even elect a replacement.
func checkQuorumWithout(status *varvev1.ClusterStatusResponse, name string) error {
	if status.Partial {
		return apierr.FailedPrecondition("no leader says whether the cluster works without node %q; `varve cluster status` says why", name)
	}
	var needed bool
	var running int
	var silent []string
	for _, n := range status.Nodes {
		runs := n.HeardUnixNs != 0 && !n.Silent
		switch {
		case n.Role != member.RoleLeader && n.Role != member.RoleVoter:
		case n.Name == name:
			needed = runs
		case runs:
			running++
		default:
			silent = append(silent, n.Name)
		}
	}
	if needed && running <= len(silent) {
		return apierr.FailedPrecondition("without node %q the cluster would lose its quorum, because these voters do not report: %s; "+
			"start or remove them first", name, strings.Join(silent, ", "))
	}
	return nil
}
