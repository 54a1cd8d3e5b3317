package kubernetes

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"
	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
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

// WatchBackends watches Services and EndpointSlices until stop is called, and appends nothing. lacking returns the slices
// that differ from a View, once they are listed. It is for varve's agent.
func (f *Follower) WatchBackends(
	ctx context.Context, view func() fsm.View, changed func(),
) (lacking func(fsm.View) ([]*eventpb.BackendsChanged, bool), stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	w := f.newBackendWatch(ctx, view, changed)
	var running sync.WaitGroup
	running.Go(func() { w.services.watch(ctx, f.Logger) })
	running.Go(func() { w.slices.watch(ctx, f.Logger) })
	return w.lacking, func() {
		cancel()
		running.Wait()
	}
}

// backendWatch has sources of which nobody calls take, so each name stays dirty.
type backendWatch struct{ services, slices *source }

func (f *Follower) newBackendWatch(ctx context.Context, view func() fsm.View, changed func()) backendWatch {
	reports := newReporter(f.Client, f.Logger) // it does not run
	return backendWatch{newSource(ctx, f.services(reports), view, changed), newSource(ctx, f.slices(reports), view, changed)}
}

// lacking returns the whole slices that the follower would change for the Services of a View, sorted by name. A deleted
// slice is an empty one.
func (b backendWatch) lacking(view fsm.View) (lists []*eventpb.BackendsChanged, listed bool) {
	s := b.slices
	if !s.ready() || !b.services.ready() {
		return nil, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.dirty)) {
		w := s.wants[name]
		change := s.change(view, name, w)
		if change == nil || (w != nil && w.headless) {
			continue
		}
		if x := b.serviceOf(view, w); x != nil {
			lists = append(lists, withOldPortNames(view, x, w.event.GetBackendsChanged()))
		} else if ref := change.GetBackendsDeleted().GetRef(); ref != nil {
			old, _ := view.BackendList(fsm.BackendsRef{Namespace: ref.Namespace, Name: ref.Name})
			lists = append(lists, &eventpb.BackendsChanged{Ref: ref, Service: old.Service, Ports: new(eventpb.BackendPorts)})
		}
	}
	return lists, true
}

// serviceOf returns the log's Service if it may get a slice, else nil. If both ends of a Service have changed, its old
// addresses must not lead to the new backends: an old NodePort would expose them.
func (b backendWatch) serviceOf(view fsm.View, slice *desired) *fsm.Service {
	if slice == nil {
		return nil
	}
	list := slice.event.GetBackendsChanged()
	ref := fsm.ServiceRef{Namespace: list.Ref.Namespace, Name: list.Service}
	x, known := view.Service(ref)
	newest := b.services.wanted(ref.String())
	isWanted := newest != nil && newest.event != nil
	if !known || !vip.FromKubernetes(x.Set) || !isWanted {
		return nil
	}
	now := newest.event.GetServiceSet()
	if !sameTargets(x.Set, now) && !proto.Equal(frontOf(x.Set), frontOf(now)) {
		return nil
	}
	return x
}

// sameTargets reports whether the old ports of a Service would still lead to the same ports of the same pods.
func sameTargets(old, now *eventpb.ServiceSet) bool {
	for _, was := range old.Ports {
		moved := func(is *eventpb.ServicePort) bool {
			return is.Name == was.Name && (is.TargetName != was.TargetName || cmp.Or(is.TargetPort, is.Port) != cmp.Or(was.TargetPort, was.Port))
		}
		if slices.ContainsFunc(now.Ports, moved) {
			return false
		}
	}
	return len(old.Selector) > 0 && maps.Equal(old.Selector, now.Selector)
}

// frontOf returns the fields that say who reaches a Service.
func frontOf(set *eventpb.ServiceSet) *eventpb.ServiceSet {
	front := &eventpb.ServiceSet{Type: set.Type, ClusterIps: set.ClusterIps, ExternalIps: set.ExternalIps, SourceRanges: set.SourceRanges}
	for _, p := range set.Ports {
		front.Ports = append(front.Ports, &eventpb.ServicePort{Protocol: p.Protocol, Port: p.Port, NodePort: p.NodePort})
	}
	return front
}

// withOldPortNames gives a renamed port both names. The Service waits for the log, and would have no backends meanwhile.
func withOldPortNames(view fsm.View, x *fsm.Service, list *eventpb.BackendsChanged) *eventpb.BackendsChanged {
	list = proto.CloneOf(list)
	for _, p := range list.GetPorts().GetPorts() {
		if slices.ContainsFunc(x.Set.Ports, func(offered *eventpb.ServicePort) bool { return offered.Name == p.Name }) {
			continue
		}
		old, found := portName(view, x, p)
		if found && !slices.ContainsFunc(list.Ports.Ports, func(other *eventpb.BackendPort) bool { return other.Name == old }) {
			list.Ports.Ports = append(list.Ports.Ports, &eventpb.BackendPort{Name: old, Protocol: p.Protocol, Port: p.Port})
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
