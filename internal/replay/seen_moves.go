package replay

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// afterMove says which entity a node is for a pod that has moved to or from it. The entity kube-apiserver stays.
var afterMove = map[string]policy.Entity{
	string(policy.EntityHost): policy.EntityRemoteNode, string(policy.EntityRemoteNode): policy.EntityHost,
}

// onEachNode reports whether an address of a node stands for the own node of any pod, as that of a DNS cache does.
func onEachNode(view fsm.View, addr netip.Addr) bool {
	owners := 0
	for n := range view.Nodes() {
		if !n.Left && slices.Contains(n.LocalAddresses, addr) {
			owners++
		}
	}
	return owners > 1 || addr.IsLinkLocalUnicast()
}

// withoutAddress removes the address with which [node.party] has marked an entity.
func withoutAddress(f suggest.Flow) suggest.Flow {
	for _, p := range []*suggest.Party{&f.From, &f.To} {
		if p.Entity != "" {
			p.CIDR = ""
		}
	}
	return f
}

// moved returns a flow between a pod and a node as it is when the pod runs on another node. It is false if that changes
// nothing, or if the server has refused such a flow.
func (c *SeenCluster) moved(key namedConnection, f suggest.Flow) (suggest.Flow, bool) {
	node, name := &f.From, &key.from
	if f.From.Workload != nil {
		node, name = &f.To, &key.to
	}
	entity := string(afterMove[node.Entity])
	if entity == "" || node.CIDR != "" {
		return f, false
	}
	node.Entity = entity
	*name = partyName(*node)
	other := c.connections[key]
	return f, other == nil || !other.refused
}

// flaggerCanaries returns, for each namespace, the selectors of Flagger's pairs of services: NAME-primary and NAME-canary.
// Between rollouts only the primary pods run.
func flaggerCanaries(view fsm.View) map[string][][2]map[string]string {
	pairs := map[string][][2]map[string]string{}
	for primary := range view.Services() {
		name, isPrimary := strings.CutSuffix(primary.Ref.Name, "-primary")
		canary, ok := view.Service(fsm.ServiceRef{Namespace: primary.Ref.Namespace, Name: name + "-canary"})
		suffixed := func(p, c string) bool { return p == c+"-primary" }
		isPair := isPrimary && ok
		if isPair && len(primary.Set.Selector) > 0 && maps.EqualFunc(primary.Set.Selector, canary.Set.Selector, suffixed) {
			pairs[primary.Ref.Namespace] = append(pairs[primary.Ref.Namespace], [2]map[string]string{primary.Set.Selector, canary.Set.Selector})
		}
	}
	return pairs
}

// withCanaries adds the flows that Flagger's canaries will have.
func withCanaries(view fsm.View, flows []suggest.Flow) (out []suggest.Flow) {
	pairs := flaggerCanaries(view)
	stages := func(p suggest.Party) []suggest.Party {
		if p.Workload == nil {
			return []suggest.Party{p}
		}
		for _, pair := range pairs[p.Workload.Namespace] {
			labels := map[string]string{}
			maps.Copy(labels, p.Workload.Labels)
			if maps.Copy(labels, pair[0]); maps.Equal(labels, p.Workload.Labels) {
				maps.Copy(labels, pair[1])
				return []suggest.Party{p, {Workload: &suggest.Workload{Namespace: p.Workload.Namespace, Labels: labels}, Only: p.Only}}
			}
		}
		return []suggest.Party{p}
	}
	for _, f := range flows {
		for _, from := range stages(f.From) {
			for _, to := range stages(f.To) {
				out = append(out, suggest.Flow{From: from, To: to, Protocol: f.Protocol, Port: f.Port})
			}
		}
	}
	return out
}
