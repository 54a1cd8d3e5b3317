package verdict

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/edge"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

func isPing(q Question) bool {
	return q.Protocol == policy.ProtoICMP && q.Port == 8 || q.Protocol == policy.ProtoICMPv6 && q.Port == 128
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
			if a.Evidence = append(a.Evidence, e.evidence...); a.Result == ResultAllowed {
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
	limits := edge.LimitsIf(r.view.Corrected(fsm.CorrectionServiceLimits), x.Set)
	choice, from := projections.Choose(r.view, n, x, f, abi.ScopeOutside), q.From
	if c.node != nil {
		own := slices.Concat(c.node.TunnelAddresses, c.node.Addresses)
		if i := slices.IndexFunc(own, func(a netip.Addr) bool { return a.Is6() == f.Addr.Is6() }); i >= 0 {
			from = Party{Addr: own[i]}
		}
	}
	owner, owned := r.view.Announcer(f.Addr)
	switch {
	case c.node != nil && owned && owner.Node == c.node.Name:
		return a.conclude(ResultNoPort, "Node %s owns %s of service %s, and answers only pings from other machines.", owner.Node, f.Addr, x.Ref)
	case !limits.ServedOn(n.PeerLabels()):
		return a.conclude(ResultNoService, "Only nodes with the labels %s serve service %s, and the ping reaches none of them.", limits.Nodes, x.Ref)
	case choice.Ranges && limits.Deny == inRanges(from, x.SourceRanges):
		return a.conclude(ResultSourceRange, "The loadBalancerSourceRanges of service %s do not admit the client.", x.Ref)
	case choice.Local && len(choice.Backends) == 0:
		return a.conclude(ResultNoLocalBackend, "Service %s has the traffic policy Local, and no backend on node %s.", x.Ref, n.Name)
	}
	if choice.Ranges && limits.Deny && !from.Addr.IsValid() {
		a.assume("The client must not be in %s, which service %s refuses.", list(x.SourceRanges), x.Ref)
	}
	return a.conclude(ResultAllowed, "Node %s announces %s of service %s, and answers the ping itself.", n.Name, f.Addr, x.Ref)
}

// pingPolicy adds the client's egress policy to the answer for a ping that a node would answer.
func (r resolver) pingPolicy(q Question, c client, answered *Answer) (*Answer, error) {
	a, err := r.policy(q)
	if err != nil || !a.Allowed() {
		return a, err
	}
	a.Text += " " + answered.Text
	a.Evidence = append(a.Evidence, answered.Evidence...)
	a.assume("%s", answered.Caveat)
	if c.scope == abi.ScopeInside {
		a.assume("The ping leaves the client's node with the address of that node, and the network must lead it to one that announces %s.", q.To.Addr)
	}
	return a, nil
}
