package kubernetes

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// conditionStuck is the type of a Node's condition. Like others that report a problem, it is False while all is well.
	conditionStuck = "VarveLogUnavailable"
	// stuckAfter is how long the log must take no changes before Kubernetes is told. An election takes less.
	stuckAfter = 3 * time.Second
	// pausePerNode spreads the requests of a large cluster, whose nodes all notice at the same time.
	pausePerNode = 20 * time.Millisecond
)

// ReportStuck shows in Kubernetes while the log takes no changes: as a condition of this node, and as a Warning on each
// policy that waits. stuck returns the reason, or nil. Every node calls it, since the voters may be the ones that are gone.
func (f *Follower) ReportStuck(ctx context.Context, stuck func() error) {
	var warning sync.WaitGroup
	defer warning.Wait()
	stopWarning := func() {}
	defer func() { stopWarning() }()
	told, fine := corev1.ConditionUnknown, time.Now()
	for range timing.Every(ctx, time.Second) {
		status, reason, message := corev1.ConditionFalse, "VarveTakesChanges", "varve's log takes changes"
		switch err := stuck(); {
		case err == nil:
			fine = time.Now()
		case time.Since(fine) < stuckAfter:
			continue
		default:
			status, reason, message = corev1.ConditionTrue, "VarveTakesNoChanges", "new policies and Services are not in force: "+err.Error()
		}
		if status == told {
			continue
		}
		pause := f.pause()
		timing.Sleep(ctx, rand.N(pause))
		err := f.Client.setCondition(ctx, f.Node, corev1.NodeCondition{Type: conditionStuck, Status: status, Reason: reason, Message: message})
		if err != nil {
			f.Logger.Debug("cannot set the node's condition", "error", err)
			timing.Sleep(ctx, renewEvery)
			continue
		}
		told = status
		if status == corev1.ConditionFalse {
			stopWarning()
			continue
		}
		while, stop := context.WithCancel(ctx)
		stopWarning = stop
		warning.Go(func() {
			e := elector{Client: f.Client, name: warnerLease, gone: f.hasLeft, pause: pause}
			e.whileLeading(while, f.Node, f.Logger, func(ctx context.Context) { f.warnOfWaiting(ctx, message) })
		})
	}
}

// pause returns a time that grows with the cluster.
func (f *Follower) pause() time.Duration {
	return pausePerNode * time.Duration(1+recorded.Present.Len(f.Log.View()))
}

// warnOfWaiting gives each policy whose newest version is not in the log a Warning, until ctx ends.
func (f *Follower) warnOfWaiting(ctx context.Context, message string) {
	var running sync.WaitGroup
	defer running.Wait()
	reports := newReporter(f.Client, f.Logger)
	running.Go(func() { reports.run(ctx) })
	var sources []*source
	for _, p := range policyKinds {
		s := newSource(ctx, f.policies(p, reports), f.Log.View, func() {})
		sources = append(sources, s)
		running.Go(func() { s.watch(ctx, f.Logger) })
	}
	for range timing.Every(ctx, time.Second) {
		for _, s := range sources {
			for changes := s.take(batch); len(changes) > 0; changes = s.take(batch) {
				for _, c := range changes {
					if c.want != nil {
						c.want.object.event(reasonWaiting, message)
					}
				}
			}
		}
	}
}

// setCondition sets a condition of a Node.
func (c *Client) setCondition(ctx context.Context, node string, condition corev1.NodeCondition) error {
	condition.LastTransitionTime, condition.LastHeartbeatTime = metav1.Now(), metav1.Now()
	body, err := json.Marshal(map[string]any{"status": map[string]any{"conditions": []corev1.NodeCondition{condition}}})
	if err != nil {
		return err
	}
	return c.core.Patch(types.StrategicMergePatchType).Resource("nodes").Name(node).SubResource("status").Body(body).Do(ctx).Error()
}
