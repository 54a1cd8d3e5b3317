package fsm

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// SameService reports whether a ServiceSet would change nothing but revisions.
func (v View) SameService(set *eventpb.ServiceSet) bool {
	x, ok := v.Service(ServiceRef{set.GetRef().GetNamespace(), set.GetRef().GetName()})
	if !ok || v.tables().foreignAddress(x) != nil {
		return false
	}
	next := proto.Clone(set).(*eventpb.ServiceSet)
	// If the event asks the pools again, the service keeps the addresses and ports that it has.
	for _, a := range x.Set.ClusterIps {
		if wanted := len(a) == 4 && next.Ipv4FromPool || len(a) == 16 && next.Ipv6FromPool; wanted && !hasFamily(next.ClusterIps, a) {
			next.ClusterIps = append(next.ClusterIps, a)
		}
	}
	if next.NodePortsFromPool {
		for _, p := range next.Ports {
			at := slices.IndexFunc(x.Set.Ports, func(o *eventpb.ServicePort) bool { return o.Name == p.Name && o.Protocol == p.Protocol })
			if p.NodePort == 0 && at >= 0 {
				p.NodePort = x.Set.Ports[at].NodePort
			}
		}
	}
	if x.Allocation != nil {
		if !slices.EqualFunc(next.LoadBalancerIps, rawAddrs(x.Allocation.Reported), bytes.Equal) {
			return false
		}
		next.LoadBalancerIps = x.Set.LoadBalancerIps
	}
	a, errA := log.MarshalMessage(next)
	b, errB := log.MarshalMessage(x.Set)
	return errA == nil && errB == nil && bytes.Equal(a, b)
}

func hasFamily(addrs [][]byte, a []byte) bool {
	return slices.ContainsFunc(addrs, func(b []byte) bool { return len(a) == len(b) })
}

// BackendsDiff returns the smallest event that changes a list of backends to what whole
// says; nil if they are equal. It returns whole itself if the list is new or belongs to
// another service; in the second case delete the old list first.
func (v View) BackendsDiff(whole *eventpb.BackendsChanged) *eventpb.BackendsChanged {
	ref := BackendsRef{whole.GetRef().GetNamespace(), whole.GetRef().GetName()}
	l, ok := v.BackendList(ref)
	if !ok || l.Service != whole.Service {
		return whole
	}
	diff := &eventpb.BackendsChanged{Ref: whole.Ref, Service: whole.Service}
	if ports, err := backendPorts(whole.Ports); err != nil || !slices.Equal(ports, l.Ports) {
		diff.Ports = whole.Ports
	}
	next := whole.Changed
	// Events have IPv4 addresses first, but the table is sorted by bytes.
	for _, b := range slices.SortedFunc(v.BackendsIn(ref), func(a, b *Backend) int { return a.Addr.Compare(b.Addr) }) {
		a := b.Addr.AsSlice()
		for len(next) > 0 && compareRaw(next[0].Address, a) < 0 {
			diff.Changed, next = append(diff.Changed, next[0]), next[1:]
		}
		if len(next) == 0 || !bytes.Equal(next[0].Address, a) {
			diff.Removed = append(diff.Removed, a)
			continue
		}
		if row, err := backendRow(next[0]); err != nil || !row.sameReport(b) {
			diff.Changed = append(diff.Changed, next[0])
		}
		next = next[1:]
	}
	diff.Changed = append(diff.Changed, next...)
	if diff.Ports == nil && len(diff.Changed)+len(diff.Removed) == 0 {
		return nil
	}
	return diff
}

// sameReport is sameFields without the fields that follow from other events.
func (b *Backend) sameReport(o *Backend) bool {
	x := *b
	x.FailedBy, x.Dead, x.Ports = o.FailedBy, o.Dead, o.Ports
	return x.sameFields(o)
}

// compareRaw orders the addresses of backends as a list does: IPv4 first.
func compareRaw(a, b []byte) int {
	if len(a) != len(b) {
		return len(a) - len(b)
	}
	return bytes.Compare(a, b)
}
