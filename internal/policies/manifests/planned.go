package manifests

import (
	"fmt"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Planned returns the two sides of the objects that an apply would change in a cluster.
func Planned(cluster fsm.View, objects []*varvev1.AppliedObject) (sides [2]*Side, _ error) {
	for i := range sides {
		sides[i] = newSide(Options{Cluster: cluster.Cluster()})
	}
	for _, o := range objects {
		for side, value := range [2]*eventpb.Object{policydiff.Old: o.Before, policydiff.New: o.After} {
			if err := sides[side].addObject(value); err != nil {
				return sides, fmt.Errorf("%s: %w", o.Stream, err)
			}
			sides[side].places[o.Stream] = []place{{}}
		}
		sides[policydiff.Old].relabelNode(cluster, o.Before, o.After)
		sides[policydiff.New].relabelNode(cluster, o.After, o.Before)
	}
	return sides, nil
}

// addObject adds an object of the log, which may be nil.
func (s *Side) addObject(o *eventpb.Object) error {
	switch v := o.GetValue().(type) {
	case *eventpb.Object_Policy:
		p, err := policy.CompileStored(v.Policy)
		if err != nil {
			return err
		}
		s.policies[p.Ref] = p
	case *eventpb.Object_Namespace:
		s.namespaces[v.Namespace.Name] = v.Namespace.Labels
	case *eventpb.Object_Service:
		ref := v.Service.GetSet().GetRef()
		s.services[ref.GetNamespace()+"/"+ref.GetName()] = v.Service.Set
		s.wholeServices[ref.GetNamespace()+"/"+ref.GetName()] = v.Service.Set
	case *eventpb.Object_Assertion:
		s.assertions[assertionName(v.Assertion)] = v.Assertion
	case *eventpb.Object_Backends:
		s.backends[v.Backends.GetRef().GetNamespace()+"/"+v.Backends.GetRef().GetName()] = v.Backends
	}
	return nil
}

// relabelNode adds a node whose labels change. It is on both sides, also if one gives it no labels.
func (s *Side) relabelNode(cluster fsm.View, own, other *eventpb.Object) {
	if own.GetNodeLabels() == nil && other.GetNodeLabels() == nil {
		return
	}
	if n, ok := cluster.Node(max(own.GetNodeLabels().GetName(), other.GetNodeLabels().GetName())); ok {
		relabelled := *n
		relabelled.OrchestratorLabels = own.GetNodeLabels().GetLabels()
		s.relabelledNodes[n.Name] = &relabelled
		s.nodes[n.Name] = relabelled.AllLabels()
	}
}
