package intent

import (
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// webhookPort is the port of the Services that the API server calls.
const webhookPort = 443

var (
	ownNode    = string(policy.EntityHost)
	otherNodes = string(policy.EntityRemoteNode)
)

// forMovingPods keeps the flows between a pod and a node working when the pod runs on another node. A pod's own node needs no
// ingress rule, so the kubelet's probes get none.
func (p *Plan) forMovingPods(flows []suggest.Flow) (out []suggest.Flow) {
	mayBeCalled := p.webhookTargets()
	for _, c := range p.in.Connections {
		if c.Denied && c.From.Entity == otherNodes {
			delete(mayBeCalled, p.targetOf(c.Flow))
		}
	}
	for _, f := range flows {
		isOnEachNode := f.To.CIDR != ""
		for _, party := range []*suggest.Party{&f.From, &f.To} {
			if party.Entity != "" {
				party.CIDR = ""
			}
		}
		switch {
		case f.From.Entity == ownNode && mayBeCalled[p.targetOf(f)]:
			f.From.Entity, f.Evidence.Reason = otherNodes, "a node calls it, and it may move"
			out = append(out, f)
		case f.From.Entity == ownNode:
		case (f.To.Entity == ownNode || f.To.Entity == otherNodes) && !isOnEachNode:
			own, others := f.To, f.To
			own.Entity, others.Entity = ownNode, otherNodes
			out = append(out, f.Between([]suggest.Party{f.From}, []suggest.Party{own, others})...)
		default:
			out = append(out, f)
		}
	}
	return out
}

// webhookTargets returns the ports that the API server may call from any node.
func (p *Plan) webhookTargets() map[string]bool {
	all := map[string]bool{}
	for x := range p.in.View.Services() {
		for _, b := range p.backendsOf(x.Ref) {
			if b.servicePort == webhookPort {
				all[p.targetOf(suggest.Flow{To: b.server, Protocol: b.Protocol, Port: b.Number})] = true
			}
		}
	}
	return all
}
