package verdict

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Name is the answer for a DNS name. It comes in addition to the answer for one of its
// addresses.
type Name struct {
	// Selected are the rules of the subject that select the name.
	Selected []Rule
	// Known are the addresses that the subject has learned for the name. Passes says for
	// each whether a connection to it is allowed, by any rule.
	Known  []LearnedAddress
	Passes []bool
	// Judged is the known address that the answer is about. It is the zero Addr if no
	// address is known; then the answer is about an address in the world that no rule
	// names.
	Judged netip.Addr
	// Asked is the name, as in [Party.Name].
	Asked string
	// Query says what happens to the subject's DNS query for the name. Only [Reach] sets it.
	Query Query
}

// maxName is the longest DNS name, in characters (RFC 1035, 2.3.4).
const maxName = 253

func dnsName(s string) (Party, error) {
	name := strings.ToLower(strings.TrimSuffix(s, "."))
	if name == "" || len(name) > maxName || strings.ContainsFunc(name, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < '0' || r > '9') && !strings.ContainsRune("-_.", r)
	}) || strings.Contains(name, "..") || name[0] == '.' {
		return Party{}, fmt.Errorf("%q: %w; give NAMESPACE/NAME of an endpoint, an address, reserved:IDENTITY or a DNS name", s, ErrParty)
	}
	p := Party{Name: name + ".", Service: serviceOfName(name), spelling: relative}
	if strings.HasSuffix(s, ".") {
		p.spelling = absolute
	}
	return p, nil
}

// askName answers for an address that the subject has learned for the name: the first one
// that it may reach, else the first that has not expired. If there is none, it answers for
// an address in the world that no rule names.
func askName(view fsm.View, q Question, ask func(Question) (*Answer, error)) (*Answer, error) {
	name := &Name{Asked: q.To.Name, Selected: rulesSelectingName(view, q)}
	var answer *Answer
	if e := q.From.Endpoint; e != nil {
		otherName := func(f LearnedAddress) bool { return f.Name != q.To.Name }
		name.Known = MergeLearned(LearnedAs(view, e, q.To.Name), slices.DeleteFunc(slices.Clone(q.ExtraLearned), otherName))
	}
	name.Passes = make([]bool, len(name.Known))
	for i, f := range name.Known {
		asked := q
		asked.To = partyAt(view, f.Addr)
		a, err := ask(asked)
		if errors.Is(err, ErrFamily) {
			continue
		}
		if err != nil {
			return nil, err
		}
		name.Passes[i] = a.Allowed()
		if f.ExpiresNS > cmp.Or(q.TimeNS, view.TimeNS()) && (answer == nil || !answer.Allowed() && a.Allowed()) {
			answer, name.Judged = a, f.Addr
		}
	}
	if answer == nil {
		asked, err := q, error(nil)
		asked.To = Party{Identity: abi.IdentityWorld}
		if answer, err = ask(asked); err != nil {
			return nil, err
		}
	}
	if answer.Name = name; answer.Service == nil {
		answer.Question = q
	}
	return answer, nil
}

// rulesSelectingName returns the egress rules of the subject that select the name and the port, in
// the order of policies.
func rulesSelectingName(view fsm.View, q Question) (out []Rule) {
	for ref, r := range egressRules(view, q.From.Endpoint) {
		if selects(r, q) {
			out = append(out, ref)
		}
	}
	return out
}

// egressRules yields the egress rules of the specs that select an endpoint, which may be nil, in the order of policies.
func egressRules(view fsm.View, e *fsm.Endpoint) iter.Seq2[Rule, *policy.Rule] {
	return func(yield func(Rule, *policy.Rule) bool) {
		if e == nil {
			return
		}
		id, ok := view.Identity(e.Identity)
		if !ok {
			return
		}
		open := view.Corrected(fsm.CorrectionL7WithoutIsolation) && view.Enforcement(e.Node) != fsm.EnforceAlways &&
			len(isolations(view, view.Policies(), policy.Egress, e, false)) == 0
		for p := range view.Policies() {
			for i := range p.Policy.Specs {
				spec := &p.Policy.Specs[i]
				if !spec.Selects(id.Labels) {
					continue
				}
				for j := range spec.Rules {
					r := &spec.Rules[j]
					if open {
						r = policy.EgressRule(spec, r)
					}
					if r.Section.Direction() == policy.Egress && !yield(Rule{projections.RefOf(p.Policy, i, r), p.Revision}, r) {
						return
					}
				}
			}
		}
	}
}

func selects(r *policy.Rule, q Question) bool {
	name := func(p policy.Peer) bool { return p.FQDN.Matches(q.To.Name) }
	port := func(p policy.Port) bool {
		return p.Name == "" && p.Protocol == q.Protocol && p.First <= q.Port && q.Port <= p.Last
	}
	return slices.ContainsFunc(r.Peers, name) && (r.AllPorts || slices.ContainsFunc(r.Ports, port))
}
