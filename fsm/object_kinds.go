package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// This file says for each table of tableList what people apply of a row, and how a restore sets it.

var errWrongValue = errors.New("the value does not belong to this kind and stream")

func namespaceObjects() objects {
	restore := func(s *State, c *change, o *eventpb.Object) error {
		if set := o.GetNamespace(); set != nil {
			return s.namespaceSet(c, set)
		}
		// The namespace may have endpoints. They stay, and lose its labels.
		name := nameIn(o.Stream)
		if err := s.namespaceSet(c, &eventpb.NamespaceSet{Name: name}); err != nil {
			return err
		}
		s.removeNamespace(name)
		return nil
	}
	return objectsIn(objects{restore: restore}, func(t *tables) table[string, Namespace] { return t.namespaces }, nameIn,
		func(_ *tables, n *Namespace) *eventpb.Object {
			set := &eventpb.NamespaceSet{Name: n.Name, Labels: n.Labels}
			return &eventpb.Object{Stream: "namespace/" + n.Name, Value: &eventpb.Object_Namespace{Namespace: set}}
		})
}

// nodeObjects are the labels that an admin or the orchestrator gives to nodes. All else is a fact of the node.
func nodeObjects() objects {
	restore := func(s *State, _ *change, o *eventpb.Object) error {
		return s.nodeLabelled(&eventpb.NodeLabelled{Name: nameIn(o.Stream), Labels: o.GetNodeLabels().GetLabels()})
	}
	return objectsIn(objects{restore: restore}, func(t *tables) table[string, Node] { return t.nodes }, nameIn,
		func(_ *tables, n *Node) *eventpb.Object {
			if len(n.OrchestratorLabels) == 0 || n.Cluster() != "" {
				return nil
			}
			set := &eventpb.NodeLabelled{Name: n.Name, Labels: maps.Clone(n.OrchestratorLabels)}
			return &eventpb.Object{Stream: "node/" + n.Name, Value: &eventpb.Object_NodeLabels{NodeLabels: set}}
		})
}

func policyObjects() objects {
	key := func(stream string) string {
		ref, _ := policy.ParseStream(stream) // no policy has the zero Ref
		return policyKey(ref)
	}
	restore := func(s *State, c *change, o *eventpb.Object) error {
		if o.Value == nil {
			p, _ := lookup(s.policies, key(o.Stream))
			return s.policyDeleted(c, &eventpb.PolicyDeleted{Ref: p.Set.Ref})
		}
		compiled, err := policy.CompileStored(o.GetPolicy())
		if err == nil {
			s.setPolicy(c, compiled)
		}
		return err
	}
	return objectsIn(objects{restore: restore}, func(t *tables) table[string, Policy] { return t.policies }, key,
		func(_ *tables, p *Policy) *eventpb.Object {
			return &eventpb.Object{Stream: p.Policy.Ref.Stream(), Value: &eventpb.Object_Policy{Policy: p.Set}}
		})
}

// settingsObjects has no object while the settings are the defaults.
func settingsObjects() objects {
	const stream = "cluster/settings"
	find := func(t *tables, name string) *eventpb.Object {
		now := t.currentSettings()
		now.Revision = 0
		if now == defaultSettings || name != stream {
			return nil
		}
		return &eventpb.Object{Stream: stream, Value: &eventpb.Object_Settings{Settings: settingsPB(&now).Configured}}
	}
	return objects{
		all:     func(t *tables) iter.Seq[*eventpb.Object] { return slices.Values([]*eventpb.Object{find(t, stream)}) },
		find:    find,
		restore: func(s *State, c *change, o *eventpb.Object) error { return s.clusterConfigured(c, o.GetSettings()) },
		late:    true,
	}
}

func serviceObjects() objects {
	return objectsIn(objects{restore: (*State).restoreService, check: (*tables).checkRestoredService},
		func(t *tables) table[string, Service] { return t.services }, refKeyIn, (*tables).serviceObject)
}

func (t *tables) serviceObject(x *Service) *eventpb.Object {
	has := &eventpb.Allocation{Reported: rawAddrs(x.reported())}
	if x.Allocation != nil {
		for _, a := range x.Allocation.Pooled {
			has.Pooled = append(has.Pooled, &eventpb.AllocatedAddress{Address: a.Addr.AsSlice(), Adopted: a.Adopted})
		}
		for _, a := range x.Allocation.Reported {
			if indexOfAddress(x.Allocation.Released, a) >= 0 {
				has.Released = append(has.Released, &eventpb.AllocatedAddress{Address: a.AsSlice()})
			}
		}
	}
	o := &eventpb.Object{
		Stream:          "service/" + x.Ref.String(),
		Value:           &eventpb.Object_Service{Service: &eventpb.ServiceObject{Set: x.Set, Allocation: has}},
		CreatedRevision: uint64(x.Created),
	}
	for other := range t.rivalsOf(x) {
		o.SharesWith = append(o.SharesWith, other.String())
	}
	slices.Sort(o.SharesWith)
	o.SharesWith = slices.Compact(o.SharesWith)
	return o
}

