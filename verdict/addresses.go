package verdict

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// A name stands for several addresses. The steps in this file say which ones an answer is about, and add the others.

// otherAddresses turns the answer that allows one address of a DNS name into a denial, if the client has learned another
// one that it cannot reach.
func (r resolver) otherAddresses(q Question, a *Answer) (*Answer, error) {
	var shown *Answer
	var denied []netip.Addr
	passes := 0
	for i, f := range a.Name.Known {
		if f.ExpiresNS <= cmp.Or(q.TimeNS, r.view.TimeNS()) {
			continue
		}
		if a.Name.Passes[i] {
			passes++
			continue
		}
		q.To = partyAt(r.view, f.Addr)
		one, err := r.address(q)
		if errors.Is(err, ErrFamily) {
			continue
		}
		if err != nil {
			return nil, err
		}
		shown, denied = cmp.Or(shown, one), append(denied, f.Addr)
	}
	if shown == nil {
		return a, nil
	}
	name := Party{Name: a.Name.Asked}
	shown.Name, shown.Evidence = a.Name, slices.Concat(a.Evidence, shown.Evidence)
	shown.Name.Judged = denied[0]
	if shown.Service == nil {
		shown.To = name
	}
	shown.assume(a.Assumptions...)
	some := finding.SomeAddresses{Client: q.From.String(), Name: name.String(), Denied: finding.Strings(denied...)}
	some.Count, some.Total = uint64(len(denied)), uint64(len(denied)+passes)
	return shown.narrow(ResultSomeBackends, some, shown), nil
}

// overIPv6 returns the question for IPv6. It returns false unless the destination is an endpoint or a node by name, and
// the connection can have either family.
func overIPv6(q Question) (Question, bool) {
	to, hasTo := q.To.address(true)
	from, hasFrom := q.From.address(true)
	bothHaveIPv6 := hasTo && hasFrom && to.IsValid()
	if !bothHaveIPv6 || q.Protocol == policy.ProtoICMP {
		return q, false
	}
	_, _, ipv6, err := addresses(q)
	q.From.Addr, q.To.Addr = from, to
	return q, err == nil && !ipv6
}

// families is the first step. If only one of two families is denied, the answer is that denial.
func (r resolver) families(q Question) (*Answer, error) {
	q6, both := overIPv6(q)
	switch {
	case !both || q.IPVersion == 4:
		return r.reach(q)
	case q.IPVersion == 6:
		return r.reach(q6)
	}
	v4, err := r.reach(q)
	if err != nil || v4.Service != nil || v4.Result == ResultNoService {
		return v4, err
	}
	v6, err := r.address(q6)
	switch {
	case errors.Is(err, ErrFamily):
	case err != nil:
		return nil, err
	case v4.Allowed() && !v6.Allowed():
		return v6.narrow(ResultIPv6Denied, overAddress(finding.OnlyIPv6, v6), v6), nil
	case !v4.Allowed() && v6.Allowed():
		return v4.narrow(ResultIPv4Denied, overAddress(finding.OnlyIPv4, v6), v4), nil
	case v4.Result != v6.Result:
		v4.assumeIPv4(v6)
	}
	return v4, nil
}

// overAddress returns a finding about the address in an answer for IPv6.
func overAddress(kind finding.Kind[finding.Family], v6 *Answer) finding.Family {
	return finding.Family{Kind: kind, Server: v6.To.String(), IPv6: v6.To.Addr.String()}
}

// assumeIPv4 adds the answer for an IPv6 address, which has the same outcome for another reason.
func (a *Answer) assumeIPv4(v6 *Answer) {
	other := overAddress(finding.OverIPv6, v6)
	other.Outcome, other.Because = v6.outcome(), v6.Conclusion
	a.assume(other)
	for _, s := range []*Side{&v6.Egress, &v6.Ingress} {
		for _, rule := range s.Rules {
			a.cite(rule.Revision, "over IPv6, rule %s decides", rule)
		}
		for _, i := range s.Isolated {
			a.cite(i.Revision, "over IPv6, no rule of policy %s allows the peer", i.Policy)
		}
	}
}

// chosenFrontends answers for the frontends that the name of a service is taken for. They have the same kind.
func (r resolver) chosenFrontends(q Question, x *fsm.Service, c client, frontends []fsm.Frontend) (*Answer, error) {
	a, err := r.service(q, x, c, frontends)
	if err != nil || q.To.Name != "" {
		return a, err
	}
	if c.scope != abi.ScopeOutside || x.Set.Type != eventpb.ServiceType_LOAD_BALANCER || frontends[0].Kind == fsm.FrontendLoadBalancer {
		a.assume(ofFrontends(finding.Frontend, x, frontends))
		return a, nil
	}
	lacks := r.unanswered(q, x.Ref)
	lacks.cite(x.Revision, "service %s gets its addresses", x.Ref)
	noVIP := stateOf(finding.NoVIP, x.Ref)
	if x.Allocation != nil {
		for _, lost := range x.Allocation.Released {
			lacks.cite(lost.Revision, "service %s loses %s", x.Ref, lost.Addr)
		}
		noVIP.Detail = x.Allocation.Message
	}
	lacks.conclude(ResultNoService, noVIP)
	if !a.Allowed() {
		shut := ofFrontends(finding.FrontendShut, x, frontends)
		shut.Because = a.Conclusion
		lacks.assume(shut)
		return lacks, nil
	}
	lacks.assume(ofFrontends(finding.FrontendOpen, x, frontends))
	if frontends[0].Kind == fsm.FrontendNode {
		lacks.assume(finding.OtherBalancer)
	}
	return lacks, nil
}

// ofFrontends returns a finding about frontends of one kind and port.
func ofFrontends(kind finding.Kind[finding.Frontends], x *fsm.Service, frontends []fsm.Frontend) finding.Frontends {
	out := finding.Frontends{Kind: kind, Service: x.Ref.String()}
	for _, f := range frontends {
		out.Addresses = append(out.Addresses, f.Addr.String())
	}
	switch f := frontends[0]; f.Kind {
	case fsm.FrontendCluster:
		out.Type = "cluster IP"
	case fsm.FrontendLoadBalancer:
		out.Type = "load balancer address"
	case fsm.FrontendExternal:
		out.Type = "external IP"
	default:
		out.Type, out.Addresses = "node port", []string{fmt.Sprint(f.Port)}
	}
	return out
}
