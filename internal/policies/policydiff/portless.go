package policydiff

import (
	"slices"

	"github.com/varve-net/varve/fsm"
)

// addPortless adds the pods for which protocols without ports open or close.
func (c *comparison) addPortless(r *Result) {
	isLocalPod := func(f *Form) bool { return f != nil && f.isPod() && !f.Remote }
	for i, p := range c.parties {
		if !isLocalPod(p.Forms[Old]) || !isLocalPod(p.Forms[New]) {
			continue
		}
		was, is := c.closesPortless(i, Old), c.closesPortless(i, New)
		switch {
		case was && !is:
			r.PortlessOpened = append(r.PortlessOpened, p.Name)
		case is && !was:
			r.PortlessClosed = append(r.PortlessClosed, p.Name)
		}
	}
}

// closesPortless reports whether a pod cannot use protocols without ports, on one side of the change.
func (c *comparison) closesPortless(party, side int) bool {
	mode := c.parties[party].Forms[side].Enforcement
	if mode != fsm.EnforceDefault {
		return mode == fsm.EnforceAlways
	}
	isEnforced := func(s selection) bool { return !c.policies[side][s.policy].Specs[s.spec].Audit }
	return slices.ContainsFunc(c.profileOf[party].selected[side], isEnforced)
}