// rivalsOf yields the other services that have an address or a node port of a service, each with that frontend.
func (t *tables) rivalsOf(x *Service) iter.Seq2[ServiceRef, Frontend] {
	return func(yield func(ServiceRef, Frontend) bool) {
		for _, f := range x.frontends() {
			from := frontendKey(f.Addr, f.Port, f.Protocol)
			if f.Kind == FrontendCluster || f.Kind == FrontendLoadBalancer {
				from = from[:16] // any port
			}
			more := true
			tree(t.claims).Ascend(from, func(key, other string) bool {
				if key[:len(from)] != from {
					return false
				}
				more = other == x.Ref.key() || yield(ServiceRef(refOf(other)), f)
				return more
			})
			if !more {
				return
			}
		}
	}
}

func (s *State) restoreService(c *change, o *eventpb.Object) error {
	ref := refIn(o.Stream)
	c.reallocate = true
	if o.Value == nil {
		return s.serviceDeleted(c, &eventpb.ServiceDeleted{Ref: &eventpb.ServiceRef{Namespace: ref.Namespace, Name: ref.Name}})
	}
	has, err := allocationOf(o.GetService().GetAllocation())
	if err != nil {
		return err
	}
	if set := o.GetService().GetSet().GetRef(); has == nil || ref != (EndpointRef{set.GetNamespace(), set.GetName()}) {
		return errWrongValue
	}
	for _, a := range has.Pooled {
		if m, ok := s.machineAt(a.Addr); ok && !c.folded {
			return fmt.Errorf("%s has its address %s now; leave the service out, and apply it again to get another address", m, a.Addr)
		}
	}
	var old Service
	if row, ok := lookup(s.services, ref.key()); ok {
		old = *row
	}
	if err := s.serviceSet(c, o.GetService().Set); err != nil {
		return err
	}
	for i, a := range has.Pooled {
		has.Pooled[i] = AllocatedAddress{a.Addr, c.rev, c.now, a.Adopted}
		if had, ok := old.Pooled(a.Addr); ok {
			has.Pooled[i].Revision, has.Pooled[i].TimeNS = had.Revision, had.TimeNS
		}
	}
	for i, a := range has.Released {
		has.Released[i] = AllocatedAddress{Addr: a.Addr, Revision: c.rev}
	}
	row, _ := lookup(s.services, ref.key())
	x := *row
	x.Allocation, x.Created = has, cmp.Or(log.Revision(o.CreatedRevision), x.Created)
	s.putService(x)
	return nil
}

// checkRestoredService returns an error unless a service has got its addresses back, and has taken none from another.
// In an apply, the pools decide which addresses a load balancer keeps and shares.
func (t *tables) checkRestoredService(c *change, o *eventpb.Object) error {
	x, _ := lookup(t.services, refKeyIn(o.Stream))
	wanted, err := parseAddrs(o.GetService().Set.LoadBalancerIps, maxServiceAddresses)
	if err != nil {
		return err
	}
	for _, a := range wanted {
		if c.applying || slices.Contains(x.LoadBalancerIPs, a) {
			continue
		}
		if others := t.servicesWith(a); len(others) > 0 {
			return fmt.Errorf("the service %s has its address %s now; delete or change that service first", others[0].Ref, a)
		}
		return fmt.Errorf("no pool gives it its address %s; restore the pool too", a)
	}
	for other, f := range t.rivalsOf(x) {
		if slices.Contains(o.SharesWith, other.String()) || (c.applying && f.Kind == FrontendLoadBalancer) {
			continue
		}
		if f.Kind == FrontendNode {
			return fmt.Errorf("the service %s has its node port %d now; delete or change that service first", other, f.Port)
		}
		return fmt.Errorf("the service %s has its address %s now; delete or change that service first", other, f.Addr)
	}
	return nil
}

