package intent

import (
	"maps"
	"slices"

	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// withoutClosed removes the flows that a policy has closed since they were seen, and limits those that one has limited. Policies
// add up, so their rules would open them again.
func (p *Plan) withoutClosed(flows []suggest.Flow) (kept []suggest.Flow) {
	closed := map[string]bool{}
	for _, f := range flows {
		mayLeave := p.cluster.limit(&f.From, policy.Egress, f.To, portOf(f))
		mayEnter := f.From.Entity == ownNode || p.cluster.limit(&f.To, policy.Ingress, f.From, portOf(f))
		if mayLeave && mayEnter {
			kept = append(kept, f)
		} else {
			closed[p.nameOf(f.From)+" to "+p.targetOf(f)] = true
		}
	}
	if len(closed) > 0 {
		p.warn("no rule for what the policies in force have closed since: %s", phrase.List(slices.Sorted(maps.Keys(closed)), named))
	}
	return kept
}

// limit gives one end of a flow the limit of the policies in force. It is false if they certainly deny the flow.
func (c *cluster) limit(own *suggest.Party, d policy.Direction, peer suggest.Party, port Port) bool {
	if own.Workload == nil || own.Workload.IsRemote() || !c.isolates(*own.Workload, d) {
		return true
	}
	ports := c.allowing(c.inForce(*own.Workload), d, end{*own.Workload, peer, true}, port)
	if only := contentOfPorts(ports); own.Only == nil && limitsNames(only) {
		own.Only = only
	}
	return ports != nil
}
