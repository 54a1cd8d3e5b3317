package restoreplan

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
)

// CheckAddresses returns an error if a service of another log has a cluster IP that does not suit this cluster. after
// is the state after the restore. Apply finds the addresses that other services have.
func (p *Plan) CheckAddresses(source, after fsm.View) error {
	for x := range p.services(after) {
		for _, a := range x.ClusterIPs {
			if theirs, ours := servicePool(source, a), servicePool(after, a); theirs.Contains(a) && !ours.Contains(a) {
				return fmt.Errorf("service/%s: its cluster IP %s is outside of this cluster's service CIDR %s; "+
					"restore the kind settings too, which has %s", x.Ref, a, ours, theirs)
			}
			for n := range after.Nodes() {
				if !n.Left &&
					(slices.Contains(n.Addresses, a) || slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a) })) {
					return fmt.Errorf("service/%s: its cluster IP %s belongs to node %s or to its containers; leave the service out with --except",
						x.Ref, a, n.Name)
				}
			}
		}
	}
	return nil
}

// lostFrontends names the restored services that another service keeps from a frontend which they had.
func (p *Plan) lostFrontends(source, after fsm.View) (warnings []string) {
	for x := range p.services(after) {
		was, _ := source.Service(x.Ref)
		for _, f := range source.Frontends(was) {
			if other, _, ok := after.ServiceAt(f.Addr, f.Port, f.Protocol); ok && other.Ref != x.Ref {
				warnings = append(warnings, fmt.Sprintf("service %s: the service %s also has %s, and gets its connections; change one of them",
					x.Ref, other.Ref, netip.AddrPortFrom(f.Addr, f.Port)))
			}
		}
	}
	return warnings
}

// services yields the rows of the services that the plan has set.
func (p *Plan) services(after fsm.View) func(func(*fsm.Service) bool) {
	return func(yield func(*fsm.Service) bool) {
		for _, c := range p.Changes {
			ref := c.To.GetService().GetSet().GetRef()
			if x, ok := after.Service(fsm.ServiceRef{Namespace: ref.GetNamespace(), Name: ref.GetName()}); ok && !yield(x) {
				return
			}
		}
	}
}

func servicePool(v fsm.View, like netip.Addr) netip.Prefix {
	if like.Is4() {
		return v.Settings().ServiceIPv4
	}
	return v.Settings().ServiceIPv6
}
