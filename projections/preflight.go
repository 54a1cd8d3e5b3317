package projections

import (
	"errors"
	"maps"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Preflight computes how many rows a node's maps will need if some policies are set. During
// the change, the maps hold the present rows and the new ones. fits reports whether the
// maps have room for a Need.
//
// Usually the cost depends only on the endpoints that the policies select. It is that of
// Build if new address ranges could exceed the room: they may divide the peers of all
// endpoints. If there are far too many rows, the Need is only a lower bound.
func Preflight(current *Tables, v fsm.View, set []*policy.Policy, fits func(Need) bool) (Need, error) {
	need, err := preflight(current, inputOf(v), set, fits)
	if large, ok := errors.AsType[*tooLarge](err); ok {
		return large.need, nil
	}
	return need, err
}

// PreflightElsewhere is [Preflight] for the node on which policies of the Admin and Baseline tiers select the most
// identities, apart from the node except. It counts only the new rows. node is "" if they select nobody there.
func PreflightElsewhere(v fsm.View, except string, set []*policy.Policy, fits func(Need) bool) (node string, need Need, err error) {
	tiered := slices.DeleteFunc(slices.Clone(set), func(p *policy.Policy) bool { return !policy.KindTiered(p.Ref.Kind) })
	if len(tiered) == 0 {
		return "", nil, nil
	}
	selected, onNode := map[uint32]bool{}, map[string]map[uint32]bool{}
	for e := range v.Endpoints() {
		is, known := selected[e.Identity]
		if id, ok := v.Identity(e.Identity); ok && !known {
			is = slices.ContainsFunc(tiered, func(p *policy.Policy) bool { return selectsAny(p, id.Labels) })
			selected[e.Identity] = is
		}
		if !is || e.Node == except {
			continue
		}
		if onNode[e.Node] == nil {
			onNode[e.Node] = map[uint32]bool{}
		}
		if onNode[e.Node][e.Identity] = true; len(onNode[e.Node]) > len(onNode[node]) {
			node = e.Node
		}
	}
	if presentNode(v, node) == nil {
		return "", nil, nil
	}
	need, err = Preflight(&Tables{Node: node}, v, set, fits)
	return node, need, err
}

// fitsEvery is after how many policy rows a preflight asks whether they still fit. Rows grow with the product of classes
// and ports, so all of them may not even fit into the agent's memory.
const fitsEvery = 1 << 16

// tooLarge says that tables need at least some rows, which do not fit.
type tooLarge struct{ need Need }

func (*tooLarge) Error() string { return "the rows do not fit" }

func preflight(current *Tables, f input, set []*policy.Policy, fits func(Need) bool) (Need, error) {
	marksBefore := markerOf(f.policies, f.exact)
	touched, all := slices.Clone(set), slices.Clone(f.policies)
	added := make(map[policy.Ref]*fsm.Policy)
	for _, p := range set {
		at, known := slices.BinarySearchFunc(all, p.Ref, func(have *fsm.Policy, ref policy.Ref) int { return have.Policy.Ref.Compare(ref) })
		next := &fsm.Policy{Policy: p, Revision: f.revision + 1}
		if known {
			touched, all[at] = append(touched, all[at].Policy), next
		} else {
			added[p.Ref] = next
		}
	}
	//purity:ordered the policies are sorted next, and no two have one name
	f.policies = withSorted(all, slices.Collect(maps.Values(added)), func(a, b *fsm.Policy) int { return a.Policy.Ref.Compare(b.Policy.Ref) })
	f.subject = func(e *fsm.Endpoint, id *fsm.Identity) bool {
		return slices.ContainsFunc(touched, func(p *policy.Policy) bool { return selectsAny(p, id.Labels) })
	}
	f.rangesOnly = true // the current tables have the addresses of endpoints and nodes
	need, ranges, err := current.needOf(f, fits)
	if err != nil {
		return nil, err
	}
	// Wherever rules name a range around the new one, the new range may become a class of
	// its own. At most, that is one row in each scope, and the rows of one class in each
	// table.
	bound := maps.Clone(need)
	bound[ClassMap.name] += ranges * 2 * current.Endpoints.Len()
	bound[PolicyMap.name] += ranges * current.Policy.Len()
	// With other marks, addresses have other numbers, which need rows in the scopes of all endpoints.
	if (ranges == 0 || fits(bound)) && marksBefore.marksAlike(markerOf(f.policies, f.exact)) {
		return need, nil
	}
	f.subject, f.rangesOnly = nil, false
	need, _, err = current.needOf(f, fits)
	return need, err
}

// needOf is needWith for the tables of an input. It only counts their policy rows.
func (t *Tables) needOf(f input, fits func(Need) bool) (need Need, ranges int, err error) {
	all, added := 0, 0
	f.countRow = func(key abi.PolicyKey) error {
		if _, has := t.Policy.Get(key); !has {
			added++
		}
		if all++; all%fitsEvery == 0 && !fits(Need{PolicyMap.name: all}) {
			return &tooLarge{Need{PolicyMap.name: all}}
		}
		return nil
	}
	other, err := build(f, t.Node)
	if err != nil {
		return nil, 0, err
	}
	need, ranges = t.needWith(other)
	need[PolicyMap.name] += added
	for row := range other.IPCache.All() { // a range of one address divides the peers even if an endpoint has its row
		if had, ok := t.IPCache.Get(row.Key); ok && had.Value.Peer != row.Value.Peer {
			ranges++
		}
	}
	return need, ranges, nil
}

func selectsAny(p *policy.Policy, labels policy.Labels) bool {
	return slices.ContainsFunc(p.Specs, func(s policy.Spec) bool { return s.Selects(labels) })
}

// PreflightState is Preflight for a completely different state.
func PreflightState(current *Tables, v fsm.View) (Need, error) {
	t, err := build(inputOf(v), current.Node)
	if err != nil {
		return nil, err
	}
	need, _ := current.needWith(t)
	return need, nil
}

// needWith returns the rows that the maps need to hold t and other at the same time, and how
// many of them are new in the ipcache.
func (t *Tables) needWith(other *Tables) (need Need, ranges int) {
	need = t.Need()
	for _, m := range allMaps {
		m.countNew(t, other, need)
	}
	need[EndpointMap.name] = t.Endpoints.Len() // old endpoints are removed before new ones are added
	return need, need[IPCacheMap.name] + need[IPCacheTrie] - t.IPCache.Len()
}
