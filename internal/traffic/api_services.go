package traffic

import (
	"net/netip"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/verdict"
)

// emptyServices returns the services that have no backend for new connections.
func emptyServices(view fsm.View) (out []*varvev1.EmptyService) {
	for x := range view.Services() {
		if empty := emptyService(view, x); empty != nil {
			out = append(out, empty)
		}
	}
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
	return &varvev1.EmptyService{
		Name:     x.Ref.String(),
		Port:     convert.PortText(uint8(port.Protocol), uint16(port.Port)),
		Revision: uint64(revision),
	}
}

// deletedServiceAt returns a function for [flows.Names.Deleted]. If the log cannot be read, the address keeps the name
// "world", and the explanation of its line reports the error.
func deletedServiceAt(lookups verdict.Lookups, view fsm.View) func(netip.Addr) (fsm.ServiceRef, bool) {
	return func(addr netip.Addr) (fsm.ServiceRef, bool) {
		released, _ := lookups.Released(view, addr) // the explanation reports it
		// An external IP belongs to a machine, which stays when the service goes.
		if len(released) == 0 || released[0].Kind == fsm.FrontendExternal || len(view.ServicesWithAddress(addr)) > 0 {
			return fsm.ServiceRef{}, false
		}
		return released[0].Service, true
	}
}

// dialledDeleted returns the deleted services to which a map has a line.
func dialledDeleted(lookups verdict.Lookups, view fsm.View, m *varvev1.TrafficMapResponse) (out []*varvev1.EmptyService, err error) {
	seen := map[uint32]bool{}
	for _, line := range m.Lines {
		to := m.Parties[line.To]
		if to.Kind != varvev1.TrafficParty_SERVICE || seen[line.To] {
			continue
		}
		seen[line.To] = true
		var ref fsm.ServiceRef
		ref.Namespace, ref.Name, _ = strings.Cut(strings.TrimPrefix(to.Name, "service "), "/")
		if _, exists := view.Service(ref); exists {
			continue
		}
		revision, err := lookups.Deleted(view, ref)
		if err != nil {
			return nil, err
		}
		if revision != 0 {
			out = append(out, &varvev1.EmptyService{Name: ref.String(), Port: line.Port, Revision: uint64(revision)})
		}
	}
	return out, nil
}
