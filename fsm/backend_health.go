package fsm

import (
	"net/netip"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// CheckPort returns the port at which the service's health check asks a backend of a list; 0
// if nobody asks it.
func (x *Service) CheckPort(l *BackendList, b *Backend) uint16 {
	if x.Set.HealthCheck == nil || x.Set.PublishNotReady {
		return 0
	}
	if port := x.Set.HealthCheck.Port; port != 0 {
		return uint16(port)
	}
	for _, offered := range x.Set.Ports {
		for _, p := range l.PortsOf(b) {
			if p.Name == offered.Name && p.Protocol == policy.ProtoTCP {
				return p.Port
			}
		}
	}
	return 0
}

// reportedAt returns the backends that a report means by an address. Several lists of a service
// can have the address, each with its own checker. If the reporting node checks some of these
// backends, the report means only those.
func (s *State) reportedAt(x *Service, a netip.Addr, report *eventpb.BackendsChecked) []*Backend {
	corrected := s.corrected(CorrectionUncheckedBackends)
	var found, own []*Backend
	for l := range s.listsOfService(x.Ref) {
		b, ok := lookup(s.backends, backendKey(l.Ref.key(), a))
		if !ok || (corrected && x.CheckPort(l, b) == 0) {
			continue
		}
		found = append(found, b)
		if corrected && !report.InPlace && s.checker(b) == report.Node {
			own = append(own, b)
		}
	}
	if len(own) > 0 {
		return own
	}
	return found
}

// forgetUnchecked marks those backends of a service as good that nobody asks, since nobody
// would report that they have recovered. The service need not exist.
func (s *State) forgetUnchecked(c *change, ref ServiceRef) {
	if s.corrected(CorrectionUncheckedBackends) {
		x, _ := lookup(s.services, ref.key())
		s.forgetFailures(c, ref, x)
	}
}
