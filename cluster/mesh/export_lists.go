package mesh

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// If a service names its target ports, each selected backend has its own port numbers. In an event, all backends of
// a list have the same ones. So other clusters get such a list in parts, one for each set of ports, as Kubernetes
// splits EndpointSlices. The list itself is always a part, also if it is empty.

// part is the backends of a list that have the same ports.
type part struct {
	ref      fsm.BackendsRef
	ports    []fsm.BackendPort
	backends []*eventpb.Backend
}

// partOf returns the name of the part that has a backend.
func partOf(b *fsm.Backend) fsm.BackendsRef {
	if b.Ports == nil {
		return b.List
	}
	const longest = 40 // leaves room for the hash in a valid name
	name := []byte(b.List.Name)
	for _, p := range b.Ports {
		name = fmt.Appendf(name, " %s/%d/%d", p.Name, p.Protocol, p.Port)
	}
	sum := sha256.Sum256(name)
	prefix := b.List.Name[:min(len(b.List.Name), longest)]
	return fsm.BackendsRef{Namespace: b.List.Namespace, Name: fmt.Sprintf("%s%x", prefix, sum[:10])}
}

// parts returns the parts of a list; none if the other cluster may not use it.
func (x *export) parts(v fsm.View, ref fsm.BackendsRef) []*part {
	l, ok := x.exported(v, ref)
	if !ok {
		return nil
	}
	parts := []*part{{ref: ref, ports: l.Ports}}
	byRef := map[fsm.BackendsRef]*part{ref: parts[0]}
	for b := range v.BackendsIn(ref) {
		in := partOf(b)
		if byRef[in] == nil {
			byRef[in] = &part{ref: in, ports: b.Ports}
			parts = append(parts, byRef[in])
		}
		byRef[in].backends = append(byRef[in].backends, backendOf(b))
	}
	return parts
}

// list adds a whole list, or its removal.
func (x *export) list(ref fsm.BackendsRef) {
	parts := x.parts(x.view, ref)
	if x.was != nil {
		for _, old := range x.parts(*x.was, ref) {
			if !slices.ContainsFunc(parts, func(p *part) bool { return p.ref == old.ref }) {
				x.removePart(old.ref)
			}
		}
	}
	l, _ := x.view.BackendList(ref)
	for _, p := range parts {
		if len(p.backends) == 0 {
			x.changePart(p.ref, l, p.ports).Replace = true
		}
		first := true
		for some := range slices.Chunk(p.backends, pieceObjects) {
			x.next()
			change := x.changePart(p.ref, l, p.ports)
			change.Changed, change.Replace, first = some, first, false
		}
	}
}

// backend adds the change of one backend in a list that the other cluster already has.
func (x *export) backend(ref fsm.BackendsRef, addr netip.Addr) {
	l, ok := x.exported(x.view, ref)
	if !ok {
		x.list(ref)
		return
	}
	old, had := x.was.Backend(ref, addr)
	b, has := x.view.Backend(ref, addr)
	leftItsPart := had && (!has || partOf(old) != partOf(b))
	if leftItsPart && x.keepsPartOf(old) {
		x.changePart(partOf(old), l, l.PortsOf(old)).Removed = [][]byte{addr.AsSlice()}
	}
	if has {
		x.changePart(partOf(b), l, l.PortsOf(b)).Changed = []*eventpb.Backend{backendOf(b)}
	}
}

// keepsPartOf reports whether the part that a backend has left still exists. If not, it adds the part's removal, once.
func (x *export) keepsPartOf(old *fsm.Backend) bool {
	if old.Ports == nil {
		return true
	}
	ref := partOf(old)
	if remains, known := x.remains[ref]; known {
		return remains
	}
	for b := range x.view.BackendsIn(old.List) {
		if b.Ports != nil && slices.Equal(b.Ports, old.Ports) {
			x.remains[ref] = true
			return true
		}
	}
	x.remains[ref] = false
	x.removePart(ref)
	return false
}

// changePart adds a change of a part, and returns it for the caller to fill.
func (x *export) changePart(ref fsm.BackendsRef, of *fsm.BackendList, ports []fsm.BackendPort) *eventpb.BackendsChanged {
	change := &eventpb.BackendsChanged{
		Ref:     &eventpb.BackendsRef{Namespace: ref.Namespace, Name: ref.Name},
		Service: of.Service,
		Ports:   new(eventpb.BackendPorts),
	}
	for _, p := range ports {
		change.Ports.Ports = append(change.Ports.Ports, &eventpb.BackendPort{Name: p.Name, Protocol: uint32(p.Protocol), Port: uint32(p.Port)})
	}
	p := x.piece()
	p.Backends = append(p.Backends, change)
	return change
}

func (x *export) removePart(ref fsm.BackendsRef) {
	p := x.piece()
	p.BackendsRemoved = append(p.BackendsRemoved, &eventpb.BackendsRef{Namespace: ref.Namespace, Name: ref.Name})
}
