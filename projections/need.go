package projections

import (
	"maps"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Change is a state that the log does not have yet.
type Change struct {
	View fsm.View
	// Set, unless it is empty, is the result of [fsm.View.PoliciesAfter] for policies that the View lacks.
	Set []*policy.Policy
}

// NeedAfter counts the rows that the maps of t's node need during a change: those of t and the new ones. It builds no
// policy row. locked has the endpoints whose tables exceed maxRows, as in [Projection.UpdateOrLock]; the Need lacks their
// new rows. fits reports whether the maps have room for a Need.
//
// With a Set, the cost usually depends only on the endpoints that its policies select. It is that of Build if new address
// ranges could exceed the room: they may divide the peers of all endpoints.
func (t *Tables) NeedAfter(c Change, maxRows int, fits func(Need) bool) (need Need, locked []Locked, err error) {
	f := inputOf(c.View)
	f.maxRows, f.held = maxRows, t.tableIDs()
	if len(c.Set) > 0 {
		return needAfter(t, f, c.Set, fits)
	}
	need, _, locked, err = t.needOf(f)
	return need, locked, err
}

// MostSelected returns the node on which some policies select the most identities, apart from the node except. It
// returns "" if they select neither another node nor an endpoint there.
func MostSelected(v fsm.View, except string, set []*policy.Policy) (node string) {
	selected, onNode := map[uint32]bool{}, map[string]map[uint32]bool{}
	for e := range v.Endpoints() {
		is, known := selected[e.Identity]
		if id, ok := v.Identity(e.Identity); ok && !known {
			is = slices.ContainsFunc(set, func(p *policy.Policy) bool { return selectsAny(p, id.Labels) })
			selected[e.Identity] = is
		}
		if !is || e.Node == except {
			continue
		}
		if onNode[e.Node] == nil {
			onNode[e.Node] = map[uint32]bool{}
		}
		onNode[e.Node][e.Identity] = true
		if len(onNode[e.Node]) > len(onNode[node]) {
			node = e.Node
		}
	}
	if presentNode(v, node) == nil {
		return selectedHost(v, except, set)
	}
	return node
}

// selectedHost returns the first node but except that some policies select itself, or "".
func selectedHost(v fsm.View, except string, set []*policy.Policy) string {
	forNodes := slices.DeleteFunc(slices.Clone(set), func(p *policy.Policy) bool {
		return !slices.ContainsFunc(p.Specs, func(s policy.Spec) bool { return s.Nodes })
	})
	if len(forNodes) == 0 {
		return ""
	}
	for n := range v.Nodes() {
		_, id := env{hostServesAPI: n.KubeAPIServer}.hostOf(n)
		selected := slices.ContainsFunc(forNodes, func(p *policy.Policy) bool { return selectsAny(p, id.Labels) })
		if selected && !n.Left && n.Name != except {
			return n.Name
		}
	}
	return ""
}

func needAfter(current *Tables, f input, set []*policy.Policy, fits func(Need) bool) (Need, []Locked, error) {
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
	need, ranges, locked, err := current.needOf(f)
	if err != nil {
		return nil, nil, err
	}
	// Wherever rules name a range around the new one, the new range may become a class of
	// its own. At most, that is one row in each scope, and the rows of one class in each
	// table.
	bound := maps.Clone(need)
	bound[ClassMap.name] += ranges * 2 * current.Endpoints.Len()
	bound[PolicyMap.name] += ranges * current.Policy.Len()
	// With other marks, addresses have other numbers, which need rows in the scopes of all endpoints.
	if (ranges == 0 || fits(bound)) && marksBefore.marksAlike(markerOf(f.policies, f.exact)) {
		return need, locked, nil
	}
	f.subject, f.rangesOnly = nil, false
	need, _, locked, err = current.needOf(f)
	return need, locked, err
}

// needOf is needWith for the tables of an input. It only counts their policy rows.
func (t *Tables) needOf(f input) (need Need, ranges int, locked []Locked, err error) {
	added := 0
	f.countRow = func(key abi.PolicyKey) {
		if _, has := t.Policy.Get(key); !has {
			added++
		}
	}
	other, err := build(f, t.Node)
	if err != nil {
		return nil, 0, nil, err
	}
	need, ranges = t.needWith(other)
	need[PolicyMap.name] += added
	for row := range other.IPCache.All() { // a range of one address divides the peers even if an endpoint has its row
		if had, ok := t.IPCache.Get(row.Key); ok && had.Value.Peer != row.Value.Peer {
			ranges++
		}
	}
	return need, ranges, other.Locked, nil
}

func selectsAny(p *policy.Policy, labels policy.Labels) bool {
	return slices.ContainsFunc(p.Specs, func(s policy.Spec) bool { return s.Selects(labels) })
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
