package projections

import (
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Most changes are small, and most maps are far from full. For them a rough upper bound replaces [Tables.NeedAfter], whose
// cost grows with all policies of the endpoints.

// SurelyFit reports whether the maps have room for some policies by a rough upper bound of [Tables.NeedAfter]. If it
// returns false, only that can tell. The bound ignores the changes of v that t does not have yet.
func (t *Tables) SurelyFit(v fsm.View, set []*policy.Policy, fits func(Need) bool) bool {
	touched := slices.Clone(set)
	for _, p := range set {
		if old, ok := v.Policy(p.Ref); ok {
			touched = append(touched, old.Policy)
		}
	}
	selected, endpoints := 1, 0 // the node itself may be selected
	for e := range v.AllEndpoints() {
		endpoints++
		if e.Node != t.Node {
			continue
		}
		id, ok := v.Identity(e.Identity)
		if !ok || slices.ContainsFunc(touched, func(p *policy.Policy) bool { return selectsAny(p, id.Labels) }) {
			selected++
		}
	}
	need, ok := t.roughNeed(touched, selected, endpoints)
	return ok && fits(need)
}

// extent has upper bounds for each of a node's policy tables. The zero value says that they are not known.
type extent struct {
	known         bool
	rows, classes int
}

// with returns the extent after a table is added, whose scope has some classes.
func (x extent) with(t *table, classes int) extent {
	return extent{x.known && !t.tiered && !t.namesPorts, max(x.rows, t.generalClaims+classes*t.itemClaims), max(x.classes, classes)}
}

// maxRoughSelectors is the most selectors for which the rough bound is of use. Each may divide every class.
const maxRoughSelectors = 8

// roughNeed returns the bound if some policies come and go, which select so many endpoints of the node. It knows only
// rules without a tier for selectors, entities and numbered ports.
func (t *Tables) roughNeed(touched []*policy.Policy, selected, endpoints int) (need Need, ok bool) {
	selectors, nodes := map[string]bool{}, 1 // one is the rule for the local host
	for _, p := range touched {
		if policy.KindTiered(p.Ref.Kind) || p.CIDRGroup != nil {
			return nil, false
		}
		for _, spec := range p.Specs {
			for _, r := range spec.Rules {
				if slices.ContainsFunc(r.Ports, func(p policy.Port) bool { return p.Name != "" }) {
					return nil, false
				}
				nodes += max(1, len(numericPrefixes(r.Ports)))
				for _, peer := range r.Peers {
					switch {
					case peer.Selector != nil:
						selectors[peer.Key()] = true
					case peer.Entity == "":
						return nil, false
					}
				}
			}
		}
	}
	if !t.extent.known || len(selectors) > maxRoughSelectors {
		return nil, false
	}
	tables, parts := 2*selected, 1<<len(selectors)
	classes := (t.extent.classes+len(rowBases))*parts + len(rowBases) + 1
	need = t.Need()
	need[PolicyMap.name] += tables * (t.extent.rows*parts + classes*nodes)
	need[ClassMap.name] += tables * (len(rowBases) + t.IPCache.Len() + endpoints)
	return need, true
}
