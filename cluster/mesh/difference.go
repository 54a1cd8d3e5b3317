package mesh

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// maxIdentityBytes limits the labels of an endpoint of another cluster, so that it fits into any event.
const maxIdentityBytes = 256 << 10

// difference returns the events after which the log is equal to m, for all touched objects. Removals come
// first, so that their addresses can be used again. No event is larger than the log accepts.
func (m *mirror) difference(v fsm.View, cluster string, t touched) []*eventpb.ClusterChanged {
	d := diff{mirror: m, view: v, cluster: cluster}
	gone := d.add()
	for _, ref := range sorted(t.backends, compareLists) {
		if _, known := v.BackendList(d.list(ref)); known && m.lists[ref] == nil {
			gone.BackendsRemoved = append(gone.BackendsRemoved, &eventpb.BackendsRef{Namespace: ref.Namespace, Name: ref.Name})
			gone = d.room(len(gone.BackendsRemoved))
		}
	}
	for _, ref := range sorted(t.endpoints, compareEndpoints) {
		e := m.endpoints[ref]
		if has, known := v.Endpoint(d.endpoint(ref)); known && (e == nil || !sameAddresses(e.Addresses, has.IPv4, has.IPv6)) {
			gone.EndpointsRemoved = append(gone.EndpointsRemoved, &eventpb.EndpointRef{Namespace: ref.Namespace, Name: ref.Name})
			gone = d.room(len(gone.EndpointsRemoved))
		}
	}
	for _, name := range sorted(t.nodes, strings.Compare) {
		n, want := m.nodes[name]
		has, known := v.Node(cluster + "/" + name)
		switch {
		case !want && known:
			gone.NodesRemoved = append(gone.NodesRemoved, name)
			gone = d.room(len(gone.NodesRemoved))
		case want && (!known || !isNode(has, n)):
			gone.Nodes = append(gone.Nodes, n)
			gone = d.room(len(gone.Nodes))
		}
	}
	now := d.add()
	identities, labels := map[string]int{}, 0 // labels counts the bytes of the labels in now
	for _, ref := range sorted(t.endpoints, compareEndpoints) {
		e := m.endpoints[ref]
		if e == nil || e.labelBytes > maxIdentityBytes || d.hasEndpoint(ref, e) {
			continue
		}
		key := strings.Join(e.labels, "\x00")
		if len(now.Endpoints) == pieceObjects || labels > log.MaxEventBytes/2 {
			now, labels = d.add(), 0
			clear(identities)
		}
		at, ok := identities[key]
		if !ok {
			at = len(now.Identities)
			identities[key] = at
			labels += len(key)
			now.Identities = append(now.Identities, &eventpb.LabelSet{Labels: e.labels})
		}
		now.Endpoints = append(now.Endpoints, &eventpb.RemoteEndpoint{
			Ref: e.Ref, Node: e.Node, Addresses: e.Addresses, Identity: uint32(at), NamedPorts: e.NamedPorts, Revision: e.Revision,
		})
	}
	for _, ref := range sorted(t.backends, compareLists) {
		if l := m.lists[ref]; l != nil {
			d.backends(ref, l, t.backends[ref])
		}
	}
	now = d.add()
	size := 0 // of the exports in now, in bytes
	for _, ref := range sorted(t.exports, compareServices) {
		e := m.exports[ref]
		switch has, known := v.ExportOf(cluster, ref); {
		case e == nil && known:
			now.ExportsRemoved = append(now.ExportsRemoved, &eventpb.ServiceRef{Namespace: ref.Namespace, Name: ref.Name})
		case e != nil && !(known && isExport(has, e)):
			if len(now.Exports) == 0 {
				size = 0
			}
			if size += e.SizeVT(); size > log.MaxEventBytes/2 {
				now, size = d.add(), e.SizeVT()
			}
			now.Exports = append(now.Exports, e)
		}
		now = d.room(len(now.Exports) + len(now.ExportsRemoved))
	}
	return slices.DeleteFunc(d.out, isEmpty)
}