// backendListObjects are the lists that events name, with their backends. The results of health checks stay.
func backendListObjects() objects {
	restore := func(s *State, c *change, o *eventpb.Object) error {
		ref, whole := BackendsRef(refIn(o.Stream)), o.GetBackends()
		if old, ok := lookup(s.lists, ref.key()); ok && old.Service != whole.GetService() {
			s.removeList(ref)
		}
		if whole == nil {
			return nil
		}
		return s.backendsChanged(c, whole)
	}
	return objectsIn(objects{restore: restore}, func(t *tables) table[string, BackendList] { return t.lists }, refKeyIn,
		func(t *tables, l *BackendList) *eventpb.Object {
			if l.Ref.Selected() || l.Cluster() != "" {
				return nil
			}
			whole := &eventpb.BackendsChanged{
				Ref:     &eventpb.BackendsRef{Namespace: l.Ref.Namespace, Name: l.Ref.Name},
				Service: l.Service,
				Ports:   cmp.Or(backendPortsPB(l.Ports), new(eventpb.BackendPorts)),
				Replace: true,
			}
			for _, b := range slices.SortedFunc(t.backendsIn(l.Ref.key()), func(a, b *Backend) int { return a.Addr.Compare(b.Addr) }) {
				whole.Changed = append(whole.Changed, b.PB())
			}
			return &eventpb.Object{Stream: l.Ref.stream(), Value: &eventpb.Object_Backends{Backends: whole}}
		})
}

// clusterObjects say which namespaces a connected cluster may see. A restore never connects or disconnects one.
func clusterObjects() objects {
	restore := func(s *State, c *change, o *eventpb.Object) error {
		x, ok := lookup(s.clusters, nameIn(o.Stream))
		if !ok || o.GetCluster() == nil || !bytes.Equal(x.Authority, o.GetCluster().Authority) {
			return errors.New("a restore never connects or disconnects a cluster")
		}
		next := x.PB()
		next.Namespaces = o.GetCluster().Namespaces
		return s.clusterConnected(c, next)
	}
	return objectsIn(objects{restore: restore, late: true}, func(t *tables) table[string, Cluster] { return t.clusters }, nameIn,
		func(_ *tables, x *Cluster) *eventpb.Object {
			set := &eventpb.ClusterConnected{Name: x.Name, Authority: x.Authority, Namespaces: x.Namespaces}
			return &eventpb.Object{Stream: "clustermesh/" + x.Name, Value: &eventpb.Object_Cluster{Cluster: set}}
		})
}

func exportObjects() objects {
	key := func(stream string) string { return (&Export{Ref: ServiceRef(refIn(stream))}).key() }
	restore := func(s *State, c *change, o *eventpb.Object) error {
		if o.Value == nil {
			s.removeExport(&Export{Ref: ServiceRef(refIn(o.Stream))})
			return nil
		}
		return s.serviceExported(c, o.GetExport())
	}
	return objectsIn(objects{restore: restore}, func(t *tables) table[string, Export] { return t.exports }, key,
		func(_ *tables, x *Export) *eventpb.Object {
			if x.Cluster != "" {
				return nil
			}
			set := &eventpb.ServiceExported{Ref: x.Set.Ref, SinceUnixNs: x.SinceNS}
			return &eventpb.Object{Stream: "export/" + x.Ref.String(), Value: &eventpb.Object_Export{Export: set}}
		})
}

// edgeObjects checks pools only at the end, because two of them may exchange their blocks.
func edgeObjects() objects {
	restore := func(s *State, c *change, o *eventpb.Object) error {
		if o.Value == nil {
			old, _ := lookup(s.edge, nameIn(o.Stream))
			return s.edgeDeleted(c, &eventpb.EdgeDeleted{Ref: old.Set.Ref})
		}
		if o.GetEdge() == nil {
			return errWrongValue
		}
		row, err := edgeRow(o.GetEdge())
		if err == nil {
			row.Created = log.Revision(o.CreatedRevision)
			s.setEdge(c, row)
		}
		return err
	}
	check := func(t *tables, c *change, o *eventpb.Object) error {
		if tree(t.edge).Len() > maxEdgeObjects {
			return errTooManyEdgeObjects
		}
		if c.overlappingPools == nil {
			c.overlappingPools = t.overlappingPools()
		}
		row, _ := lookup(t.edge, nameIn(o.Stream))
		return t.poolConflictWith(row, !t.corrected(CorrectionPoolsAroundNodes), c.overlappingPools[row.String()])
	}
	return objectsIn(objects{restore: restore, check: check}, func(t *tables) table[string, VIPConfig] { return t.edge }, nameIn,
		func(_ *tables, x *VIPConfig) *eventpb.Object {
			return &eventpb.Object{Stream: "edge/" + x.String(), Value: &eventpb.Object_Edge{Edge: x.Set}, CreatedRevision: uint64(x.Created)}
		})
}
