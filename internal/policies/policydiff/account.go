package policydiff

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/policy"
)

// unanswered returns the statements that give no row for the parties that can answer for them.
func (s *standIns) unanswered(c *comparison, statements []statement) (rest []statement) {
	type end struct {
		spec      *policy.Spec
		subjects  *selector
		direction policy.Direction
	}
	isolated := map[end]bool{} // The rows of a new or dropped isolation have the allow rules of its spec as exceptions.
	for _, st := range statements {
		subjects, at := c.knownSubjects(st), end{st.of(), st.subjects, st.direction()}
		restricts := st.isolates || st.Section.Denies()
		switch {
		case st.allows() && isolated[at]:
		case restricts && len(subjects) > 0 && every(subjects, func(i int) bool { return c.parties[i].Forms[1-st.side] == nil }):
			// The rows of a workload that comes or goes have all that it can do.
		case slices.ContainsFunc(c.differences(st, subjects, c.knownPeers(st, s.peerSelector(st))), func(d difference) bool {
			return c.givesRow(st, d)
		}):
			isolated[at] = isolated[at] || st.isolates
		default:
			rest = append(rest, st)
		}
	}
	return rest
}

// ofChangedParties returns the statements that apply to a workload or node on one side only, because its labels or named
// ports change.
func (s *standIns) ofChangedParties(c *comparison, rules []*rule) (changed []statement) {
	if !slices.ContainsFunc(s.in.Peers, func(p Peer) bool { return p.isLasting() && p.Forms[Old] != p.Forms[New] }) {
		return nil
	}
	type key struct {
		*selector
		side  int
		named bool
	}
	found := map[key]bool{}
	changes := func(x *selector, side int, named bool) bool {
		k := key{x, side, named}
		if _, ok := found[k]; !ok {
			found[k] = slices.ContainsFunc(c.candidates(x, side), func(i int) bool {
				p := &c.parties[i]
				own, theirs := p.Forms[side], p.Forms[1-side]
				formDiffers := p.Kind != StandIn && theirs != nil && own != theirs
				if !formDiffers || !x.matches(own) {
					return false
				}
				return !x.matches(theirs) || (named && !slices.Equal(own.Ports, theirs.Ports))
			})
		}
		return found[k]
	}
	for _, r := range rules {
		for _, port := range r.ports() {
			named := port != nil && port.Name != ""
			if changes(r.subject, r.side, named && r.direction() == policy.Ingress) {
				for _, peers := range s.grouped(r.peers(), nil) {
					changed = append(changed, statement{r, port, r.subject, peers})
				}
				continue
			}
			for i, peers := 0, r.peers(); i < len(peers); i++ {
				x := s.ofPeer(&peers[i])
				if x == nil && peers[i].Entity.MatchesPods() {
					x = s.with(pods)
				}
				if x != nil && changes(x, r.side, named && r.direction() == policy.Egress) {
					changed = append(changed, statement{r, port, r.subject, peers[i : i+1]})
				}
			}
		}
	}
	return changed
}

// peerSelector returns the selector of a statement's peer, or else that of all pods.
func (s *standIns) peerSelector(st statement) *selector {
	if x := s.ofPeer(&st.these[0]); x != nil {
		return x
	}
	return s.with(pods)
}

// question is a statement that has given no row, with the stand-ins that can show what it does.
type question struct {
	statement
	subjectWitnesses, peerWitnesses []Peer
	// gap says why the statement may have an effect, even if the stand-ins show none.
	gap string
}

// ruleIndex finds the rules that may apply to the same subjects.
type ruleIndex struct {
	all         []*rule
	byNamespace map[string][]*rule // "" has those for several namespaces
	found       map[*selector][]*rule
}

func newRuleIndex(rules []*rule) *ruleIndex {
	x := &ruleIndex{all: rules, byNamespace: map[string][]*rule{}, found: map[*selector][]*rule{}}
	for _, r := range rules {
		x.byNamespace[r.subject.namespace()] = append(x.byNamespace[r.subject.namespace()], r)
	}
	return x
}

// related returns the rules that may apply to a connection to which a statement applies, whoever its peer is.
func (x *ruleIndex) related(st statement) (all []*rule) {
	if _, ok := x.found[st.subjects]; !ok {
		candidates, overlaps := x.all, map[*selector]bool{}
		if ns := st.subjects.namespace(); ns != "" {
			candidates = slices.Concat(x.byNamespace[ns], x.byNamespace[""])
		}
		x.found[st.subjects] = slices.DeleteFunc(slices.Clone(candidates), func(r *rule) bool {
			if _, ok := overlaps[r.subject]; !ok {
				overlaps[r.subject] = st.subjects.overlaps(r.subject)
			}
			return !overlaps[r.subject]
		})
	}
	for _, r := range x.found[st.subjects] {
		if r.direction() == st.direction() && slices.ContainsFunc(r.ports(), func(p *policy.Port) bool { return portsOverlap(p, st.port) }) {
			all = append(all, r)
		}
	}
	return all
}

