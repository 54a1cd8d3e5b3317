package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/internal/kit/orchestrator"
)

// reasonDrop is the reason of Cilium's events for drops, so that filters and alerts keep working.
const reasonDrop = "PacketDrop"

// PodWarner returns what writes the events of dropped connections.
func (c *Client) PodWarner() orchestrator.PodWarner { return dropEvents{c} }

type dropEvents struct{ client *Client }

// WarnPod implements [orchestrator.PodWarner]. `kubectl describe` finds an event by the UID that a workload has in the
// log, also that of a static pod.
func (d dropEvents) WarnPod(ctx context.Context, w orchestrator.PodWarning) (int32, error) {
	pod := corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: w.Pod.Namespace, Name: w.Pod.Name, UID: types.UID(w.UID)}
	message := cut(w.Message, max(maxEventBytes-len(w.Advice)-1, maxEventBytes/2)) + " " + w.Advice
	e := newWarning(pod, reasonDrop, message, w.ID)
	e.Count = w.Count
	var err error
	if w.Count > 1 {
		err = d.update(ctx, e)
		if errors.IsNotFound(err) { // it has expired
			err = d.create(ctx, e)
		}
	} else {
		err = d.create(ctx, e)
		if errors.IsAlreadyExists(err) { // of an earlier leader
			err = d.update(ctx, e)
		}
	}
	switch {
	case errors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		return 0, nil // the pod goes with its namespace
	case errors.IsForbidden(err):
		return 0, fmt.Errorf("%w; the Helm value hubble.dropEvents.enabled gives the right to create and patch events", err)
	}
	return e.Count, err
}

// create makes one request, also if the API server asks to try again.
func (d dropEvents) create(ctx context.Context, e *corev1.Event) error {
	return d.client.core.Post().Namespace(e.Namespace).Resource("events").Body(e).MaxRetries(0).Do(ctx).Error()
}

// update writes the time and the message of an event, and a count above 1. It sets e.Count to the stored one.
func (d dropEvents) update(ctx context.Context, e *corev1.Event) error {
	patch := map[string]any{"lastTimestamp": e.LastTimestamp, "message": e.Message}
	if e.Count > 1 {
		patch["count"] = e.Count
	}
	body, err := json.Marshal(patch)
	if err != nil {
		return err
	}
	var stored corev1.Event
	err = d.client.core.Patch(types.MergePatchType).Namespace(e.Namespace).
		Resource("events").Name(e.Name).Body(body).MaxRetries(0).Do(ctx).Into(&stored)
	if err == nil {
		e.Count = stored.Count
	}
	return err
}
