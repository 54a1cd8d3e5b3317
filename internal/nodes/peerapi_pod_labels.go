package nodes

// This file keeps a worker from choosing the identity of a container in a cluster that follows Kubernetes (ADR 27).
//
// The state gives an endpoint the labels of its workload only while the log has that workload. At other times it
// takes those in the node's event. So the leader puts the right labels into each such event before it appends it.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// peerAskTimeout limits a request to the API server. It is shorter than a worker waits for the leader.
const peerAskTimeout = 5 * time.Second

// errUnknownPod is returned if the log lacks a pod and the API server does not answer. The worker must try again.
var errUnknownPod = errors.New("the log does not have the pod yet, and Kubernetes does not answer the leader")

// podLabelGuard appends the events of one worker.
type podLabelGuard struct {
	Node string // the worker
	Log  interface {
		View() fsm.View
		Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
	}
	// Kubernetes returns a pod, or nil if none has this name and uid. It is nil if this node cannot ask.
	Kubernetes interface {
		Workload(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error)
	}
	// Permit returns a [log.ErrForbidden] for an event that no worker may append, with or without Kubernetes.
	Permit func(event []byte) error
	// ProveLead returns nil when this node leads, and its View has all committed events.
	ProveLead func(context.Context) error
	// Append appends the events that have passed.
	Append func(ctx context.Context, each bool, events [][]byte) ([]log.Result, error)
}

// Commit checks events and appends them: as one group, or with each as independent events. An independent event that
// is refused gets a result, not an error, because a worker sends its facts again after an error. It takes no revision.
func (g podLabelGuard) Commit(ctx context.Context, each bool, events [][]byte) ([]log.Result, error) {
	var passed [][]byte
	refusals := make([]error, len(events))
	for i, event := range events {
		checked, err := g.check(ctx, event)
		if errors.Is(err, log.ErrForbidden) { // a refusal is final, so it must not rest on an old View
			if err := g.ProveLead(ctx); err != nil {
				return nil, err
			}
			checked, err = g.check(ctx, event)
		}
		switch {
		case err == nil:
			passed = append(passed, checked)
		case each && errors.Is(err, log.ErrForbidden):
			refusals[i] = err
		default:
			return nil, err
		}
	}
	var results []log.Result
	if len(passed) > 0 {
		var err error
		results, err = g.Append(ctx, each, passed)
		if err != nil {
			return nil, err
		}
	}
	for i, err := range refusals {
		if err != nil {
			results = slices.Insert(results, i, log.Result{
				Outcome: log.OutcomeRejected, Head: g.Log.View().Revision(), Reason: err.Error(), Rejection: log.RejectionForbidden,
			})
		}
	}
	return results, nil
}

// check returns the event as it may be appended. The error is a [log.ErrForbidden] if it may not.
func (g podLabelGuard) check(ctx context.Context, event []byte) ([]byte, error) {
	if err := g.Permit(event); err != nil || (g.Kubernetes == nil && g.Log.View().Epoch() == 0) {
		return event, err
	}
	e, err := log.Unmarshal(event)
	if err != nil {
		return nil, err
	}
	switch p := e.Payload.(type) {
	case *eventpb.Event_EndpointCreated:
		err = g.created(ctx, p.EndpointCreated)
	case *eventpb.Event_EndpointUpdated:
		err = g.updated(p.EndpointUpdated)
	default:
		return event, nil
	}
	if err != nil {
		return nil, err
	}
	return log.Marshal(e)
}

// created gives a new endpoint the labels of its pod, which must run on the worker.
func (g podLabelGuard) created(ctx context.Context, c *eventpb.EndpointCreated) error {
	if c.WorkloadUid == "" {
		return g.refuse("it is no pod; run the container as a pod, or on a node that may vote")
	}
	pod, err := g.pod(ctx, refOf(c.Ref), c.WorkloadUid)
	switch {
	case err != nil:
		return err
	case pod == nil:
		return g.refuse(fmt.Sprintf("no pod with this name has the uid %.80q", c.WorkloadUid))
	case pod.Node != g.Node:
		return g.refuse("its pod runs on node " + pod.Node)
	}
	c.Labels, c.ServiceAccount, c.NamedPorts = pod.Labels, pod.ServiceAccount, pod.NamedPorts
	return nil
}

// updated lets an endpoint keep its labels.
func (g podLabelGuard) updated(u *eventpb.EndpointUpdated) error {
	live, ok := g.Log.View().Endpoint(refOf(u.Ref))
	switch {
	case !ok || live.Node != g.Node || live.Incarnation != u.Incarnation: // it might exist when the event is applied
		return g.refuse(fmt.Sprintf("the node has no incarnation %d of it", u.Incarnation))
	case live.WorkloadUID != "": // an honest node may not have seen the newest labels yet
		u.Labels, u.ServiceAccount, u.NamedPorts = live.Labels, live.ServiceAccount, live.Event().NamedPorts
	case !maps.Equal(u.Labels, live.Labels) || cmp.Or(u.ServiceAccount, "default") != live.ServiceAccount:
		return g.refuse("it is no pod, so its labels and service account cannot change")
	}
	return nil
}

// pod returns a pod with its node, or nil if there is none. The state does not keep the node, so pod reads the event.
// If the history has lost that, Kubernetes knows the same.
func (g podLabelGuard) pod(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error) {
	if w, ok := g.Log.View().Workload(ref); ok && w.UID == uid {
		pod := w.Event()
		err := g.Log.Read(ctx, w.Revision, w.Revision, func(r log.Record) error {
			e, err := log.Unmarshal(r.Event)
			pod.Node = e.GetWorkloadSet().GetNode()
			return err
		})
		if err == nil && pod.Node != "" {
			return pod, nil
		}
	}
	if g.Kubernetes == nil {
		return nil, g.refuse("the leader finds no such pod in the log, and runs without Kubernetes")
	}
	ctx, cancel := context.WithTimeout(ctx, peerAskTimeout)
	defer cancel()
	pod, err := g.Kubernetes.Workload(ctx, ref, uid)
	if err != nil {
		return nil, fmt.Errorf("endpoint %s: %w: %w", ref, errUnknownPod, err)
	}
	return pod, nil
}

func (g podLabelGuard) refuse(why string) error {
	return fmt.Errorf("%w: node %s never votes, so only Kubernetes gives labels to its containers: %s", log.ErrForbidden, g.Node, why)
}

func refOf(pb *eventpb.EndpointRef) fsm.EndpointRef {
	return fsm.EndpointRef{Namespace: pb.GetNamespace(), Name: pb.GetName()}
}
