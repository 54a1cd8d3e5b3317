package projections

import (
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
)

// HasLocalBackend reports whether a node has a usable backend of a service in one family, so that it can serve the
// clients of a traffic policy Local.
//
// Deprecated: it knows neither terminating backends nor shared addresses. `service get` says who announces an address.
func HasLocalBackend(v fsm.View, self *fsm.Node, service fsm.ServiceRef, ipv6 bool) bool {
	for l, b := range v.BackendsOf(service) {
		canServe := b.Addr.Is6() == ipv6 && b.Usable() && v.Serves(l)
		if canServe && backendFlags(v, self, b)&abi.BackendHere != 0 {
			return true
		}
	}
	return false
}
