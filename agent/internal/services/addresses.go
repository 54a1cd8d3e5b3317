package services

import (
	"errors"
	"net/netip"

	"github.com/varve-net/varve/fsm"
)

// addresses returns the addresses of all services. True means that no machine can have the address: it is a cluster
// IP, or from a pool. Users and controllers may also give a service the address of a machine.
func addresses(v fsm.View) map[netip.Addr]bool {
	all := map[netip.Addr]bool{}
	for x := range v.Services() {
		for _, f := range v.Frontends(x) {
			if f.Kind != fsm.FrontendNode && !all[f.Addr] {
				all[f.Addr] = f.Kind == fsm.FrontendCluster || (f.Kind == fsm.FrontendLoadBalancer && isPooled(v, f.Addr))
			}
		}
	}
	return all
}

func isPooled(v fsm.View, a netip.Addr) bool {
	_, pooled := v.PoolOf(a)
	return pooled
}

// followAddresses handles the packets and sockets that go to the address of a service, but reach none.
func (s *Services) followAddresses() {
	s.mu.Lock()
	serving, v := s.serving, s.inForce
	s.mu.Unlock()
	if !serving || s.Spec == nil {
		return
	}
	err := errors.Join(s.Kernel.SetEntry(entry(v, s.Node)), s.Kernel.SetServiceAddresses(addresses(v)), s.Kernel.DisconnectEarlySockets())
	s.mu.Lock()
	defer s.mu.Unlock()
	err = errors.Join(err, s.Kernel.SetContainers(s.containers))
	if err != nil && s.refuseErr == nil {
		s.Logger.Error("clients that cannot be served may get no error", "error", err)
	}
	s.refuseErr = err
}
