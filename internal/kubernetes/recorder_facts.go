package kubernetes

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// A recorder states what agents would: a node for each Node, and an endpoint for each pod with an address.

// asFactOf makes an event one of a node.
func (f *Follower) asFactOf(node string, e *eventpb.Event) *eventpb.Event {
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: author.Nobody}
	e.Origin = &eventpb.Origin{Cluster: f.Cluster, Node: node}
	return e
}

// recordedKinds returns all kinds of a recorder, in their order.
func (f *Follower) recordedKinds(noteAt func(log.Revision) string) []kind {
	reports, foreign := new(reporter), &servedKinds{client: f.Client, calicoV3: f.dialect.CalicoV3}
	var kinds []kind
	f.inner = map[string][]netip.Addr{}
	if f.dialect.Name == recorded.Cilium {
		kinds = append(kinds, f.ciliumNodes())
	}
	kinds = append(kinds, f.recordedNodes(), f.namespaces())
	for _, p := range policyKinds {
		kinds = append(kinds, f.recordedPolicies(p, reports))
	}
	kinds = append(kinds, f.services(reports), f.slices(reports), f.recordedPods())
	for _, row := range input.ForeignPolicies() {
		for _, name := range row.Kinds {
			k := schema.GroupKind{Group: row.Group, Kind: name}
			notes := foreignKind(k, foreign.lister(k), noteAt)
			if name == recorded.LocalRedirect && slices.Contains(f.dialect.IgnoredKinds, name) {
				notes.read = func(any) *desired { return nil }
			}
			kinds = append(kinds, notes)
		}
	}
	return kinds
}

// recordedPolicies leaves out what the CNI does not enforce.
func (f *Follower) recordedPolicies(p policyKind, reports *reporter) kind {
	k := f.policies(p, reports)
	read := k.read
	k.mayBeAbsent = k.mayBeAbsent || p.resource.Group == ciliumGroup
	k.read = func(object any) *desired {
		w := read(object)
		if w == nil || slices.Contains(f.dialect.IgnoredKinds, policy.KindName(p.kind)) {
			return nil
		}
		set := w.event.GetPolicySet()
		if !f.dialect.NoHostFirewall || !slices.ContainsFunc(set.GetSpecs(), (*eventpb.PolicySpec).GetSelectsNodes) {
			return w
		}
		set.Specs = slices.DeleteFunc(set.Specs, (*eventpb.PolicySpec).GetSelectsNodes)
		if len(set.Specs) == 0 {
			return nil
		}
		return w
	}
	return k
}

var ciliumNodes = schema.GroupVersionResource{Group: ciliumGroup, Version: "v2", Resource: "ciliumnodes"}

// ciliumNodes has no events. It gives each node the addresses with which it reaches pods.
func (f *Follower) ciliumNodes() kind {
	return kind{
		name: ciliumNodes.Resource, lister: f.Client.lister(ciliumNodes), mayBeAbsent: true,
		read: func(object any) *desired {
			o, ok := object.(*unstructured.Unstructured)
			if !ok {
				return nil
			}
			w := new(desired)
			all, _, _ := unstructured.NestedSlice(o.Object, "spec", "addresses") // missing fields are fine
			for _, item := range all {
				address, _ := item.(map[string]any)
				if text, _ := address["ip"].(string); address["type"] == "CiliumInternalIP" {
					w.addresses = appendIP(w.addresses, text)
				}
			}
			return w
		},
		namesInLog: func(fsm.View) iter.Seq[string] { return func(func(string) bool) {} },
		change: func(_ fsm.View, name string, w *desired) *eventpb.Event {
			if now := cmp.Or(w, new(desired)).addresses; !slices.Equal(now, f.inner[name]) {
				f.inner[name] = now
				f.recordedNodeSource.markDirty([]string{name})
			}
			if w == nil {
				delete(f.inner, name)
			}
			return nil
		},
	}
}

// enforcement returns the mode of all nodes.
func (f *Follower) enforcement() fsm.Enforcement {
	switch {
	case f.dialect.Enforces == recorded.No:
		return fsm.EnforceNever
	case f.dialect.AlwaysIsolates:
		return fsm.EnforceAlways
	}
	return fsm.EnforceDefault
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
		w.internal = slices.DeleteFunc(w.internal, isOnlyLocal)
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
			Name:            name,
			Worker:          true,
			Zone:            given[corev1.LabelTopologyZone],
			KubeApiserver:   control,
			Settings:        []string{recorded.NoAgent},
			EnablePolicy:    string(f.enforcement()),
			PolicyAuditMode: f.dialect.OnlyAudits,
		}
		wanted := slices.Compact(sorted(slices.Concat(w.internal, f.inner[name])))
		free := freeAddresses(view, name, wanted)
		joined.Addresses = asBytes(free)
		sameAddresses := ok && slices.Equal(old.Addresses, free)
		samePlace := sameAddresses && old.Zone == joined.Zone && old.KubeAPIServer == control
		if !samePlace || old.Enforcement != f.enforcement() || old.AuditMode != joined.PolicyAuditMode {
			return f.asFactOf(name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}})
		}
		if e := labels(view, name, w); e != nil || len(free) >= len(wanted) {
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
	identity, _ := f.dialect.LabelFilter() // a dialect has only valid patterns
	k.read = func(object any) *desired {
		p, ok := object.(*corev1.Pod)
		if !ok {
			return nil
		}
		own := *p
		own.Spec.HostNetwork = false
		w := read(&own)
		if w == nil {
			return nil
		}
		w.created = p.CreationTimestamp.Time
		labels := w.event.GetWorkloadSet().Labels
		if f.dialect.Name == recorded.Cilium {
			maps.DeleteFunc(labels, func(key, _ string) bool { return !identity.Keeps(key) })
		}
		if f.dialect.NeedsOwner && len(p.OwnerReferences) == 0 {
			labels[recorded.NoOwnerLabel] = "true"
		}
		if p.Spec.HostNetwork {
			labels[recorded.HostLabel], w.addresses = recorded.HostValue(p.Spec.NodeName), nil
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
