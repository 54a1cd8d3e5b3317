package kubernetes

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/author"
	"github.com/varve-net/varve/internal/view/recorded"
	"github.com/varve-net/varve/log/eventpb"
)

// A recorder states what agents would: a node for each Node, and an endpoint for each pod with an address.

// asFactOf makes an event one of a node.
func (f *Follower) asFactOf(node string, e *eventpb.Event) *eventpb.Event {
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: author.Nobody}
	e.Origin = &eventpb.Origin{Cluster: f.Cluster, Node: node}
	return e
}

// recordedNodes is the kind Node for a recorder. Its nodes have no ranges, since other CNIs give addresses outside of podCIDRs.
func (f *Follower) recordedNodes() kind {
	k := f.nodes()
	read, labels := k.read, k.change
	k.optional, k.inSteps = false, true
	k.read = func(object any) *desired {
		n, ok := object.(*corev1.Node)
		if !ok || n.Name == recorded.Node {
			return nil
		}
		w := read(n)
		w.internal = slices.DeleteFunc(internalAddresses(n), isOnlyLocal)
		w.addresses = slices.DeleteFunc(w.addresses, func(a netip.Addr) bool { return slices.Contains(w.internal, a) })
		return w
	}
	k.namesInLog = names(fsm.View.Nodes, func(n *fsm.Node) (string, bool) { return n.Name, !n.Left && recorded.LacksAgent(n) })
	k.change = func(view fsm.View, name string, w *desired) *eventpb.Event {
		old, ok := view.Node(name)
		ok = ok && !old.Left && recorded.LacksAgent(old)
		switch {
		case w == nil && ok:
			return &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: name}}}
		case w == nil:
			return nil
		}
		given := w.event.GetNodeLabelled().Labels
		_, control := given[controlPlaneLabel]
		joined := &eventpb.NodeJoined{
			Name:          name,
			Worker:        true,
			Zone:          given[corev1.LabelTopologyZone],
			KubeApiserver: control,
			Settings:      []string{recorded.NoAgent},
		}
		free := freeAddresses(view, name, w.internal)
		joined.Addresses = asBytes(free)
		sameAddresses := ok && slices.Equal(old.Addresses, free)
		if !sameAddresses || old.Zone != joined.Zone || old.KubeAPIServer != control {
			return f.asFactOf(name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}})
		}
		if e := labels(view, name, w); e != nil || len(free) >= len(slices.Compact(sorted(w.internal))) {
			return e
		}
		return deferred // a node that has gone may still have one of its addresses
	}
	return k
}

// isOnlyLocal reports whether an address means nothing on other machines. The log refuses a node with such an address.
func isOnlyLocal(a netip.Addr) bool {
	return a.IsLoopback() || a.IsUnspecified() || (a.Is6() && a.IsLinkLocalUnicast())
}

func sorted(addrs []netip.Addr) []netip.Addr {
	return slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare)
}

// freeAddresses returns, sorted, those of some addresses that no other node has, and no endpoint.
func freeAddresses(view fsm.View, node string, addrs []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Compact(sorted(addrs)), func(a netip.Addr) bool {
		_, ofEndpoint := view.EndpointAt(a)
		n, ofNode := view.NodeWithAddress(a)
		return ofEndpoint || (ofNode && n.Name != node)
	})
}

func asBytes(addrs []netip.Addr) (all [][]byte) {
	for _, a := range addrs {
		all = append(all, a.AsSlice())
	}
	return all
}

// recordedPods is the kind Pod for a recorder.
func (f *Follower) recordedPods() kind {
	k := f.pods()
	read, workload := k.read, k.change
	k.inSteps = true
	k.read = func(object any) *desired {
		w := read(object)
		if p, ok := object.(*corev1.Pod); ok && w != nil {
			w.created = p.CreationTimestamp.Time
		}
		return w
	}
	k.change = func(view fsm.View, name string, w *desired) *eventpb.Event {
		old, exists := view.Endpoint(fsm.ParseEndpointRef(name))
		if exists && !isOfPod(old, w) {
			return f.deletionOf(old)
		}
		lacksEndpoint := !exists && w != nil && len(w.addresses) > 0
		if e := workload(view, name, w); e != nil || !lacksEndpoint {
			return e
		}
		return f.creationOf(view, name, w)
	}
	return k
}

// isOfPod reports whether an endpoint is that of a pod as it is now. w may be nil.
func isOfPod(e *fsm.Endpoint, w *desired) bool {
	has := slices.DeleteFunc([]netip.Addr{e.IPv4, e.IPv6}, func(a netip.Addr) bool { return !a.IsValid() })
	return w != nil && e.WorkloadUID == w.event.GetWorkloadSet().Uid && slices.Equal(has, sorted(w.addresses))
}

func (f *Follower) deletionOf(e *fsm.Endpoint) *eventpb.Event {
	deleted := &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: e.Ref.Namespace, Name: e.Ref.Name}, Incarnation: e.Incarnation}
	return f.asFactOf(e.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
}

// unknownMAC stands for the MAC address of a pod, which Kubernetes does not know.
var unknownMAC = []byte{2, 0, 0, 0, 0, 0}

// creationOf returns the next step to the endpoint of a pod. A CNI may give an address again while the status of an
// older pod still has it. So the incarnation is the pod's age, and the younger pod gets the address.
func (f *Follower) creationOf(view fsm.View, name string, w *desired) *eventpb.Event {
	pod := w.event.GetWorkloadSet()
	if n, ok := view.Node(pod.Node); !ok || n.Left {
		return deferred
	}
	incarnation := uint64(max(1, w.created.Unix()))
	for _, a := range w.addresses {
		other, taken := view.EndpointAt(a)
		_, ofNode := view.NodeWithAddress(a)
		switch {
		case taken && other.Incarnation < incarnation && !w.ending:
			return f.deletionOf(other)
		case taken, ofNode:
			return deferred
		}
	}
	set := f.withSelectedLabels(payload(f.fitLabels(view, podsName, name, w))).GetWorkloadSet()
	created := &eventpb.EndpointCreated{
		Ref:            pod.Ref,
		Incarnation:    incarnation,
		Node:           pod.Node,
		Labels:         set.Labels,
		ServiceAccount: set.ServiceAccount,
		NamedPorts:     set.NamedPorts,
		Addresses:      asBytes(w.addresses),
		Mac:            unknownMAC,
		WorkloadUid:    pod.Uid,
		Adopted:        true,
		Routed:         true,
	}
	return f.asFactOf(pod.Node, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: created}})
}
