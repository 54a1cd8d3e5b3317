package manifests

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// This file builds the state that a side would give the cluster. Each workload of the manifests gets one pod there.

// Addresses that rules hardly name (RFC 2544).
var (
	madeUpNodes    = netip.MustParseAddr("198.18.0.1")
	madeUpServices = netip.MustParseAddr("198.18.1.1")
	madeUpPods     = netip.MustParseAddr("198.19.0.1")
)

// fold applies an event to an excerpt: as the fact of a node, or without one as the change of an admin.
func fold(state *fsm.State, node string, e *eventpb.Event) (err error) {
	view := state.Peek()
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "policy diff"}
	e.Origin = &eventpb.Origin{Cluster: view.Cluster(), Node: node}
	if node != "" {
		e.Actor.Role = eventpb.Role_ROLE_NODE
	}
	e.Stream, err = log.StreamOf(e)
	if err != nil {
		return err
	}
	r := &log.Record{Revision: view.Revision() + 1, TimeNS: view.TimeNS(), Outcome: log.OutcomeApplied}
	r.Event, err = log.Marshal(e)
	if err != nil {
		return err
	}
	return state.Fold(r)
}

// wholeService returns nil if varve cannot read a Service.
func wholeService(file string, o input.Object) *eventpb.ServiceSet {
	m, err := service.ParseObject(file, o)
	if err != nil || len(m.Services) != 1 {
		return nil
	}
	return m.Services[0]
}

// builder makes the state of one side.
type builder struct {
	*Change
	own, other *Side
	state      *fsm.State
	// home is the node of the pods that it adds.
	home string
	errs []error
}

func (b *builder) add(node string, e *eventpb.Event) {
	if err := fold(b.state, node, e); err != nil {
		b.errs = append(b.errs, fmt.Errorf("%s: %w", e.Stream, cmp.Or(errors.Unwrap(err), err)))
	}
}

// clusterOf returns the cluster with the objects of a side, and with exactly some assertions.
func (c *Change) clusterOf(side int, assertions map[string]*eventpb.AssertionSet) (fsm.View, error) {
	var kept []fsm.EndpointRef
	for e := range c.base.AllEndpoints() {
		if !c.inManifests(e) {
			kept = append(kept, e.Ref)
		}
	}
	b := &builder{Change: c, own: c.sides[side], other: c.sides[1-side], state: c.base.Excerpt(kept, nil)}
	b.addNodes()
	for _, name := range slices.Sorted(maps.Keys(overlayOf(c.Namespaces))) {
		set := &eventpb.NamespaceSet{Name: name, Labels: map[string]string{nameLabel: name}}
		maps.Copy(set.Labels, c.Namespaces[side][name])
		b.add("", &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}})
	}
	b.addPods()
	b.addServices()
	b.addPolicies()
	for a := range c.base.Assertions() {
		b.add("", &eventpb.Event{Payload: &eventpb.Event_AssertionDeleted{AssertionDeleted: &eventpb.AssertionDeleted{Ref: a.Set.Ref}}})
	}
	for _, set := range assertions {
		b.add("", &eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: set}})
	}
	return b.state.View(), cmp.Or(b.errs...)
}

// overlayOf returns the objects of either side.
func overlayOf[V any](sides [2]map[string]V) map[string]V {
	all := maps.Clone(sides[0])
	maps.Copy(all, sides[1])
	return all
}

// addNodes gives a cluster without nodes two, so that each pod has another node. It also gives the nodes their labels.
func (b *builder) addNodes() {
	for n := range b.base.Nodes() {
		if !n.Left && len(n.Addresses) > 0 {
			b.home = cmp.Or(b.home, n.Name)
		}
		if relabelled := b.own.relabelledNodes[n.Name]; relabelled != nil {
			labelled := &eventpb.NodeLabelled{Name: n.Name, Labels: relabelled.OrchestratorLabels}
			b.add("", &eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: labelled}})
		}
	}
	if b.home != "" {
		return
	}
	addr := madeUpNodes
	for _, name := range []string{"any-node", "another-node"} {
		joined := &eventpb.NodeJoined{Name: name, Addresses: [][]byte{addr.AsSlice()}, EnablePolicy: string(b.Enforcement)}
		if b.state.Peek().Revision() == 0 {
			joined.Corrections = b.base.MissingCorrections()
		}
		b.add(name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}})
		b.home, addr = cmp.Or(b.home, name), addr.Next()
	}
}