func isExport(has *fsm.Export, want *eventpb.ServiceExport) bool {
	return has.SinceNS == want.SinceUnixNs && proto.Equal(has.Set, want.Service)
}

// diff collects the events of a difference.
type diff struct {
	*mirror
	view    fsm.View
	cluster string
	out     []*eventpb.ClusterChanged
}

func (d *diff) add() *eventpb.ClusterChanged {
	c := new(eventpb.ClusterChanged)
	d.out = append(d.out, c)
	return c
}

// room returns an event with room for another object. n is how many the last event has.
func (d *diff) room(n int) *eventpb.ClusterChanged {
	if n >= pieceObjects {
		return d.add()
	}
	return d.out[len(d.out)-1]
}

func (d *diff) endpoint(ref fsm.EndpointRef) fsm.EndpointRef {
	return fsm.EndpointRef{Namespace: d.cluster + "/" + ref.Namespace, Name: ref.Name}
}

func (d *diff) list(ref fsm.BackendsRef) fsm.BackendsRef {
	return fsm.BackendsRef{Namespace: ref.Namespace, Name: d.cluster + "/" + ref.Name}
}

func (d *diff) hasEndpoint(ref fsm.EndpointRef, want *endpoint) bool {
	e, ok := d.view.Endpoint(d.endpoint(ref))
	if !ok || e.Node != d.cluster+"/"+want.Node || !sameAddresses(want.Addresses, e.IPv4, e.IPv6) || len(e.NamedPorts) != len(want.NamedPorts) {
		return false
	}
	for i, p := range want.NamedPorts {
		if has := e.NamedPorts[i]; has.Name != p.GetName() || uint32(has.Protocol) != p.GetProtocol() || uint32(has.Port) != p.GetPort() {
			return false
		}
	}
	i, ok := d.view.Identity(e.Identity)
	return ok && slices.EqualFunc(i.Labels, want.labels, func(l policy.Label, text string) bool { return l.String() == text })
}

// backends adds the missing and superfluous backends of a list, for some addresses; nil: for all.
func (d *diff) backends(ref fsm.BackendsRef, want *list, some map[string]bool) {
	has, known := d.view.BackendList(d.list(ref))
	change := &eventpb.BackendsChanged{Ref: &eventpb.BackendsRef{Namespace: ref.Namespace, Name: ref.Name}, Service: want.service, Ports: want.ports}
	if known && has.Service != want.service {
		gone := d.add()
		gone.BackendsRemoved = append(gone.BackendsRemoved, change.Ref)
		known = false
	}
	if some == nil {
		some = want.addresses()
		for b := range d.view.BackendsIn(d.list(ref)) {
			some[string(b.Addr.AsSlice())] = true
		}
	}
	put := func() {
		c := d.add()
		c.Backends = append(c.Backends, change)
		change = &eventpb.BackendsChanged{Ref: change.Ref, Service: change.Service}
	}
	for _, a := range sorted(some, compareAddresses) {
		addr, ok := netip.AddrFromSlice([]byte(a))
		if !ok {
			continue
		}
		b := want.backends[a]
		old, there := d.view.Backend(d.list(ref), addr)
		there = there && known
		switch {
		case b == nil && there:
			change.Removed = append(change.Removed, []byte(a))
		case b != nil && !(there && d.isBackend(old, b)):
			change.Changed = append(change.Changed, b)
		}
		if len(change.Changed)+len(change.Removed) == pieceObjects {
			put()
		}
	}
	if len(change.Changed)+len(change.Removed) > 0 || !known || change.Ports != nil && !samePorts(has.Ports, want.ports) {
		put()
	}
}

func (d *diff) isBackend(has *fsm.Backend, want *eventpb.Backend) bool {
	node := want.Node
	if node != "" {
		node = d.cluster + "/" + node
	}
	return has.Ready == want.Ready && has.Serving == want.Serving && has.Terminating == want.Terminating &&
		has.Node == node && has.Zone == want.Zone && has.Name == want.Name && has.Hostname == want.Hostname
}

