//go:build linux

package ipam

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	reclaimEvery = 5 * time.Second
	// reclaimAfter is how long the runtime has to send its DEL.
	reclaimAfter = 30 * time.Second
)

// Endpoints has the methods of [endpoint.Manager] that a [Reclaimer] needs.
type Endpoints interface {
	Local() []*fsm.Endpoint
	DeleteLost(ctx context.Context, due func(*fsm.Endpoint) bool) error
	Detach(ctx context.Context, actor string, a endpoint.Attachment) (bool, error)
}

// Reclaimer is the part that takes back the addresses of containers for which no CNI DEL comes.
type Reclaimer struct {
	Node      string
	Ranges    []netip.Prefix // the first of each family
	View      func() fsm.View
	Endpoints Endpoints
	// Workload asks the orchestrator, and returns nil if the workload does not exist. nil: there is no orchestrator.
	Workload func(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error)
	Logger   *slog.Logger

	since map[uint32]time.Time // when each endpoint, by id, began to look lost
}

// Run implements [component.Component].
func (r *Reclaimer) Run(ctx context.Context) error {
	for range timing.Every(ctx, reclaimEvery) {
		if err := r.round(ctx, time.Now()); err != nil && ctx.Err() == nil {
			r.Logger.Warn("cannot take back the addresses of containers that have ended; it is tried again", "error", err)
		}
	}
	return nil
}

func (r *Reclaimer) round(ctx context.Context, now time.Time) error {
	before := r.since
	r.since = map[uint32]time.Time{}
	due := func(e *fsm.Endpoint) bool {
		since, ok := before[e.ID]
		if !ok {
			since = now
		}
		r.since[e.ID] = since
		return now.Sub(since) >= reclaimAfter
	}
	return errors.Join(r.Endpoints.DeleteLost(ctx, due), r.detachOrphans(ctx, due))
}

// detachOrphans deletes the endpoints of deleted pods whose network namespace the runtime has left behind. Such a pod
// may still run, so this waits until the node has no free address.
func (r *Reclaimer) detachOrphans(ctx context.Context, due func(*fsm.Endpoint) bool) error {
	view, local, full := r.View(), r.Endpoints.Local(), false
	for _, first := range r.Ranges {
		full = full || (first.IsValid() && !hasFreeAddress(workload.Ranges(view, r.Node, first), local))
	}
	if !full || r.Workload == nil {
		return nil
	}
	for _, e := range local {
		logged, ok := view.Workload(e.Ref)
		fromRuntime := e.WorkloadUID != "" && e.ContainerID != "" && !e.Adopted
		podExists := ok && logged.UID == e.WorkloadUID
		if !fromRuntime || podExists || !due(e) {
			continue
		}
		w, err := r.Workload(ctx, e.Ref, e.WorkloadUID) // the log may lag
		if w == nil && err == nil {
			r.Logger.Warn("no address is free; deleting the endpoint of a pod that no longer exists", "endpoint", e.Ref)
			_, err = r.Endpoints.Detach(ctx, "agent:"+r.Node,
				endpoint.Attachment{Network: e.CNINetwork, ContainerID: e.ContainerID, Interface: e.ContainerInterface})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
