package policies

import (
	"cmp"
	"math"
	"net/netip"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// maxRemembered limits how many distinct flows an Evaluator remembers.
const maxRemembered = 50_000

// UsageEvaluator finds the rules that the connections of a node have used. It is not safe for concurrent use.
type UsageEvaluator struct {
	// Uses is the result so far.
	Uses *varvev1.RuleUses

	history  *UsageHistory
	node     string
	trial    *projections.Trial
	legend   *projections.Legend
	judged   map[flows.Key]credits
	effects  map[effectKey]projections.TrialEffect
	matchers map[string]matcher // by the text of their rules
}

// effectKey is a case with only one rule, or with all if that is zero.
type effectKey struct {
	of   *projections.TrialCase
	only projections.RuleRef
}

// matcher matches requests without their headers.
type matcher struct {
	*policy.L7Matcher
	texts []string // of its HTTP rules, as the record has them
}

// credits are the times, in the messages of Judge.Uses, that a flow advances. They are nil if the flow's endpoints
// are unknown.
type credits []*int64

// Evaluator returns an Evaluator for the connections that a node has seen.
func (h *UsageHistory) Evaluator(node string) *UsageEvaluator {
	trial, _ := h.trial(math.MinInt64)
	return &UsageEvaluator{
		Uses:    &varvev1.RuleUses{Rules: map[string]*varvev1.RuleUse{}},
		history: h, node: node, trial: trial, legend: projections.NewLegend(h.View, nil, node),
		judged: map[flows.Key]credits{}, effects: map[effectKey]projections.TrialEffect{}, matchers: map[string]matcher{},
	}
}

// Recorded adds a flow of the record.
func (j *UsageEvaluator) Recorded(f *flows.Flow) error {
	// A refused request uses no rule. Its connection is a flow of its own.
	droppedByNoRule := f.Verdict == flows.Dropped && (!f.Reason.ByPolicy() || f.Request.Protocol != "")
	if !f.Src.IsValid() || !f.Dst.IsValid() || droppedByNoRule {
		return nil
	}
	key := f.Key
	key.Row, key.Request.Status = 0, 0
	if key.Request.IsDNS() {
		key.Request = flows.Request{} // a DNS rule is used as a whole
	}
	all, err := j.credits(key, false)
	if (all == nil || f.Spread.Varies&flows.VariesNames != 0) && err == nil {
		// Then the recorded names are the best that is known.
		all = slices.Clip(all)
		for _, rule := range f.Rules {
			all = append(all, &j.use(rule).LastUnixNs)
		}
		if f.LastNS >= j.history.fromNS {
			j.Uses.Unjudged += f.Count
		}
	}
	for _, ns := range all {
		*ns = max(*ns, f.LastNS)
	}
	return err
}

// Open adds a connection that was open at the time nowNS.
func (j *UsageEvaluator) Open(key flows.Key, nowNS int64) error {
	all, err := j.credits(key, true)
	for _, ns := range all {
		*ns = max(*ns, nowNS)
	}
	return err
}

// endpointAt returns the endpoint that has an address now, or nil.
func (j *UsageEvaluator) endpointAt(a netip.Addr) *fsm.Endpoint {
	e, _ := j.legend.EndpointAt(a)
	return e
}

func (j *UsageEvaluator) use(rule string) *varvev1.RuleUse {
	if j.Uses.Rules[rule] == nil {
		j.Uses.Rules[rule] = new(varvev1.RuleUse)
	}
	return j.Uses.Rules[rule]
}

// end is one end of a flow.
type end struct {
	addr     netip.Addr
	name     string
	identity uint32
	// lives has all labels that an endpoint of this name has had. Its connections may need a rule for any of them.
	lives []*life
}

func (j *UsageEvaluator) end(addr netip.Addr, name string, identity uint32) (e end, known bool) {
	if name == "" {
		// A container has no name in the record before it is adopted.
		if at := j.endpointAt(addr); at != nil && at.Adopted {
			name = at.Ref.String()
		}
	}
	e = end{addr, name, identity, j.history.byName[name]}
	if len(e.lives) == 0 {
		for _, w := range j.history.byID[identity] {
			e.lives = append(e.lives, &life{workload: w, remote: true})
		}
	}
	return e, len(e.lives) > 0 || (name == "" && identity < abi.IdentityFirstDynamic)
}

// credits judges both directions of a flow, since a connection within a node is recorded only once. The Key of an open
// connection has no Verdict.
func (j *UsageEvaluator) credits(f flows.Key, open bool) (credits, error) {
	if all, ok := j.judged[f]; ok {
		return all, nil
	}
	src, srcKnown := j.end(f.Src, f.SrcName, f.SrcIdentity)
	dst, dstKnown := j.end(f.Dst, f.DstName, f.DstIdentity)
	if !srcKnown || !dstKnown {
		return nil, nil
	}
	all := credits{}
	for _, side := range []struct {
		direction      policy.Direction
		subject, other end
	}{{policy.Egress, src, dst}, {policy.Ingress, dst, src}} {
		for _, l := range j.subjects(side.subject, side.other) {
			if l.workload != nil && policy.IsPortless(f.Protocol) {
				continue // only the rules of a node decide about these
			}
			peers, err := j.peers(l.node, side.subject, side.other)
			if err != nil {
				return nil, err
			}
			s, err := j.trial.Subject(l.node, l.workload, side.direction)
			if err != nil {
				return nil, err
			}
			for _, p := range peers {
				more, err := j.credit(&f, open, side.direction, s, p)
				if err != nil {
					return nil, err
				}
				all = append(all, more...)
			}
		}
	}
	if len(j.judged) >= maxRemembered {
		clear(j.judged)
	}
	j.judged[f] = all
	return all, nil
}

// subjects returns those at one end whose policies apply to a connection with the other. A life without a workload is
// the node itself.
func (j *UsageEvaluator) subjects(e, other end) []*life {
	if len(e.lives) > 0 {
		if e.addr == other.addr {
			return nil // an endpoint can always reach itself
		}
		return slices.DeleteFunc(slices.Clone(e.lives), func(l *life) bool { return l.remote })
	}
	n, ok := j.history.View.Node(j.node)
	isHost := e.identity == abi.IdentityHost || (ok && slices.Contains(n.Addresses, e.addr))
	ownContainer := len(other.lives) > 0 && !slices.ContainsFunc(other.lives, func(l *life) bool { return l.node != j.node })
	if !isHost || (ownContainer && !j.history.View.Corrected(fsm.CorrectionStrictHostFirewall)) {
		return nil
	}
	return []*life{{node: j.node}}
}

// peers returns what the other end is for a subject on a node.
func (j *UsageEvaluator) peers(node string, subject, other end) (peers []projections.TrialPeer, err error) {
	for _, l := range other.lives {
		peers = append(peers, projections.TrialPeer{Workload: l.workload, Addr: other.addr})
	}
	if len(peers) > 0 {
		return peers, nil
	}
	number, err := j.trial.PeerAt(node, other.addr)
	seen := uint64(other.identity)
	if other.identity == abi.IdentityWorld {
		seen = abi.WorldPeer(other.addr.Is6())
	}
	// An address can mislead: a client of a service may come with the address of the node that passed it on.
	// A recorder's log lacks some addresses of the CNI, such as that of its proxy for Ingress.
	recordKnows := node == j.node || (j.node == recorded.Node && abi.IsWorld(abi.BaseClass(number)))
	if recordKnows && seen != 0 && seen != abi.BaseClass(number) {
		number = seen
	}
	return []projections.TrialPeer{{Number: number, Names: j.history.learned[learnedKey{subject.name, other.addr}]}}, err
}

func (j *UsageEvaluator) effect(k effectKey) projections.TrialEffect {
	e, ok := j.effects[k]
	if !ok {
		e = k.of.Effect(func(r projections.RuleRef) bool { return r == k.only || k.only == projections.RuleRef{} })
		j.effects[k] = e
	}
	return e
}

// credit returns the credits of the rules of one subject.
func (j *UsageEvaluator) credit(
	f *flows.Key, open bool, d policy.Direction, s *projections.TrialSubject, p projections.TrialPeer,
) (all credits, err error) {
	c := s.Case(p, f.Protocol, f.Port)
	effect := j.effect(effectKey{of: c})
	here := f.Direction == abi.Direction(d)
	passed := f.Verdict != flows.Dropped || (!here && d == policy.Egress)
	unnamedPeer := p.Workload == nil && len(p.Names) == 0
	guessed := passed && effect.Reason == abi.PolicyDefaultDeny && unnamedPeer
	if guessed { // the client may have learned the address unseen, before it had a DNS rule
		p.AnyName = true
		c = s.Case(p, f.Protocol, f.Port)
		effect = j.effect(effectKey{of: c})
	}
	for _, r := range c.Rules {
		agrees := r.Section.Denies() == (effect.Reason == abi.PolicyDenied) && (r.Section.Denies() || effect.Reason == abi.Forwarded)
		counts := agrees || effect.Audited || r.Section.Passes()
		if r.Implicit != "" || !counts {
			continue
		}
		use := j.use(r.String())
		denied := f.Verdict == flows.Audited || (f.Verdict == flows.Dropped && here)
		switch {
		case r.Section.Passes(), isTiered(r) && !r.Section.Denies() && passed:
			all = append(all, &use.LastUnixNs)
		case r.Section.Denies() && denied:
			all = append(all, &use.LastUnixNs)
		case r.Section.Denies(), !passed, guessed && !open:
			all = append(all, &use.WouldUnixNs)
		case open || effect.Requests == "":
			all = append(all, &use.LastUnixNs)
		default:
			ok, err := j.allows(j.effect(effectKey{c, r}).Requests, &f.Request)
			if err != nil {
				return nil, err
			}
			all = append(all, &use.PortUnixNs)
			if ok {
				all = append(all, &use.LastUnixNs)
			}
		}
	}
	return all, nil
}

// allows reports whether the requests of one rule include a recorded one. The record has neither headers nor
// queries, so it ignores headers, and believes the record if that names the rule.
func (j *UsageEvaluator) allows(requests string, r *flows.Request) (bool, error) {
	if requests == "" || r.Protocol == "" {
		return requests == "", nil
	}
	if flows.CutFields(r) != nil { // each rule may have allowed the whole request
		return true, nil
	}
	for text := range strings.SplitSeq(requests, "\n") {
		m, err := j.matcher(text)
		if err != nil {
			return false, err
		}
		request := &policy.HTTPRequest{Method: r.Method, Path: r.Path, Host: r.Host, Header: func(string) []string { return nil }}
		switch {
		case slices.Contains(m.texts, r.Rule),
			r.Method == "" && m.ServerName(r.Host).Allowed,
			r.Method != "" && m.Request(request).Allowed:
			return true, nil
		}
	}
	return false, nil
}

func (j *UsageEvaluator) matcher(text string) (matcher, error) {
	m, ok := j.matchers[text]
	if ok {
		return m, nil
	}
	rules, err := policy.ParseL7Rules(text)
	if err != nil {
		return m, err
	}
	for i := range rules.HTTP {
		m.texts = append(m.texts, rules.HTTP[i].Masked(), rules.HTTP[i].String())
		rules.HTTP[i].Headers = nil
	}
	m.L7Matcher, err = rules.Matcher()
	if err == nil {
		j.matchers[text] = m
	}
	return m, err
}

// AddUsage adds the uses of one node to a sum.
func AddUsage(sum, of *varvev1.RuleUses) {
	if sum.Rules == nil {
		sum.Rules = map[string]*varvev1.RuleUse{}
	}
	sum.Unjudged += of.GetUnjudged()
	for rule, u := range of.GetRules() {
		s := cmp.Or(sum.Rules[rule], new(varvev1.RuleUse))
		s.LastUnixNs = max(s.LastUnixNs, u.GetLastUnixNs())
		s.WouldUnixNs = max(s.WouldUnixNs, u.GetWouldUnixNs())
		s.PortUnixNs = max(s.PortUnixNs, u.GetPortUnixNs())
		sum.Rules[rule] = s
	}
}
