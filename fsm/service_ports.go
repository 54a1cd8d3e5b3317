package fsm

import (
	"iter"
	"net/netip"

	"github.com/varve-net/varve/log/eventpb"
)

// PortsLeadingTo yields the ports of balanced services that have a backend at an address, with their services, sorted by service.
func (v View) PortsLeadingTo(backend netip.AddrPort, protocol uint8) iter.Seq2[*Service, *eventpb.ServicePort] {
	return func(yield func(*Service, *eventpb.ServicePort) bool) {
		for _, ref := range v.ServicesAt(backend.Addr(), backend.Port(), protocol) {
			x, _ := v.Service(ref)
			for _, port := range x.Set.Ports {
				target := BackendPort{Name: port.Name, Protocol: protocol, Port: backend.Port()}
				leads := x.Balanced() && v.leadsTo(ref, target, backend.Addr())
				if leads && !yield(x, port) {
					return
				}
			}
		}
	}
}

// leadsTo reports whether a backend of a service has a port.
func (v View) leadsTo(ref ServiceRef, target BackendPort, addr netip.Addr) bool {
	for list, b := range v.BackendsAt(addr) {
		for _, p := range list.PortsOf(b) {
			if list.ServiceRef() == ref && p == target {
				return true
			}
		}
	}
	return false
}
