package policydiff

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// rule is a rule on one side. That a spec isolates a direction counts as a rule too, about all peers and ports.
type rule struct {
	*policy.Rule
	side     int
	policy   *policy.Policy
	spec     int
	subject  *selector
	isolates bool
	shared   bool // the other side has the same policy
}

var (
	everyPeer = []policy.Peer{{Entity: policy.EntityAll}}
	// isolations has the Rule of an isolation, by direction.
	isolations = [2]*policy.Rule{
		policy.Egress:  {Section: policy.SectionEgress, AnyPeer: true, AllPorts: true},
		policy.Ingress: {Section: policy.SectionIngress, AnyPeer: true, AllPorts: true},
	}
)

func (r *rule) of() *policy.Spec            { return &r.policy.Specs[r.spec] }
func (r *rule) direction() policy.Direction { return r.Section.Direction() }
func (r *rule) tiered() bool                { return r.of().Tier != policy.TierNetworkPolicy }
func (r *rule) allows() bool                { return !r.tiered() && !r.isolates && !r.Section.Denies() }

func (r *rule) peers() []policy.Peer {
	if r.AnyPeer {
		return everyPeer
	}
	return r.Peers
}

// ports returns the ports of the rule. nil stands for all.
func (r *rule) ports() (all []*policy.Port) {
	if r.AllPorts {
		return []*policy.Port{nil}
	}
	for i := range r.Ports {
		all = append(all, &r.Ports[i])
	}
	return all
}

// String names the rule for people.
func (r *rule) String() string {
	name := projections.RefOf(r.policy, r.spec, r.Rule).String()
	if r.isolates {
		name = fmt.Sprintf("%s, default deny of %s", r.policy.Ref, r.Section)
	}
	if r.side == Old && !r.shared {
		name += " (old)"
	}
	return name
}

// action is what a rule does at one port, to whichever subject and peer.
type action struct {
	tier            policy.Tier
	section         policy.Section
	isolates, audit bool
	yields          bool // see package policy
	port            string
}

func (r *rule) actionAt(p *policy.Port) action {
	a := action{tier: r.of().Tier, section: r.Section, isolates: r.isolates, audit: r.of().Audit}
	if p != nil {
		a.port, a.yields = p.String(), looksInside(p) && a.audit && !r.of().DefaultDeny[r.direction()]
		if p.L7 != nil {
			a.port += p.L7.Text()
		}
	}
	return a
}

// actions returns a text that is equal for rules that do the same to the peers that they match.
func (r *rule) actions() string {
	text := fmt.Append(nil, r.side, r.of().DefaultDeny)
	if r.tiered() {
		text = fmt.Append(text, r.String())
	}
	for _, p := range r.ports() {
		text = fmt.Append(text, r.actionAt(p))
	}
	return string(text)
}

func looksInside(p *policy.Port) bool { return p != nil && (p.L7 != nil || p.DNS != nil) }

// statement is the part of a rule that is about one port, and about one peer, some ranges, or some DNS names. So names
// and kinds of policies do not count, nor how rules are split, and their order only within a tier.
type statement struct {
	*rule
	port *policy.Port // nil for all
	// subjects and these are those of the rule, or fewer.
	subjects *selector
	these    []policy.Peer
}

// rules returns the rules of both sides. Those of tiers are in the order in which they are tried.
func (s *standIns) rules() (all []*rule) {
	sides := map[*policy.Policy]int{}
	for _, p := range slices.Concat(s.in.Policies[:]...) {
		sides[p]++
	}
	for side, policies := range s.in.Policies {
		first := len(all)
		for _, p := range policies {
			for i := range p.Specs {
				spec := &p.Specs[i]
				add := func(r *policy.Rule, isolates bool) {
					all = append(all, &rule{r, side, p, i, s.ofSubject(spec), isolates, sides[p] > 1})
				}
				for d, isolates := range spec.DefaultDeny {
					if isolates {
						add(isolations[d], true)
					}
				}
				for j := range spec.Rules {
					add(&spec.Rules[j], false)
				}
			}
		}
		slices.SortStableFunc(all[first:], func(a, b *rule) int { return policy.CompareSpecs(a.policy.Ref, a.of(), b.policy.Ref, b.of()) })
	}
	return all
}

// head is what statements with the same meaning have in common, besides their peers.
type head struct {
	action
	subject selectorKey
}

func (r *rule) headAt(p *policy.Port) head {
	return head{r.actionAt(p), selectorKey{r.subject.target, r.subject.text}}
}

// peerKey is equal for peers with the same meaning.
type peerKey struct {
	prefix netip.Prefix
	text   string
}

func (s *standIns) keyOfPeer(p *policy.Peer) peerKey {
	if x := s.ofPeer(p); x != nil {
		return peerKey{text: fmt.Sprint(x.target, x.text)}
	}
	if p.CIDR.IsValid() && !p.Inside && len(p.Except) == 0 {
		return peerKey{prefix: p.CIDR}
	}
	return peerKey{text: p.Key()}
}