func (b *builder) addPods() {
	keys := slices.SortedFunc(maps.Keys(b.own.workloads), func(x, y workloadKey) int {
		return cmp.Or(cmp.Compare(x.namespace, y.namespace), cmp.Compare(x.name, y.name), cmp.Compare(x.kind, y.kind))
	})
	addr := madeUpPods
	for _, key := range keys {
		w := b.own.workloads[key]
		isOwned := slices.ContainsFunc(w.owners, func(k workloadKey) bool { return b.own.workloads[k] != nil })
		if w.hostNetwork || isOwned {
			continue
		}
		ref := b.freeName(key)
		created := (&fsm.Endpoint{
			Ref: ref, Incarnation: 1, Node: b.home, Labels: w.labels, ServiceAccount: w.account, NamedPorts: w.ports,
			IPv4: addr, MAC: [6]byte{2, 0, 0, 0, 0, 1}, HostInterface: "none",
		}).Event()
		b.add(b.home, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: created}})
		addr = addr.Next()
	}
}

// freeName returns a name for a pod of a workload, as a StatefulSet gives it.
func (b *builder) freeName(key workloadKey) fsm.EndpointRef {
	ref := fsm.EndpointRef{Namespace: key.namespace, Name: key.name}
	for i := 0; ; i++ {
		if _, isTaken := b.state.Peek().Endpoint(ref); !isTaken && (i > 0 || key.kind == "Pod") {
			return ref
		}
		ref.Name = fmt.Sprint(key.name, "-", i)
	}
}

// addPolicies sets the groups first, since a policy gets the members that they have at that time.
func (b *builder) addPolicies() {
	var others []*policy.Policy
	for p := range b.base.Policies() {
		if b.other.policies[p.Ref] != nil {
			b.state.SimulatePolicyRemoval(p.Ref)
		} else if b.own.policies[p.Ref] == nil && p.RefersTo(func(*policy.Peer) bool { return true }) {
			others = append(others, p.Policy)
		}
	}
	for _, p := range b.own.policies {
		if p.CIDRGroup != nil {
			b.state.SimulatePolicy(p)
		} else {
			others = append(others, p)
		}
	}
	for _, p := range others {
		b.state.SimulatePolicy(p)
	}
}

// addServices sets the Services of the side. Each Service with a selector then chooses its own backends, since the lists that
// Kubernetes has written lack the new pods.
func (b *builder) addServices() {
	all := map[string]*eventpb.ServiceSet{}
	for x := range b.base.Services() {
		if b.other.services[x.Ref.String()] != nil && b.own.services[x.Ref.String()] == nil {
			b.add("", &eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: x.Set.Ref}}})
		} else if len(x.Set.Selector) > 0 && !x.Set.SelectEndpoints {
			all[x.Ref.String()] = x.Set
		}
	}
	for name, set := range b.own.services {
		all[name] = cmp.Or(b.own.wholeServices[name], set)
	}
	addr := madeUpServices
	for _, name := range slices.Sorted(maps.Keys(all)) {
		b.setService(proto.CloneOf(all[name]), addr)
		addr = addr.Next()
	}
	for _, list := range b.own.backends {
		b.add("", &eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: list}})
	}
}

// setService gives a Service that needs a cluster IP a spare one, since the cluster may have no pool.
func (b *builder) setService(set *eventpb.ServiceSet, spare netip.Addr) {
	ref := fsm.ServiceRef{Namespace: set.Ref.Namespace, Name: set.Ref.Name}
	if set.Ipv4FromPool || set.Ipv6FromPool {
		set.ClusterIps, set.Ipv4FromPool, set.Ipv6FromPool = [][]byte{spare.AsSlice()}, false, false
	}
	set.SelectEndpoints = len(set.Selector) > 0
	for l := range b.base.BackendListsOf(ref) {
		if set.SelectEndpoints && !l.Ref.Selected() && l.Cluster() == "" {
			deleted := &eventpb.BackendsDeleted{Ref: &eventpb.BackendsRef{Namespace: l.Ref.Namespace, Name: l.Ref.Name}}
			b.add("", &eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{BackendsDeleted: deleted}})
		}
	}
	b.add("", &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
}