func samePorts(has []fsm.BackendPort, want *eventpb.BackendPorts) bool {
	return slices.EqualFunc(has, want.GetPorts(), func(a fsm.BackendPort, b *eventpb.BackendPort) bool {
		return a.Name == b.GetName() && uint32(a.Protocol) == b.GetProtocol() && uint32(a.Port) == b.GetPort()
	})
}

func isNode(has *fsm.Node, want *eventpb.RemoteNode) bool {
	return has.Zone == want.Zone && proto.Equal(has.Encryption.PB(), want.Encryption) && sameAddresses(want.TunnelAddresses, has.TunnelAddresses...) &&
		slices.EqualFunc(has.EndpointCIDRs, want.EndpointCidrs, func(r netip.Prefix, text string) bool { return r.String() == text })
}

// sameAddresses ignores invalid addresses in has.
func sameAddresses(want [][]byte, has ...netip.Addr) bool {
	has = slices.DeleteFunc(slices.Clone(has), func(a netip.Addr) bool { return !a.IsValid() })
	return slices.EqualFunc(has, want, func(a netip.Addr, b []byte) bool { return string(a.AsSlice()) == string(b) })
}

func sorted[K comparable, V any](m map[K]V, compare func(a, b K) int) []K {
	return slices.SortedFunc(maps.Keys(m), compare)
}

func compareEndpoints(a, b fsm.EndpointRef) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

func compareServices(a, b fsm.ServiceRef) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

func compareLists(a, b fsm.BackendsRef) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

// compareAddresses compares encoded addresses like netip.Addr.Compare.
func compareAddresses(a, b string) int {
	if len(a) != len(b) {
		return len(a) - len(b)
	}
	return strings.Compare(a, b)
}

// maxNamed is how many refused objects are named.
const maxNamed = 5

// refused returns which touched objects the log has refused, and why.
func (m *mirror) refused(v fsm.View, x *fsm.Cluster, t touched) (out []string) {
	count := 0
	refuse := func(format string, args ...any) {
		if count++; count <= maxNamed {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	for _, name := range sorted(t.nodes, strings.Compare) {
		if n := m.nodes[name]; n != nil {
			if has, ok := v.Node(x.Name + "/" + name); !ok || !isNode(has, n) {
				refuse("node %.80q: its ranges %.200q are not among those with which the cluster was connected, or another node has its address or range", name, strings.Join(n.EndpointCidrs, " "))
			}
		}
	}
	d := diff{mirror: m, view: v, cluster: x.Name}
	for _, ref := range sorted(t.endpoints, compareEndpoints) {
		switch e := m.endpoints[ref]; {
		case e == nil:
		case e.labelBytes > maxIdentityBytes:
			refuse("endpoint %.160q: its labels have %d bytes with those of its namespace, at most %d are allowed; remove some there",
				ref.String(), e.labelBytes, maxIdentityBytes)
		case !d.hasEndpoint(ref, e):
			refuse("endpoint %.160q: its address is not in its node's ranges, or another endpoint has it, or its labels are invalid", ref.String())
		}
	}
	for _, ref := range sorted(t.backends, compareLists) {
		l := m.lists[ref]
		if l == nil {
			continue
		}
		some := t.backends[ref]
		if some == nil {
			some = l.addresses()
		}
		for a := range some {
			b := l.backends[a]
			addr, _ := netip.AddrFromSlice([]byte(a))
			if has, ok := v.Backend(d.list(ref), addr); b != nil && (!ok || !d.isBackend(has, b)) {
				refuse("backend %s of service %.160q: the address is outside of the cluster's ranges", addr, ref.Namespace+"/"+l.service)
				break
			}
		}
	}
	for _, ref := range sorted(t.exports, compareServices) {
		if e := m.exports[ref]; e != nil {
			if has, ok := v.ExportOf(x.Name, ref); !ok || !isExport(has, e) {
				refuse("exported service %.160q: its description is invalid", ref.String())
			}
		}
	}
	if count > maxNamed {
		out = append(out, fmt.Sprintf("%d more objects were refused", count-maxNamed))
	}
	return out
}
