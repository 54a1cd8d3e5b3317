package owners

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

const (
	// inForceWait is how long an answer to the leader waits for the revision that it names.
	inForceWait = 250 * time.Millisecond
	// handOverLimit bounds a hand-over. Kubernetes kills the agent 15 s after it has asked it to end.
	handOverLimit = 8 * time.Second
	// restartQuestionLimit bounds the question whether the agent starts again.
	restartQuestionLimit = 2 * time.Second
	// longestElection is how long a node waits for a leader, counted from the last leader's last question.
	longestElection = 3 * time.Second
)

// Announcing answers the leader's question about this node.
func (o *Owners) Announcing(ctx context.Context, req *varvev1.AnnouncingRequest) *varvev1.AnnouncingResponse {
	o.asked.Store(int64(time.Since(o.began)))
	ctx, cancel := context.WithTimeout(ctx, inForceWait)
	defer cancel()
	inForce := o.cfg.Enforced(ctx, log.Revision(req.Revision))
	leaving := o.leaving.Load()
	if leaving && req.Released {
		o.released.Store(true)
	}
	o.lagging.Store(req.Lagging)
	return &varvev1.AnnouncingResponse{
		InForce: uint64(inForce), Unable: o.cfg.Unable(), Leaving: leaving, UptimeNs: int64(time.Since(o.began)),
		HandingOver: o.HandsOver(), NoSession: o.cfg.NoSession(), Kernels: o.cfg.Kernels(ctx, req.Stopped),
	}
}

// Lags reports whether the leader has found this node behind the log.
func (o *Owners) Lags() bool { return o.lagging.Load() }

// HandsOver reports whether [Owners.Relieve] was called.
func (o *Owners) HandsOver() bool { return o.handingOver.Load() }

// Reaches reports whether the machine at a node's address for other nodes answers this one.
func (o *Owners) Reaches(ctx context.Context, address string) bool {
	return o.probe(ctx, address, probeRounds-1) // the leader has begun one round earlier
}

// Finish implements [component.Finisher]. It hands the addresses over, unless the agent only restarts. Routes stay.
func (o *Owners) Finish(ctx context.Context) {
	if _, own, _ := o.Count(); own == 0 {
		return
	}
	asking, cancel := context.WithTimeout(ctx, restartQuestionLimit)
	defer cancel()
	switch restarts, err := o.cfg.Restarts(asking); {
	case err != nil:
		o.cfg.Logger.Warn("it is not known whether the agent starts again, so it hands its addresses over", "error", err)
	case restarts:
		o.cfg.Logger.Info("the agent starts again, so this node keeps its addresses")
		return
	}
	if moved, err := o.leave(ctx); err != nil {
		o.cfg.Logger.Warn("the agent ends with addresses; they answer for as long as the machine runs", "error", err)
	} else {
		o.cfg.Logger.Info("other nodes have taken over this node's addresses", "addresses", moved)
	}
}

// Relieve moves this node's addresses, and withdraws the routes to services that other nodes can serve. It returns how
// many of both those are. The node gets neither until its agent starts again.
func (o *Owners) Relieve(ctx context.Context) (moved, withdrawn int, err error) {
	before := bgp.PlanOf(o.cfg.Log.View(), o.cfg.Node).ServicePrefixes()
	o.handingOver.Store(true)
	ctx, cancel := withHandOverLimit(ctx)
	defer cancel()
	moved, err = o.leave(ctx)
	if before == 0 && !o.cfg.Lingers() {
		return moved, 0, err
	}
	why := o.await(ctx, func() bool {
		found := o.cfg.Log.View().Condition(o.cfg.Node)
		return found.Leaving && o.cfg.Enforced(ctx, found.Revision) >= found.Revision && !o.cfg.Lingers()
	})
	left := bgp.PlanOf(o.cfg.Log.View(), o.cfg.Node).ServicePrefixes()
	if why != nil || left > 0 {
		why = cmp.Or(why, errors.New("no other node with a session can serve them"))
		err = errors.Join(err, fmt.Errorf("node %s still announces %d prefixes by BGP: %w", o.cfg.Node, left, why))
	}
	return moved, max(0, before-left), err
}

func withHandOverLimit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, handOverLimit, fmt.Errorf("the leader has not finished within %s", handOverLimit))
}

// leave asks the leader to move this node's addresses, and waits until their new owners announce them.
func (o *Owners) leave(ctx context.Context) (moved int, err error) {
	o.leaving.Store(true)
	_, before, _ := o.Count()
	if before == 0 {
		return 0, nil
	}
	ctx, cancel := withHandOverLimit(ctx)
	defer cancel()
	why := o.await(ctx, o.released.Load)
	_, left, _ := o.Count()
	switch {
	case why == nil && left == 0:
		return before, nil
	case left == 0:
		return before, fmt.Errorf("the addresses have moved, but their new owners have not confirmed it: %w", why)
	case why == nil:
		why = errors.New("no other node can announce them")
	}
	return max(0, before-left), fmt.Errorf("node %s still owns %d addresses: %w", o.cfg.Node, left, why)
}

// await waits for something that the leader does.
func (o *Owners) await(ctx context.Context, done func() bool) error {
	for range timing.Every(ctx, probeRound/5) {
		if done() {
			return nil
		}
		if time.Since(o.began)-time.Duration(o.asked.Load()) > longestElection && !o.cfg.KnowsLeader() {
			return errors.New("there is no leader, and without a quorum nothing moves")
		}
	}
	return context.Cause(ctx)
}
