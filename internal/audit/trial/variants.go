package trial

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// variants groups the pods of each [Lineage] by their traits, the oldest group first. A rollout has two groups.
type variants map[string][]*variant

type variant struct {
	traits *eventpb.EndpointUpdated
	pods   map[fsm.EndpointRef]bool
}

// find returns nil if no pod has the traits.
func (v variants) find(lineage string, traits *eventpb.EndpointUpdated) *variant {
	for _, x := range v[lineage] {
		if proto.Equal(x.traits, traits) {
			return x
		}
	}
	return nil
}

// newest returns the traits that have appeared last; nil if there is no pod.
func (v variants) newest(lineage string) *eventpb.EndpointUpdated {
	all := v[lineage]
	if len(all) == 0 {
		return nil
	}
	return all[len(all)-1].traits
}

func (v variants) set(ref fsm.EndpointRef, traits *eventpb.EndpointUpdated) {
	lineage := Lineage(ref)
	for _, x := range v[lineage] {
		delete(x.pods, ref)
	}
	x := v.find(lineage, traits)
	if x == nil {
		x = &variant{traits: traits, pods: map[fsm.EndpointRef]bool{}}
		v[lineage] = append(v[lineage], x)
	}
	x.pods[ref] = true
}

// prune removes the groups that have no pod in a View.
func (v variants) prune(lineage string, view fsm.View) {
	v[lineage] = slices.DeleteFunc(v[lineage], func(x *variant) bool {
		for ref := range x.pods {
			if _, runs := view.Endpoint(ref); runs {
				return false
			}
			delete(x.pods, ref)
		}
		return true
	})
}
