//go:build linux

package service

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
)

// addresses returns the addresses of all services. True means that no machine can have the address: it is a cluster
// IP, or from a pool. Users and controllers may also give a service the address of a machine.
func addresses(v fsm.View) map[netip.Addr]bool {
	all := map[netip.Addr]bool{}
	for x := range v.Services() {
		for _, f := range v.Frontends(x) {
			addFrontend(all, v, f)
		}
	}
	return all
}

func addFrontend(all map[netip.Addr]bool, v fsm.View, f fsm.Frontend) {
	if f.Kind != fsm.FrontendNode && !all[f.Addr] {
		all[f.Addr] = f.Kind == fsm.FrontendCluster || (f.Kind == fsm.FrontendLoadBalancer && isPooled(v, f.Addr))
	}
}

// changedAddresses is addresses for only those that changed services or nodes have or had. gone are those that no service
// has now.
func changedAddresses(was, is fsm.View, changes []fsm.Change) (some map[netip.Addr]bool, gone []netip.Addr) {
	touched := map[netip.Addr]bool{}
	for _, c := range changes {
		for _, v := range []fsm.View{was, is} {
			if x, ok := v.Service(c.Service()); ok && c.Kind == fsm.ChangeService {
				for _, f := range v.Frontends(x) {
					addFrontend(touched, v, f)
				}
			}
			for _, a := range sharedWithServices(v, c) {
				touched[a] = true
			}
		}
	}
	some = map[netip.Addr]bool{}
	for a := range touched {
		for _, x := range is.ServicesWithAddress(a) {
			for _, f := range is.Frontends(x) {
				if f.Addr == a {
					addFrontend(some, is, f)
				}
			}
		}
		if _, has := some[a]; !has {
			gone = append(gone, a)
		}
	}
	return some, gone
}

// sharedWithServices returns the addresses of a changed node and its gateways that a service has too. Pools leave them out.
func sharedWithServices(v fsm.View, c fsm.Change) []netip.Addr {
	if c.Kind != fsm.ChangeNode {
		return nil
	}
	n, ok := v.Node(c.Name())
	if !ok {
		return nil
	}
	all := slices.Concat(n.Addresses, n.LocalAddresses, n.Gateways)
	return slices.DeleteFunc(all, func(a netip.Addr) bool { return len(v.ServicesWithAddress(a)) == 0 })
}

func isPooled(v fsm.View, a netip.Addr) bool {
	_, pooled := v.PoolOf(a)
	return pooled
}

// followAddresses handles the packets and sockets that go to the address of a service, but reach none.
// Unless all is set, it may write only what has changed since its last call.
func (s *Balancer) followAddresses(all bool) {
	s.mu.Lock()
	serving, v := s.serving, s.inForce
	all = all || s.refuseErr != nil
	s.mu.Unlock()
	if !serving || s.Spec == nil {
		return
	}
	changes, known := v.ChangesSince(s.written)
	onlySome := known && v.SameRows(s.written.Position(), fsm.ChangeEdge)
	var err error
	if all || !onlySome {
		err = s.setAllAddresses(v)
	} else {
		some, gone := changedAddresses(s.written, v, changes)
		err = s.Kernel.ChangeServiceAddresses(some, gone)
		if hasAnnouncements(v) || !v.SameRows(s.written.Position(), fsm.ChangeNode) {
			err = errors.Join(err, s.Kernel.SetEntry(changedEntry(v, s.Node, some, gone)))
		}
	}
	s.written = v
	err = errors.Join(err, s.Kernel.DisconnectEarlySockets())
	s.mu.Lock()
	defer s.mu.Unlock()
	err = errors.Join(err, s.Kernel.SetContainers(s.containers))
	if err != nil && s.refuseErr == nil {
		s.Logger.Error("clients that cannot be served may get no error", "error", err)
	}
	s.refuseErr = err
}

func (s *Balancer) setAllAddresses(v fsm.View) error {
	all := addresses(v)
	return errors.Join(s.Kernel.SetEntry(entry(v, s.Node, all)), s.Kernel.SetServiceAddresses(all))
}
