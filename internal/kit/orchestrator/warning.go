package orchestrator

import (
	"context"

	"github.com/varve-net/varve/fsm"
)

// PodWarner shows the owner of a pod why its packets are dropped.
type PodWarner interface {
	// WarnPod creates or updates a warning, with at most two requests. It returns the count that the warning has then.
	WarnPod(ctx context.Context, w PodWarning) (count int32, err error)
}

// PodWarning says that connections of a pod are dropped.
type PodWarning struct {
	Pod fsm.EndpointRef
	UID string // as in fsm.Workload
	// ID is equal for the repeats of a warning.
	ID string
	// Advice follows Message. If both are too long, Message is cut.
	Message, Advice string
	// Count is 1 if the caller knows of no earlier warning with this ID. If there is one, that keeps its count.
	Count int32
}
