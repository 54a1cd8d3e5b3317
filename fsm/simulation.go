package fsm

import "github.com/varve-net/varve/policy"

// Simulation gives the Views of a State other policies, without a second State. Do not use it in two goroutines.
type Simulation struct {
	changed  map[string]*cell[string, Policy] // by policyKey; nil: the policy does not exist
	last     View                             // the last real View
	policies table[string, Policy]            // its policies, with the changes
}

// NewSimulation returns a Simulation that removes some policies, and then sets others, as [State.SimulatePolicy] does.
// It returns nil if their effect depends on other rows, such as services. Then it takes a State of its own.
func NewSimulation(set []*policy.Policy, removed []policy.Ref) *Simulation {
	x := &Simulation{changed: map[string]*cell[string, Policy]{}}
	for _, ref := range removed {
		if ref.Kind == policy.KindCiliumCIDRGroup {
			return nil
		}
		x.changed[policyKey(ref)] = nil
	}
	for _, p := range set {
		dependsOnAPIServer := p.With(policy.Settings{BlocksMatchNodes: true}).DependsOnAPIServer()
		if p.Ref.Kind == policy.KindCiliumCIDRGroup || p.RefersTo(anyPeer) || dependsOnAPIServer {
			return nil
		}
		x.changed[policyKey(p.Ref)] = &cell[string, Policy]{key: policyKey(p.Ref), row: Policy{Policy: p}}
	}
	return x
}

// View returns a real View with the other policies. Its digest means nothing, and no State may continue from it.
func (x *Simulation) View(v View) View {
	t := *v.tables()
	changes, known := v.ChangesSince(x.last)
	x.last = v
	if !known {
		freezeMu.Lock()
		x.policies = clone(t.policies)
		freezeMu.Unlock()
		//purity:ordered each key is set or deleted by itself
		for key, c := range x.changed {
			x.set(key, c)
		}
	}
	shared := known // with earlier results
	for _, c := range changes {
		if c.Kind != ChangePolicy {
			continue
		}
		key := policyKey(c.Policy())
		if _, overridden := x.changed[key]; overridden {
			continue
		}
		if shared {
			x.policies, shared = clone(x.policies), false
		}
		now, _ := tree(t.policies).Get(key)
		x.set(key, now)
	}
	t.policies = x.policies
	return View{&t}
}

func (x *Simulation) set(key string, c *cell[string, Policy]) {
	if c == nil {
		tree(x.policies).Delete(key)
	} else {
		tree(x.policies).Set(key, c)
	}
}
