package fsm

import (
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// ServiceRef names a service.
type ServiceRef struct {
	Namespace string
	Name      string
}

// String is "namespace/name".
func (r ServiceRef) String() string { return r.Namespace + "/" + r.Name }

func (r ServiceRef) key() string { return r.Namespace + keySep + r.Name }

// BackendsRef names a list of backends. It is in the namespace of its service.
type BackendsRef struct {
	Namespace string
	Name      string
}

// String is "namespace/name".
func (r BackendsRef) String() string { return r.Namespace + "/" + r.Name }

func (r BackendsRef) key() string { return r.Namespace + keySep + r.Name }

// Selected reports whether the list has the endpoints that match a service's selector.
// Apply maintains such a list; no event names it.
func (r BackendsRef) Selected() bool { return strings.HasPrefix(r.Name, selectedPrefix) }

// selectedPrefix is the first character of such lists. An event cannot give a list such a
// name.
const selectedPrefix = "~"

func selectedList(r ServiceRef) BackendsRef { return BackendsRef{r.Namespace, selectedPrefix + r.Name} }

// Service is one or more addresses that lead to a set of backends. Rows in a View are immutable.
type Service struct {
	Ref ServiceRef
	// Set describes the service, with the addresses and ports that it got from the pools.
	Set *eventpb.ServiceSet
	// Addresses and ranges of Set, parsed.
	ClusterIPs      []netip.Addr
	ExternalIPs     []netip.Addr
	LoadBalancerIPs []netip.Addr
	SourceRanges    []netip.Prefix
	// Allocation is nil if pools of addresses for load balancers have nothing to do with the service.
	Allocation *Allocation

	Created  log.Revision
	Revision log.Revision
}

// Balanced reports whether nodes distribute connections for the service. They do not if it
// has no address of its own, or if another proxy serves it.
func (x *Service) Balanced() bool {
	return !x.Set.Headless && x.Set.Type != eventpb.ServiceType_EXTERNAL_NAME && x.Set.ProxyName == ""
}

// selects reports whether the service's backends are the endpoints that match its selector.
func (x *Service) selects() bool { return x.Set.SelectEndpoints && len(x.Set.Selector) > 0 }

// Local reports whether some clients get only backends on their own node.
func (x *Service) Local() bool { return x.Set.InternalLocal || x.Set.ExternalLocal }

// BackendPort says at which port the backends of a list serve one port of their service.
type BackendPort struct {
	Name     string // of the service's port
	Protocol uint8  // IP protocol number
	Port     uint16
}

// BackendList is a part of the backends of one service. Whoever made the list updates it.
type BackendList struct {
	Ref      BackendsRef
	Service  string // in the same namespace
	Ports    []BackendPort
	Revision log.Revision // of the last change to the list or to one of its backends

	// Ready is how many of the list's backends are ready. ForAnyZone and ForAnyNode are how
	// many of these have no hint about zones or nodes. They follow from the backends and
	// are in no digest.
	Ready, ForAnyZone, ForAnyNode int
}

// ServiceRef returns the service that the list belongs to.
func (l *BackendList) ServiceRef() ServiceRef { return ServiceRef{l.Ref.Namespace, l.Service} }

// PortsOf returns the ports of a backend of the list.
func (l *BackendList) PortsOf(b *Backend) []BackendPort {
	if b.Ports != nil {
		return b.Ports
	}
	return l.Ports
}

// Backend is an address that serves a service.
type Backend struct {
	List BackendsRef
	Addr netip.Addr
	// These fields are as reported. The methods Usable and Draining combine them.
	Ready, Serving, Terminating bool
	Node, Zone                  string
	// Topology hints: the zones and nodes whose clients should use the backend, ascending.
	ForZones, ForNodes []string
	Name               string // of the pod or endpoint, in the same namespace
	Hostname           string
	Ports              []BackendPort // its own; nil: those of its list
	// FailedBy is the node that found that the backend does not answer; "" if it answers.
	FailedBy string
	// Dead says that the leader has found its machine dead.
	Dead bool
	// AlsoOn is for a selected endpoint with a private address. It has the other nodes,
	// ascending, on which a selected endpoint has the same address and ports.
	AlsoOn []string

	Created  log.Revision
	Revision log.Revision
}

// IsOn reports whether the backend is a workload of the node.
func (b *Backend) IsOn(node string) bool { return b.Node == node || slices.Contains(b.AlsoOn, node) }

// Usable reports whether the backend gets new connections.
func (b *Backend) Usable() bool { return b.Ready && b.FailedBy == "" && !b.Dead }

// Draining reports whether the backend gets new connections if no other one is usable.
func (b *Backend) Draining() bool {
	return !b.Usable() && b.Serving && b.Terminating && b.FailedBy == "" && !b.Dead
}

// backendKey makes the backends of one list neighbours in the table.
func backendKey(list string, a netip.Addr) string { return list + keySep + string(a.AsSlice()) }

// listsOfKey makes the lists of one service neighbours in the index.
func listsOfKey(l *BackendList) string { return l.ServiceRef().key() + keySep + l.Ref.Name }

// Service finds a service.
func (v View) Service(ref ServiceRef) (*Service, bool) { return lookup(v.tables().services, ref.key()) }

// Services yields every service, sorted by namespace and name.
func (v View) Services() iter.Seq[*Service] { return all(v.tables().services) }

// BackendList finds a list of backends.
func (v View) BackendList(ref BackendsRef) (*BackendList, bool) {
	return lookup(v.tables().lists, ref.key())
}

// BackendLists yields every list of backends, sorted by namespace and name.
func (v View) BackendLists() iter.Seq[*BackendList] { return all(v.tables().lists) }

// BackendListsOf yields the lists whose backends a service uses, sorted by name.
func (v View) BackendListsOf(ref ServiceRef) iter.Seq[*BackendList] {
	return func(yield func(*BackendList) bool) {
		for l := range v.tables().listsOfService(ref) {
			if v.Serves(l) && !yield(l) {
				return
			}
		}
	}
}

// Backend finds a backend by its list and address.
func (v View) Backend(list BackendsRef, a netip.Addr) (*Backend, bool) {
	return lookup(v.tables().backends, backendKey(list.key(), a))
}

// Backends yields every backend, sorted by list and address.
func (v View) Backends() iter.Seq[*Backend] { return all(v.tables().backends) }

// BackendsIn yields the backends of a list, sorted by address.
func (v View) BackendsIn(list BackendsRef) iter.Seq[*Backend] {
	return v.tables().backendsIn(list.key())
}

// BackendsOf yields the backends of a service, each with its list. The same address may be
// in several lists.
func (v View) BackendsOf(ref ServiceRef) iter.Seq2[*BackendList, *Backend] {
	return func(yield func(*BackendList, *Backend) bool) {
		for l := range v.BackendListsOf(ref) {
			for b := range v.BackendsIn(l.Ref) {
				if !yield(l, b) {
					return
				}
			}
		}
	}
}

func (t *tables) listsOfService(ref ServiceRef) iter.Seq[*BackendList] {
	return func(yield func(*BackendList) bool) {
		from := ref.key() + keySep
		tree(t.listsOf).Ascend(from, func(key, list string) bool {
			if !strings.HasPrefix(key, from) {
				return false
			}
			l, ok := lookup(t.lists, list)
			return !ok || yield(l)
		})
	}
}

func (t *tables) backendsIn(list string) iter.Seq[*Backend] {
	return func(yield func(*Backend) bool) {
		from := list + keySep
		tree(t.backends).Ascend(from, func(key string, c *cell[string, Backend]) bool {
			return strings.HasPrefix(key, from) && yield(&c.row)
		})
	}
}
