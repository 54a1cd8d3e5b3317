package fsm

import (
	"errors"
	"fmt"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func canonService(b []byte, x *Service) []byte {
	b = appendUint(b, uint64(x.Created))
	b = appendUint(b, uint64(x.Revision))
	// The message was decoded before, so encoding cannot fail.
	set, err := log.MarshalMessage(x.Set)
	if err != nil {
		return b
	}
	return appendAllocation(append(b, set...), x.Allocation)
}

func canonBackendList(b []byte, l *BackendList) []byte {
	b = appendString(b, l.Ref.Namespace)
	b = appendString(b, l.Ref.Name)
	b = appendString(b, l.Service)
	b = appendPorts(b, l.Ports)
	return appendUint(b, uint64(l.Revision))
}

func canonBackend(b []byte, x *Backend) []byte {
	b = appendString(b, x.List.Namespace)
	b = appendString(b, x.List.Name)
	b = appendAddr(b, x.Addr)
	b = appendBool(b, x.Ready)
	b = appendBool(b, x.Serving)
	b = appendBool(b, x.Terminating)
	for _, text := range []string{x.Node, x.Zone, x.Name, x.Hostname, x.FailedBy} {
		b = appendString(b, text)
	}
	for _, hints := range [][]string{x.ForZones, x.ForNodes} {
		b = appendUint(b, uint64(len(hints)))
		for _, h := range hints {
			b = appendString(b, h)
		}
	}
	b = appendBool(b, x.Ports != nil)
	b = appendPorts(b, x.Ports)
	b = appendUint(b, uint64(x.Created))
	b = appendUint(b, uint64(x.Revision))
	for _, node := range x.AlsoOn { // only if there are any, so that older logs keep their digest
		b = appendString(append(b, 7), node)
	}
	if x.Dead {
		b = append(b, 8)
	}
	return b
}

func servicePB(x *Service) *eventpb.SnapshotService {
	return &eventpb.SnapshotService{Set: x.Set, CreatedRevision: uint64(x.Created), Revision: uint64(x.Revision), Allocation: x.Allocation.PB()}
}

func backendListPB(l *BackendList) *eventpb.SnapshotBackends {
	return &eventpb.SnapshotBackends{
		Ref:     &eventpb.BackendsRef{Namespace: l.Ref.Namespace, Name: l.Ref.Name},
		Service: l.Service, Ports: backendPortsPB(l.Ports), Revision: uint64(l.Revision),
	}
}

func backendPB(b *Backend) *eventpb.SnapshotBackend {
	return &eventpb.SnapshotBackend{
		Ref:     &eventpb.BackendsRef{Namespace: b.List.Namespace, Name: b.List.Name},
		Backend: b.PB(), Ports: backendPortsPB(b.Ports), FailedBy: b.FailedBy, AlsoOn: b.AlsoOn, Dead: b.Dead,
		CreatedRevision: uint64(b.Created), Revision: uint64(b.Revision),
	}
}

// PB returns the backend as an event describes it.
func (b *Backend) PB() *eventpb.Backend {
	return &eventpb.Backend{
		Address: b.Addr.AsSlice(), Ready: b.Ready, Serving: b.Serving, Terminating: b.Terminating, Node: b.Node, Zone: b.Zone,
		ForZones: b.ForZones, ForNodes: b.ForNodes, Name: b.Name, Hostname: b.Hostname,
	}
}

// backendPortsPB returns nil for nil.
func backendPortsPB(ports []BackendPort) *eventpb.BackendPorts {
	if ports == nil {
		return nil
	}
	out := new(eventpb.BackendPorts)
	for _, p := range ports {
		out.Ports = append(out.Ports, &eventpb.BackendPort{Name: p.Name, Protocol: uint32(p.Protocol), Port: uint32(p.Port)})
	}
	return out
}

func (l *loader) service(pb *eventpb.SnapshotService) error {
	x, err := serviceRow(pb.GetSet(), maxManyLabels)
	if err != nil {
		return err
	}
	if err := l.next(sectionServices, x.Ref.key()); err != nil {
		return err
	}
	x.Created, x.Revision = log.Revision(pb.CreatedRevision), log.Revision(pb.Revision)
	if x.Allocation, err = allocationOf(pb.Allocation); err != nil {
		return err
	}
	l.s.putService(x)
	return l.revisions(pb.CreatedRevision, pb.Revision)
}

func (l *loader) backendList(pb *eventpb.SnapshotBackends) error {
	list := BackendList{Ref: BackendsRef{pb.GetRef().GetNamespace(), pb.GetRef().GetName()}, Service: pb.Service, Revision: log.Revision(pb.Revision)}
	service := list.ServiceRef()
	if err := checkRef(EndpointRef(service)); err != nil {
		return err
	}
	if list.Ref.Selected() {
		if x, ok := lookup(l.s.services, service.key()); !ok || list.Ref != selectedList(service) || !x.selects() {
			return fmt.Errorf("service %s has no selector", service)
		}
	} else if list.Cluster() == "" {
		if err := checkRef(EndpointRef(list.Ref)); err != nil {
			return err
		}
	}
	var err error
	if list.Ports, err = backendPorts(pb.Ports); err != nil {
		return err
	}
	if err := l.next(sectionBackendLists, list.Ref.key()); err != nil {
		return err
	}
	l.s.putList(list)
	return l.revisions(pb.Revision)
}

func (l *loader) backend(pb *eventpb.SnapshotBackend) error {
	ref := BackendsRef{pb.GetRef().GetNamespace(), pb.GetRef().GetName()}
	b, err := backendIn(ref, pb.Backend)
	if err != nil {
		return err
	}
	b.List, b.FailedBy, b.AlsoOn, b.Dead = ref, pb.FailedBy, pb.AlsoOn, pb.Dead
	b.Created, b.Revision = log.Revision(pb.CreatedRevision), log.Revision(pb.Revision)
	if pb.Ports != nil {
		if b.Ports, err = backendPorts(pb.Ports); err != nil {
			return err
		}
	}
	list, ok := lookup(l.s.lists, b.List.key())
	if !ok || b.Revision > list.Revision {
		return errors.New("its list does not exist, or has an older revision")
	}
	if err := checkText(b.FailedBy, maxNodeText, false); err != nil {
		return fmt.Errorf("failed_by: %w", err)
	}
	if err := l.next(sectionBackends, backendKey(b.List.key(), b.Addr)); err != nil {
		return err
	}
	counted := *list
	counted.count(&b, 1)
	l.s.putList(counted)
	l.s.putBackend(b)
	return l.revisions(pb.CreatedRevision, pb.Revision)
}
