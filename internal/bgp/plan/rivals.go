package plan

import (
	"maps"

	"github.com/varve-net/varve/fsm"
)

// rivals has the services whose routes depend on other nodes, by the node that serves them better.
type rivals map[string]map[fsm.ServiceRef]bool

// anyNode is the rival where none is better yet.
const anyNode = "*"

func (r rivals) note(node string, ref fsm.ServiceRef) {
	if r[node] == nil {
		r[node] = map[fsm.ServiceRef]bool{}
	}
	r[node][ref] = true
}

func (r rivals) forget(ref fsm.ServiceRef) {
	maps.DeleteFunc(r, func(_ string, refs map[fsm.ServiceRef]bool) bool {
		delete(refs, ref)
		return len(refs) == 0
	})
}

// of returns the services that depend on some nodes, in any order.
func (r rivals) of(nodes []string) (refs []fsm.ServiceRef) {
	if len(nodes) == 0 {
		return nil
	}
	for _, node := range append(nodes, anyNode) {
		//purity:ordered the caller gets them in any order
		for ref := range r[node] {
			refs = append(refs, ref)
		}
	}
	return refs
}
