package kubernetes

import (
	"context"
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/edge"
	"github.com/varve-net/varve/log/eventpb"
)

// Heartbeat returns a text that changes every few seconds while some node follows Kubernetes. It is for varve's agent.
func (c *Client) Heartbeat(ctx context.Context) (string, error) {
	lease := &coordinationv1.Lease{}
	get := c.coordination.Get().Namespace(c.namespace).Resource("leases").Name(followerLease)
	err := get.Param("resourceVersion", "0").Do(ctx).Into(lease) // from the API server's cache
	if apierrors.IsNotFound(err) {
		return "", nil
	}
	return lease.ResourceVersion, err
}

// WatchBackends watches the EndpointSlices until stop is called, and appends nothing. lacking returns those that differ
// from a View, once they are listed. It is for varve's agent.
func (f *Follower) WatchBackends(ctx context.Context, view func() fsm.View, changed func()) (lacking func(fsm.View) ([]*eventpb.BackendsChanged, bool), stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	s := newSource(ctx, f.slices(newReporter(f.Client, f.Logger)), view, changed)
	var running sync.WaitGroup
	running.Go(func() { s.watch(ctx, f.Logger) })
	return s.lackingLists, func() {
		cancel()
		running.Wait()
	}
}

// lackingLists returns the whole slices that the follower would change for the Services of a View, sorted by name. A
// deleted slice is an empty one. Nobody calls take, so each name stays dirty.
func (s *source) lackingLists(view fsm.View) (lists []*eventpb.BackendsChanged, listed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.dirty)) {
		w := s.wants[name]
		change := s.change(view, name, w)
		if change == nil || w != nil && w.headless {
			continue
		}
		if x := serviceOf(view, w); x != nil {
			lists = append(lists, withOldPortNames(view, x, w.event.GetBackendsChanged()))
		} else if ref := change.GetBackendsDeleted().GetRef(); ref != nil {
			old, _ := view.BackendList(fsm.BackendsRef{Namespace: ref.Namespace, Name: ref.Name})
			lists = append(lists, &eventpb.BackendsChanged{Ref: ref, Service: old.Service, Ports: new(eventpb.BackendPorts)})
		}
	}
	return lists, s.listed
}

// serviceOf returns the Service of a slice, or nil if one of them is missing.
func serviceOf(view fsm.View, slice *desired) *fsm.Service {
	if slice == nil {
		return nil
	}
	list := slice.event.GetBackendsChanged()
	x, known := view.Service(fsm.ServiceRef{Namespace: list.Ref.Namespace, Name: list.Service})
	if !known || !edge.FromKubernetes(x.Set) {
		return nil
	}
	return x
}

// withOldPortNames undoes the renaming of a port. The Service waits for the log, and would have no backends meanwhile.
func withOldPortNames(view fsm.View, x *fsm.Service, list *eventpb.BackendsChanged) *eventpb.BackendsChanged {
	list = proto.CloneOf(list)
	ports := list.GetPorts().GetPorts()
	for _, p := range ports {
		if slices.ContainsFunc(x.Set.Ports, func(offered *eventpb.ServicePort) bool { return offered.Name == p.Name }) {
			continue
		}
		old, found := portName(view, x, p)
		if found && !slices.ContainsFunc(ports, func(other *eventpb.BackendPort) bool { return other.Name == old }) {
			p.Name = old
		}
	}
	return list
}

// portName returns the name under which the backends of a Service have a port.
func portName(view fsm.View, x *fsm.Service, p *eventpb.BackendPort) (string, bool) {
	for l := range view.BackendsOf(x.Ref) {
		for _, old := range l.Ports {
			if uint32(old.Port) == p.Port && uint32(old.Protocol) == p.Protocol {
				return old.Name, true
			}
		}
	}
	return "", false
}
