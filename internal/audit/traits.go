package audit

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// traits has all labels, addresses and ports that the ends of a question have had in some excerpts. A trial mixes the
// values of several revisions, so nothing is ever removed. A value too many makes a search slow, never wrong.
type traits struct {
	q    Query
	keep *recordFilter

	labels [2]labelSet // of the subjects of each direction: the clients, and the servers
	addrs  map[netip.Addr]bool
	ports  map[uint16]bool
	// anyAddr and anyPort say that the excerpts do not show all addresses or ports.
	anyAddr, anyPort bool

	essences map[policy.Ref]knownEssence // the last one of each policy, until a value may have been added
}

// labelSet has keys and values, without their sources.
type labelSet map[[2]string]bool

func (s labelSet) add(labels policy.Labels) {
	for _, l := range labels {
		s[[2]string{l.Key, l.Value}] = true
	}
}

func newTraits(q Query, keep *recordFilter) *traits {
	t := &traits{q: q, keep: keep, labels: [2]labelSet{{}, {}}, addrs: map[netip.Addr]bool{}, ports: map[uint16]bool{}}
	t.essences = map[policy.Ref]knownEssence{}
	toName := q.To.Kind == peerref.Fixed && (q.To.Name != "" || !q.To.IsService())
	t.anyAddr, t.anyPort = toName || q.From.Kind == peerref.Fixed, len(keep.redirected) > 0
	t.addAddrs(q.From.Addr, q.To.Addr)
	t.ports[q.Port.Number] = true
	for identity := range abi.IdentityFirstDynamic {
		t.labels[policy.Egress].add(policy.ReservedLabels(identity))
		t.labels[policy.Ingress].add(policy.ReservedLabels(identity))
	}
	return t
}

// addAll adds all that an excerpt has.
func (t *traits) addAll(view fsm.View) {
	clear(t.essences)
	for e := range view.AllEndpoints() {
		t.addEndpoint(view, e.Ref)
	}
	for n := range view.AllNodes() {
		t.addNode(view, n.Name)
	}
	for name := range t.keep.namespaces {
		t.addNamespace(view, name)
	}
	for ref := range t.keep.services {
		t.addService(view, ref)
	}
	t.addService(view, apiService)
}

// follow adds what has changed from one excerpt to the next.
func (t *traits) follow(was, is fsm.View) {
	changes, known := is.ChangesSince(was)
	if !known {
		t.addAll(is)
	}
	services := map[fsm.ServiceRef]bool{}
	for _, c := range changes {
		if c.Kind != fsm.ChangePolicy {
			clear(t.essences)
		}
		switch c.Kind {
		case fsm.ChangeEndpoint:
			t.addEndpoint(is, c.Endpoint())
		case fsm.ChangeNode:
			t.addNode(is, c.Name())
		case fsm.ChangeNamespace:
			t.addNamespace(is, c.Name())
		case fsm.ChangeService:
			services[c.Service()] = true
		case fsm.ChangeBackend:
			ref, _ := c.Backend()
			if l, ok := is.BackendList(ref); ok && !ref.Selected() { // a selected backend is an endpoint
				services[l.ServiceRef()] = true
			}
		}
	}
	for ref := range services {
		t.addService(is, ref)
	}
}

// pods returns the pod or workload that is the subject of a direction. It returns false if any endpoint may be.
func (t *traits) pods(d policy.Direction) (fsm.EndpointRef, bool) {
	end := t.q.From
	if d == policy.Ingress {
		end = t.q.To
	}
	mayBeNode := d == policy.Ingress && t.keep.toNode // its ports lead to other pods
	return end.Ref, !mayBeNode && (end.Kind == peerref.Pod || end.Kind == peerref.Workload)
}

// isDirect reports whether the client dials a pod, so that no service and no DNS name is on the path.
func (t *traits) isDirect() bool {
	_, known := t.pods(policy.Ingress)
	return known
}

func (t *traits) addEndpoint(view fsm.View, ref fsm.EndpointRef) {
	e, exists := view.Endpoint(ref)
	if !exists {
		return
	}
	id, identified := view.Identity(e.Identity)
	for d := range t.labels {
		end, known := t.pods(policy.Direction(d))
		related := workload.Has(end, ref) || workload.NameOf(end.String()) == workload.NameOf(ref.String())
		if identified && (related || !known) {
			t.labels[d].add(id.Labels)
		}
	}
	t.addAddrs(e.IPv4, e.IPv6)
	for _, p := range e.NamedPorts {
		if t.q.Port.Name != "" || !t.isDirect() {
			t.ports[p.Port] = true
		}
	}
	for _, p := range e.HostPorts {
		t.ports[p.ContainerPort] = true
	}
}

func (t *traits) addNode(view fsm.View, name string) {
	if n, ok := view.Node(name); ok {
		t.addAddrs(slices.Concat(n.Addresses, n.LocalAddresses, n.TunnelAddresses)...)
	}
}

// addNamespace adds the labels that a namespace would give to a pod, even if it has none.
func (t *traits) addNamespace(view fsm.View, name string) {
	n, exists := view.Namespace(name)
	for d := range t.labels {
		end, known := t.pods(policy.Direction(d))
		if !exists || (known && end.Namespace != name) {
			continue
		}
		for key, value := range n.Labels {
			t.labels[d][[2]string{policy.KeyNamespaceLabelPrefix + key, value}] = true
		}
	}
}

func (t *traits) addService(view fsm.View, ref fsm.ServiceRef) {
	if !t.keep.services[ref] && ref != apiService {
		return
	}
	if x, ok := view.Service(ref); ok {
		t.anyAddr = t.anyAddr || x.Set.ExternalName != ""
		t.addAddrs(slices.Concat(x.ClusterIPs, x.LoadBalancerIPs, x.ExternalIPs)...)
		t.addServicePorts(x.Set)
	}
	for l := range view.BackendListsOf(ref) {
		for b := range view.BackendsIn(l.Ref) {
			t.addAddrs(b.Addr)
			for _, p := range l.PortsOf(b) {
				t.ports[p.Port] = true
			}
		}
	}
}

func (t *traits) addServicePorts(set *eventpb.ServiceSet) {
	t.ports[uint16(set.HealthCheck.GetPort())] = true
	for _, p := range set.Ports {
		t.ports[uint16(p.Port)], t.ports[uint16(p.TargetPort)] = true, true
	}
}

func (t *traits) addAddrs(all ...netip.Addr) {
	for _, a := range all {
		t.addrs[a] = true
	}
}
