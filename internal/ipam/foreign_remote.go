package ipam

import (
	"context"
	"maps"
	"net/netip"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
)

const (
	// askPodsEvery is the shortest time between two questions about pods without an address.
	askPodsEvery = 2 * time.Second
	// askPodsTimeout limits one question, since new containers wait for it.
	askPodsTimeout = 30 * time.Second
	// logLag is how long a pod keeps its addresses while the log does not have it.
	logLag = time.Minute
)

// remotePods has the pods that another network has connected. Calico and Cilium choose their own blocks, so a pod of
// any node may have an address of this node's range. The log tells which pods have no endpoint, and the orchestrator
// tells their addresses. The zero value has not asked yet.
type remotePods struct {
	byUID   map[string]remotePod
	askedAt time.Time
	// ended says that no pod of another network was left. The orchestrator is not asked again.
	ended bool
}

type remotePod struct {
	orchestrator.Pod
	foundAt time.Time
}

// update forgets the pods that have gone, and asks for those whose addresses are not known. The pod starting is about
// to get its endpoint.
func (r *remotePods) update(
	ctx context.Context, source orchestrator.PodLocator, view fsm.View, starting fsm.EndpointRef, now time.Time,
) error {
	if r.ended {
		return nil
	}
	r.forget(view, now)
	if now.Sub(r.askedAt) < askPodsEvery {
		return nil
	}
	var unknown []fsm.EndpointRef
	connected := 0
	for w := range view.Workloads() {
		_, known := r.byUID[w.UID]
		if hasEndpoint(view, w.Ref, w.UID) {
			connected++
		} else if !known && w.Ref != starting {
			unknown = append(unknown, w.Ref)
		}
	}
	// The log of a new cluster may not have all pods yet.
	all := r.askedAt.IsZero() && connected <= len(unknown)
	ctx, cancel := context.WithTimeout(ctx, askPodsTimeout)
	defer cancel()
	found, err := source.LocatePods(ctx, unknown, all)
	if err != nil {
		return err
	}
	if r.byUID == nil {
		r.byUID = map[string]remotePod{}
	}
	for _, p := range found {
		r.byUID[p.UID] = remotePod{Pod: p, foundAt: now}
	}
	r.askedAt = now
	r.forget(view, now)
	r.ended = len(r.byUID) == 0
	return nil
}

func (r *remotePods) forget(view fsm.View, now time.Time) {
	maps.DeleteFunc(r.byUID, func(uid string, p remotePod) bool {
		w, ok := view.Workload(p.Ref)
		gone := (!ok || w.UID != uid) && now.Sub(p.foundAt) >= logLag
		return gone || hasEndpoint(view, p.Ref, uid)
	})
}

func hasEndpoint(view fsm.View, ref fsm.EndpointRef, uid string) bool {
	e, ok := view.Endpoint(ref)
	return ok && (e.WorkloadUID == uid || e.WorkloadUID == "")
}

// holders returns the addresses of the pods on other nodes. For this node the kernel knows better: after a reboot, the
// status of each pod still has its old address.
func (r *remotePods) holders(node string) map[netip.Addr]string {
	holders := map[netip.Addr]string{}
	for _, p := range r.byUID {
		if p.Node == node {
			continue
		}
		for _, a := range p.Addresses {
			holders[a] = "pod " + p.Ref.String()
		}
	}
	return holders
}
