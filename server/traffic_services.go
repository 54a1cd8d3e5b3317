package server

import (
	"cmp"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/traffic"
)

// emptyServices returns the services that have no backend for new connections, the one that changed last first.
func emptyServices(view fsm.View) (out []*varvev1.EmptyService) {
	for x := range view.Services() {
		if empty := emptyService(view, x); empty != nil {
			out = append(out, empty)
		}
	}
	slices.SortStableFunc(out, func(a, b *varvev1.EmptyService) int { return cmp.Compare(b.Revision, a.Revision) })
	return out
}

// emptyService returns nil for a service that has a backend, or for which nodes choose none.
func emptyService(view fsm.View, x *fsm.Service) *varvev1.EmptyService {
	if !x.Balanced() || len(x.Set.Ports) == 0 {
		return nil
	}
	revision := x.Revision
	for _, b := range view.BackendsOf(x.Ref) {
		if b.Usable() || b.Draining() {
			return nil
		}
		revision = max(revision, b.Revision)
	}
	for l := range view.BackendListsOf(x.Ref) {
		revision = max(revision, l.Revision)
	}
	port := x.Set.Ports[0]
	return &varvev1.EmptyService{Name: x.Ref.String(), Port: traffic.PortText(uint8(port.Protocol), uint16(port.Port)), Revision: uint64(revision)}
}