// upsets reports whether a statement that has no effect can get one if a related rule applies too. Otherwise, what is
// allowed, denied or isolated for a pod stays so if the pod matches more selectors. But Pass takes back a decision,
// and at a port with HTTP or DNS rules it matters how wide the other rules are.
func (r *rule) upsets(st statement) bool {
	if r.tiered() {
		return true
	}
	narrowest := looksInside(st.port) && st.port.First == st.port.Last
	allowsWidely := st.allows() && !narrowest
	return (allowsWidely || st.isolates) &&
		slices.ContainsFunc(r.ports(), func(p *policy.Port) bool { return looksInside(p) && portsOverlap(p, st.port) })
}

// mayHide reports whether a related rule can be the reason why a statement has no effect, whatever is assumed.
func (r *rule) mayHide(st statement) bool {
	return r.tiered() || st.tiered() || st.isolates || (!r.isolates && (st.allows() || !r.allows()))
}

// repeated finds the rules of the other side that plainly say the same as a statement. whole reports whether one of them
// does so for all its subjects and peers. Otherwise, ends has those that do so for some subjects, or for some peers.
func (s *standIns) repeated(st statement, related []*rule) (ends [2]surroundings, whole bool) {
	own, x := st.actionAt(st.port), s.ofPeer(&st.these[0])
	anyWidth := !looksInside(st.port) && !slices.ContainsFunc(related, func(r *rule) bool { return r.upsets(st) })
	// A namespace may meet a selector on one side only.
	holds := func(narrow, wide *selector) bool {
		return narrow.implies(wide) && (!slices.ContainsFunc(wide.reqs, isOfNamespace) || len(s.relabelledNamespaces) == 0)
	}
	hasPeer := func(p policy.Peer) bool {
		if y := s.ofPeer(&p); x != nil && y != nil {
			return holds(x, y)
		}
		asWorld := p.Entity == policy.EntityWorld && st.these[0].CIDR.IsValid()
		if p.Entity == policy.EntityAll || asWorld {
			return true
		}
		return len(st.these) == 1 && s.keyOfPeer(&p) == s.keyOfPeer(&st.these[0])
	}
	for _, r := range related {
		if st.tiered() || r.side == st.side || !slices.ContainsFunc(r.ports(), func(p *policy.Port) bool {
			if r.actionAt(p) == own {
				return true
			}
			return anyWidth && p == nil && r.actionAt(nil) == st.actionAt(nil)
		}) {
			continue
		}
		switch subjects, peers := holds(st.subjects, r.subject), slices.ContainsFunc(r.peers(), hasPeer); {
		case subjects && peers:
			return ends, true
		case peers:
			ends[subjectEnd].repeating = append(ends[subjectEnd].repeating, r.subject)
		case subjects:
			ends[peerEnd].repeating = append(ends[peerEnd].repeating, s.ofPeers(r.Peers)...)
		}
	}
	return ends, false
}

// isRefused reports whether the other end refuses all connections of a statement, on both sides: its peers are pods of
// this cluster that a policy isolates, and no rule of theirs can admit its subjects.
func (s *standIns) isRefused(st statement, index *ruleIndex) bool {
	x := s.ofPeer(&st.these[0])
	if !s.in.Complete || x == nil || st.subjects.target != pods {
		return false
	}
	if !x.implies(s.with(pods, hasLabel(policy.KeyCluster, s.in.Cluster))) {
		return false
	}
	mayAdmit := func(p policy.Peer) bool {
		if y := s.ofPeer(&p); y != nil {
			return y.overlaps(st.subjects)
		}
		return p.Entity.MatchesPods() || p.Inside
	}
	var isolated [2]bool
	for _, r := range index.related(statement{rule: &rule{Rule: isolations[1-st.direction()]}, subjects: x, port: st.port}) {
		switch {
		case r.isolates:
			isolated[r.side] = isolated[r.side] || (!r.of().Audit && x.implies(r.subject))
		case (r.tiered() || r.allows()) && slices.ContainsFunc(r.peers(), mayAdmit):
			return false
		}
	}
	return isolated[Old] && isolated[New]
}

