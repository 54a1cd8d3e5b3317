package status

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// waitInterval is how often `varve status --wait` asks the agent.
const waitInterval = 100 * time.Millisecond

// isReady ignores assertions. A violation is no fault of a node, and must not stop a rollout of agents.
func isReady(s *varvev1.StatusResponse, verify bool) bool {
	return healthy(s, verify, socket.AssertionsCheck)
}

// awaitReady asks until the node is healthy and has caught up, or until the time is up. It returns the last answer.
func awaitReady(
	ctx context.Context, c *api.Client, out *output.Printer, req *varvev1.StatusRequest, wait time.Duration,
) (*varvev1.StatusResponse, error) {
	end := time.Now().Add(wait)
	asking, cancel := context.WithDeadline(ctx, end.Add(calls.LastAnswerTimeout)) // for an agent that does not answer at all
	defer cancel()
	node := readiness{client: c, request: req}
	for warned := false; ; {
		isLast := time.Now().After(end)
		s, err := node.ask(asking)
		if isLast || (err == nil && isReady(s, req.Verify)) {
			return s, err
		}
		if old, ok := errors.AsType[*api.OldAgentError](err); ok && !warned {
			out.Warn("waiting for a newer agent: " + old.Error())
			warned = true
		}
		if !timing.Sleep(ctx, waitInterval) {
			return nil, ctx.Err()
		}
	}
}

// readiness asks one node for its status, again and again.
type readiness struct {
	client  *api.Client
	request *varvev1.StatusRequest
	// acknowledged is the node's revision when it had caught up with the leader, or 0 until then.
	acknowledged uint64
}

// ask returns the status. If the node is healthy but behind, it adds a failed check.
func (r *readiness) ask(ctx context.Context) (*varvev1.StatusResponse, error) {
	resp, err := r.client.Agent.Status(ctx, connect.NewRequest(r.request))
	if err != nil {
		return nil, err
	}
	s := resp.Msg
	if !isReady(s, r.request.Verify) || !isMember(s) {
		return s, nil
	}
	if err := r.checkCaughtUp(ctx, s); err != nil {
		s.Checks = append(s.Checks, &varvev1.Check{Name: "catch-up", Message: apierr.Message(err)})
	}
	return s, nil
}

// checkCaughtUp returns nil if a status has all that the leader had acknowledged when the node first reached it.
func (r *readiness) checkCaughtUp(ctx context.Context, s *varvev1.StatusResponse) error {
	if r.acknowledged == 0 {
		probe := connect.NewRequest(new(varvev1.StatusRequest))
		probe.Header().Set(api.LinearizableHeader, socket.Probe)
		resp, err := r.client.Agent.Status(ctx, probe)
		if err != nil {
			return err
		}
		r.acknowledged = max(resp.Msg.Revision, resp.Msg.AppliedRevision)
	}
	has := s.AppliedRevision
	if s.Node == recorded.Node { // it enforces nothing
		has = s.Revision
	}
	if has < r.acknowledged {
		return fmt.Errorf("this node is at revision %d, and the leader has acknowledged %d", has, r.acknowledged)
	}
	return nil
}