// changedStatements returns the statements that only one side makes, or whose place in a tier or whose namespaces change.
// The isolation of a spec comes before its rules.
func (s *standIns) changedStatements(rules []*rule) (changed []statement) {
	var lists table[listID, []policy.Peer]
	made := [2]map[head][]int{{}, {}} // the numbers of lists of peers
	for _, r := range rules {
		for _, port := range r.ports() {
			if !r.shared || r.tiered() {
				h := r.headAt(port)
				made[r.side][h] = append(made[r.side][h], lists.add(idOf(r.peers()), r.peers()))
			}
		}
	}
	// Many rules may have the ranges of one large group, so each comparison of lists is made once.
	type comparisonOf struct{ list, others int }
	var others table[string, map[peerKey]bool]
	othersOf, missing := [2]map[head]int{{}, {}}, map[comparisonOf][][]policy.Peer{}
	missingAt := func(r *rule, h head) [][]policy.Peer {
		n, ok := othersOf[r.side][h]
		if !ok {
			n = others.add(fmt.Sprint(made[1-r.side][h]), nil)
			othersOf[r.side][h] = n
		}
		if others.values[n] == nil {
			others.values[n] = map[peerKey]bool{}
			for _, list := range made[1-r.side][h] {
				for i := range lists.values[list] {
					others.values[n][s.keyOfPeer(&lists.values[list][i])] = true
				}
			}
		}
		key := comparisonOf{lists.add(idOf(r.peers()), r.peers()), n}
		if _, ok := missing[key]; !ok {
			missing[key] = s.grouped(r.peers(), others.values[n])
		}
		return missing[key]
	}
	for _, r := range rules {
		for _, port := range r.ports() {
			if !r.shared {
				h := r.headAt(port)
				for _, peers := range missingAt(r, h) {
					changed = append(changed, statement{r, port, r.subject, peers})
				}
				if made[1-r.side][h] == nil {
					continue
				}
			}
			changed = append(changed, s.inNamespaces(r, port)...)
		}
	}
	return append(changed, s.reordered(rules)...)
}

// grouped returns the peers of statements, without some.
func (s *standIns) grouped(peers []policy.Peer, without map[peerKey]bool) (groups [][]policy.Peer) {
	var ranges, names []policy.Peer
	for i := range peers {
		switch p := &peers[i]; {
		case without[s.keyOfPeer(p)]:
		case p.CIDR.IsValid() && !p.Inside && s.in.RangeNames[p.CIDR] == "":
			ranges = append(ranges, *p)
		case p.FQDN != policy.FQDNSelector{}:
			names = append(names, *p)
		default:
			groups = append(groups, peers[i:i+1])
		}
	}
	return slices.DeleteFunc(append(groups, ranges, names), func(g []policy.Peer) bool { return g == nil })
}

// relabelled returns the namespaces whose labels change.
func (in *Input) relabelled() (names []string) {
	for _, side := range in.Namespaces {
		for name := range side {
			if !maps.Equal(in.Namespaces[Old][name], in.Namespaces[New][name]) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// inNamespaces returns the statements that a rule makes only on its side, because of the labels of some namespaces.
func (s *standIns) inNamespaces(r *rule, port *policy.Port) (changed []statement) {
	for _, x := range s.relabelled(r.subject, r.side) {
		for _, peers := range s.grouped(r.peers(), nil) {
			changed = append(changed, statement{r, port, x, peers})
		}
	}
	for i := 0; len(s.relabelledNamespaces) > 0 && i < len(r.Peers); i++ {
		if p := r.Peers[i].Selector; p != nil {
			for _, x := range s.relabelled(s.of(p, pods), r.side) {
				changed = append(changed, statement{r, port, r.subject, []policy.Peer{{Selector: x.Selector}}})
			}
		}
	}
	return changed
}

// reordered returns the statements of tiers that now come before one with another action, and came after it.
func (s *standIns) reordered(rules []*rule) (changed []statement) {
	type key struct {
		head
		peerKey
	}
	var sides [2]table[key, statement]
	for _, r := range rules {
		for i := 0; r.tiered() && i < len(r.peers()); i++ {
			for _, port := range r.ports() {
				sides[r.side].add(key{r.headAt(port), s.keyOfPeer(&r.peers()[i])}, statement{r, port, r.subject, r.peers()[i : i+1]})
			}
		}
	}
	type place struct {
		tier    policy.Tier
		section policy.Section
	}
	was := map[int]int{} // the old position, by the new one
	for k, n := range sides[New].numbers {
		if old, ok := sides[Old].numbers[k]; ok {
			was[n] = old
		}
	}
	earliest := map[place]int{} // the lowest old position among the statements that now come later
	for n, st := range slices.Backward(sides[New].values) {
		old, ok := was[n]
		if !ok {
			continue
		}
		own := place{st.of().Tier, st.Section}
		for p, first := range earliest {
			competes := p != own && p.tier == own.tier && p.section.Direction() == st.direction()
			if competes && first < old {
				changed = append(changed, st)
				break
			}
		}
		if first, ok := earliest[own]; !ok || old < first {
			earliest[own] = old
		}
	}
	return changed
}