// question finds the witnesses of a statement. If it has no effect for them, whatever other policies do, it has none for any pod.
func (s *standIns) question(st statement, related []*rule, ends [2]surroundings) *question {
	var upsetting []*rule
	for _, r := range related {
		upsets := r.upsets(st)
		if upsets {
			upsetting = append(upsetting, r)
		}
		for end, selectors := range [2][]*selector{subjectEnd: {r.subject}, peerEnd: s.ofPeers(r.Peers)} {
			for _, x := range selectors {
				if upsets || r.mayHide(st) {
					ends[end].hiding.add(x, x)
				}
				if upsets {
					ends[end].exact.add(x, x)
				}
			}
		}
	}
	subjects, complete := s.witnesses(st.subjects, st.side, subjectEnd, &ends[subjectEnd])
	q := &question{statement: st, subjectWitnesses: subjects, gap: s.gap(st, related, upsetting)}
	for _, x := range s.peerSelectors(&st.these[0]) {
		found, all := s.witnesses(x, st.side, peerEnd, &ends[peerEnd])
		q.peerWitnesses, complete = append(q.peerWitnesses, found...), complete && all
	}
	if !complete {
		q.gap = cmp.Or(q.gap, "its selectors can be combined with those of other rules in too many ways")
	}
	return q
}

// peerSelectors returns selectors for the pods and nodes that a peer may match.
func (s *standIns) peerSelectors(p *policy.Peer) []*selector {
	x, apiServers := s.ofPeer(p), s.with(nodes, hasLabel(apiServerLabel, other))
	isNodeEntity := p.Entity == policy.EntityRemoteNode || p.Entity == policy.EntityKubeAPIServer
	switch {
	case x != nil && (x.target == nodes || !x.asksForReserved()):
		return []*selector{x}
	case p.Entity.MatchesPods() || p.Inside:
		return []*selector{s.with(pods), s.with(nodes), apiServers}
	case x != nil || p.NodeRanges != nil || isNodeEntity:
		return []*selector{s.with(nodes), apiServers}
	}
	return nil
}

// gap returns what stand-ins cannot tell about a statement, or "".
func (s *standIns) gap(st statement, related, upsetting []*rule) string {
	peer := &st.these[0]
	some := func(rules []*rule, has func(policy.Peer) bool) bool {
		return slices.ContainsFunc(rules, func(r *rule) bool { return slices.ContainsFunc(r.Peers, has) })
	}
	isNetwork := func(p policy.Peer) bool {
		anyIPv4 := p.CIDR.Bits() <= 0 && !p.CIDR.Addr().Is6()
		return p.NodeRanges != nil || (p.Inside && !anyIPv4)
	}
	isSelector := func(p policy.Peer) bool { return p.Selector != nil || p.Nodes != nil }
	isOtherNode := func(p policy.Peer) bool { return p.Entity == policy.EntityRemoteNode || p.Nodes != nil }
	hasOwnNode := func(p policy.Peer) bool { return p.Entity == policy.EntityHost || p.Entity.MatchesPods() }
	opposed := slices.DeleteFunc(slices.Clone(upsetting), func(r *rule) bool { return r.Section == st.Section && r.of().Tier == st.of().Tier })
	mayShareNumber := func(r *rule) bool {
		return slices.ContainsFunc(r.ports(), func(p *policy.Port) bool { return p != nil && portsOverlap(p, st.port) && p.Name != st.port.Name })
	}
	// Stand-ins have IPv4 addresses. So 0.0.0.0/0 hides a selector for them, but not for the IPv6 of real pods.
	onlyIPv4 := func(r *rule) bool {
		has := func(all netip.Addr) bool {
			return slices.ContainsFunc(r.Peers, func(p policy.Peer) bool { return p.Inside && p.CIDR == netip.PrefixFrom(all, 0) })
		}
		return has(netip.IPv4Unspecified()) && !has(netip.IPv6Unspecified())
	}
	rangeMayHideName := st.port != nil && st.port.Name != "" && s.ports.inRange
	toAPIServer := peer.Entity == policy.EntityKubeAPIServer && st.direction() == policy.Egress
	switch {
	case s.in.Unknown[peer.Key()] != "":
		return "the members of " + s.in.Unknown[peer.Key()] + " are not known"
	case st.subjects.target == pods && slices.ContainsFunc(st.subjects.reqs, isForeign):
		return "its policy selects no pods, but something that varve does not judge"
	case peer.Selector != nil && slices.ContainsFunc(s.ofPeer(peer).reqs, isForeign) && !s.ofPeer(peer).asksForReserved():
		return "its peer has a label that varve gives to nobody"
	case isNetwork(*peer) && some(opposed, isSelector), isSelector(*peer) && some(opposed, isNetwork),
		(isSelector(*peer) || peer.Entity.MatchesPods()) && slices.ContainsFunc(related, onlyIPv4):
		return "its effect depends on the addresses of pods and nodes"
	case rangeMayHideName, st.port != nil && slices.ContainsFunc(upsetting, mayShareNumber):
		return "its effect depends on the number of a named port"
	case toAPIServer && some(related, isOtherNode) && !some(related, hasOwnNode):
		return "its effect depends on where the API server runs"
	}
	return ""
}
