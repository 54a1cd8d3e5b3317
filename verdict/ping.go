package verdict

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict/finding"
)

func isPing(q Question) bool {
	echo4 := q.Protocol == policy.ProtoICMP && q.Port == 8
	echo6 := q.Protocol == policy.ProtoICMPv6 && q.Port == 128
	return echo4 || echo6
}

// ping answers for an echo request to an address that is no node's, as may_ping() in bpf/include/uplink/ping.h does. The answer
// is nil unless some node announces the address.
func (r resolver) ping(q Question, c client) (a *Answer, err error) {
	for _, x := range r.view.ServicesWithAddress(q.To.Addr) {
		frontends := r.view.Frontends(x)
		i := slices.IndexFunc(frontends, func(f fsm.Frontend) bool { return f.Addr == q.To.Addr })
		if i < 0 {
			continue
		}
		e := r.announcers(q, x, frontends[i])
		for _, n := range e.nodes {
			a = r.pingAt(q, c, n, x, frontends[i])
			a.Evidence = append(a.Evidence, e.evidence...)
			if a.Result == ResultAllowed {
				return r.pingPolicy(q, c, a)
			}
		}
	}
	return a, nil
}

// pingAt says whether a node answers a ping because of one frontend.
func (r resolver) pingAt(q Question, c client, n *fsm.Node, x *fsm.Service, f fsm.Frontend) *Answer {
	a := r.unanswered(q, x.Ref)
	a.cite(x.Revision, "service %s gets its addresses", x.Ref)
	limits := vip.LimitsIf(r.view.Corrected(fsm.CorrectionServiceLimits), x.Set)
	choice, from := projections.Choose(r.view, n, x, f, abi.ScopeOutside), q.From
	if c.node != nil {
		own := slices.Concat(c.node.TunnelAddresses, c.node.Addresses)
		if i := slices.IndexFunc(own, func(a netip.Addr) bool { return a.Is6() == f.Addr.Is6() }); i >= 0 {
			from = Party{Addr: own[i]}
		}
	}
	owner, owned := r.view.Announcer(f.Addr)
	byNode := func(kind finding.Kind[finding.Ping], node string) finding.Ping {
		return finding.Ping{Kind: kind, Node: node, Server: f.Addr.String(), Service: x.Ref.String()}
	}
	switch {
	case c.node != nil && owned && owner.Node == c.node.Name:
		return a.conclude(ResultNoPort, byNode(finding.PingOfOwner, owner.Node))
	case !limits.ServedOn(n.PeerLabels()):
		return a.conclude(ResultNoService, finding.OtherNodes{Service: x.Ref.String(), Labels: limits.Nodes, Traffic: "ping"})
	case choice.Ranges && limits.Deny == inRanges(from, x.SourceRanges):
		return a.conclude(ResultSourceRange, stateOf(finding.PingRange, x.Ref))
	case choice.Local && len(choice.Backends) == 0:
		return a.conclude(ResultNoLocalBackend, noLocalBackend(x, n))
	}
	if choice.Ranges && limits.Deny && !from.Addr.IsValid() {
		a.assume(rangesOf(finding.NotInRange, x))
	}
	return a.conclude(ResultAllowed, byNode(finding.PingAnswered, n.Name))
}

// pingPolicy adds the client's egress policy to the answer for a ping that a node would answer.
func (r resolver) pingPolicy(q Question, c client, answered *Answer) (*Answer, error) {
	a, err := r.policy(q)
	if err != nil || !a.Allowed() {
		return a, err
	}
	a.add(answered.Conclusion...)
	a.Evidence = append(a.Evidence, answered.Evidence...)
	a.assume(answered.Assumptions...)
	if c.scope == abi.ScopeInside {
		a.assume(finding.Address{Kind: finding.PingLeaves, Server: q.To.Addr.String()})
	}
	return a, nil
}
