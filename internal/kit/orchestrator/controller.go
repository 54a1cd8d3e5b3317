package orchestrator

import "context"

// Controller is an object that starts pods. The log has only the pods.
type Controller struct {
	Kind, Namespace, Name string
	Labels                map[string]string // of its pods
	// Schedule is set for a CronJob, and SucceededNS is the end of its last good run, or 0.
	Schedule    string
	SucceededNS int64
	Suspended   bool
	// ScaledToZero says that a Deployment or a StatefulSet wants no pod now.
	ScaledToZero bool
}

// ControllerLister is an [Orchestrator] or a [Recorder] that knows the controllers.
type ControllerLister interface {
	Controllers(ctx context.Context) ([]Controller, error)
}

// ListControllers is how features get a [ControllerLister].
type ListControllers func(ctx context.Context) ([]Controller, error)
