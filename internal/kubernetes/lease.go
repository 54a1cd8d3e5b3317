package kubernetes

import (
	"context"
	"log/slog"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/internal/x/timing"
)

// The names of Leases. With them nodes agree on the one that follows Kubernetes, and on the one that warns while the
// log takes no changes.
const (
	followerLease = "varve-follower"
	warnerLease   = "varve-warner"
)

// elector takes part in the election for one Lease.
type elector struct {
	*Client
	name string
	// gone reports whether the holder is known to be gone, so that nobody has to wait for its lease to end.
	gone func(holder string) bool
	// pause is added to the time between two looks at the lease.
	pause time.Duration
}

// Times of the lease, the same as in Kubernetes' own components. The nodes' clocks may differ, since a node
// measures from the moment when it saw the lease change.
const (
	leaseFor   = 15 * time.Second
	renewEvery = 5 * time.Second
	// giveUpAfter is when the holder stops if it cannot renew the lease. It is shorter than leaseFor, after
	// which others take the lease.
	giveUpAfter = 10 * time.Second
)

// whileLeading runs lead while this node holds the lease, until ctx ends. lead must end soon after its
// context. If it ends by itself, the node gives up the lease. For a moment, two nodes may run lead. Then the
// epochs of their events decide which ones count.
func (c *elector) whileLeading(ctx context.Context, node string, logger *slog.Logger, lead func(context.Context)) {
	var seen coordinationv1.LeaseSpec
	var changed time.Time
	for {
		lease, err := c.lease(ctx)
		switch {
		case err != nil:
			logger.Debug("cannot read the lease", "error", err)
		case !sameTerm(&lease.Spec, &seen):
			seen, changed = lease.Spec, time.Now()
			fallthrough
		default:
			free := lease.Spec.HolderIdentity == nil || *lease.Spec.HolderIdentity == "" || *lease.Spec.HolderIdentity == node || c.gone(*lease.Spec.HolderIdentity)
			if (free || time.Since(changed) > leaseFor) && c.renew(ctx, lease, node) == nil {
				c.lead(ctx, lease, node, lead)
			}
		}
		if !timing.Sleep(ctx, renewEvery+c.pause) {
			return
		}
	}
}

func sameTerm(a, b *coordinationv1.LeaseSpec) bool {
	return a.RenewTime != nil && b.RenewTime != nil && a.RenewTime.Equal(b.RenewTime)
}

// lead runs the function lead, and renews the lease meanwhile.
func (c *elector) lead(ctx context.Context, lease *coordinationv1.Lease, node string, lead func(context.Context)) {
	leading, stop := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() { defer close(done); lead(leading) }()
	defer func() {
		stop()
		<-done
		free, cancel := context.WithTimeout(context.WithoutCancel(ctx), renewEvery)
		defer cancel()
		_ = c.renew(free, lease, "") // if this fails, the lease expires by itself
	}()
	renewed := time.Now()
	for time.Since(renewed) < giveUpAfter {
		select {
		case <-ctx.Done():
			return
		case <-done:
			return
		case <-time.After(renewEvery):
		}
		attempt, cancel := context.WithTimeout(ctx, renewEvery)
		err := c.renew(attempt, lease, node)
		cancel()
		if errors.IsConflict(err) || errors.IsNotFound(err) {
			return // another node has the lease
		}
		if err == nil {
			renewed = time.Now()
		}
	}
}

func (c *elector) lease(ctx context.Context) (*coordinationv1.Lease, error) {
	ctx, cancel := context.WithTimeout(ctx, renewEvery)
	defer cancel()
	lease := &coordinationv1.Lease{}
	err := c.coordination.Get().Namespace(c.namespace).Resource("leases").Name(c.name).Do(ctx).Into(lease)
	if !errors.IsNotFound(err) {
		return lease, err
	}
	lease = &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: c.name, Namespace: c.namespace}}
	return lease, c.coordination.Post().Namespace(c.namespace).Resource("leases").Body(lease).Do(ctx).Into(lease)
}

// renew takes or renews the lease for a node; with "" it gives up the lease. It fails if somebody changed the
// lease since it was read.
func (c *elector) renew(ctx context.Context, lease *coordinationv1.Lease, node string) error {
	next := lease.DeepCopy()
	now, seconds := metav1.NowMicro(), int32(leaseFor/time.Second)
	if holder := next.Spec.HolderIdentity; holder == nil || *holder != node {
		next.Spec.AcquireTime = &now
	}
	next.Spec.HolderIdentity, next.Spec.RenewTime, next.Spec.LeaseDurationSeconds = &node, &now, &seconds
	held := &coordinationv1.Lease{}
	err := c.coordination.Put().Namespace(c.namespace).Resource("leases").Name(c.name).Body(next).Do(ctx).Into(held)
	if err == nil {
		*lease = *held
	}
	return err
}
