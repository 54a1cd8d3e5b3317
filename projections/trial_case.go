package projections

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// TrialSubject is one direction of a workload or a node in a [Trial].
type TrialSubject struct {
	Specs  []TrialSpec // those that select it
	Always bool        // its node isolates it, whatever the policies say

	name  string // for errors
	trial *Trial
	env   env
	peers *trialPeers
	rules *ruleSet
	table *table                // has only the rules and items
	cases map[string]*TrialCase // the results of Case, by key
}

// TrialSpec is a spec of a policy.
type TrialSpec struct {
	Policy *fsm.Policy
	Index  int
}

// TrialCase is a connection of a subject.
type TrialCase struct {
	// Rules are all rules that name its peer and its port, whether or not they decide.
	Rules []RuleRef

	subject *TrialSubject
	rules   []int // positions of Rules in the subject's table
	class   *class
	learned []NameSet
	port    portPrefix
}

// TrialEffect is what policies do with a connection. It ignores the audit mode of nodes and endpoints.
type TrialEffect struct {
	Reason  abi.Reason // abi.Forwarded, or why it is dropped
	Audited bool       // it passes in spite of Reason, because of a policy in audit mode
	// AsksDNS says that it goes to the DNS proxy, which allows only Names.
	AsksDNS bool
	Names   NameSet
	// Requests are the allowed requests, one [RequestRules] on each line; "" if all are.
	Requests string
}

// Case returns the case of a connection with a peer. port is the type for ICMP and ICMPv6. Connections with the
// same rules and effects share a case, so callers can remember its effects.
func (s *TrialSubject) Case(p TrialPeer, protocol uint8, port uint16) *TrialCase {
	c := &class{base: abi.BaseClass(p.Number)}
	if s.rules.direction == policy.Ingress {
		p.Number = abi.IngressPeer(p.Number)
	}
	at, known := s.peers.byNumber[p.Number]
	if p.Workload != nil {
		c.tokens = s.tokensOf(s.trial.marker.of(alone(p.Addr)))
		c.base = abi.BaseClass(uint64(p.Workload.Identity.ID))
		at, known = s.trial.position[p.Workload]
		at += s.peers.firstWorkload
	}
	for key, it := range s.rules.items {
		all := s.peers.matchesOf(key, it)
		i, _ := slices.BinarySearchFunc(all, at, func(m match, at int) int { return cmp.Compare(m.peer, at) })
		for ; known && i < len(all) && all[i].peer == at; i++ {
			c.tokens = append(c.tokens, token{key, all[i].port})
		}
	}
	slices.SortFunc(c.tokens, compareTokens)
	var learned []NameSet
	if abi.IsWorld(c.base) {
		learned = slices.DeleteFunc(s.table.learnedSets(), func(set NameSet) bool {
			return !p.AnyName && !slices.ContainsFunc(p.Names, set.Matches)
		})
	}
	one := s.newCase(c, learned, s.claims(c, learned), portPrefix{protocol, 16, port})
	key := one.key()
	s.cases[key] = cmp.Or(s.cases[key], one)
	return s.cases[key]
}

// tokensOf returns the tokens of a workload's marks.
func (s *TrialSubject) tokensOf(marks []string) (tokens []token) {
	for _, mark := range marks {
		if _, ok := s.rules.items[mark]; ok {
			tokens = append(tokens, token{item: mark})
		}
	}
	return tokens
}

// maxCaseSteps limits how often [TrialSubject.Cases] compares a port with a claim.
const maxCaseSteps = 1 << 30

// Cases returns a case for each kind of connection to which some rule applies. Every such connection has the same
// rules and effects as one of them. The error is ErrTooLarge.
func (s *TrialSubject) Cases() ([]*TrialCase, error) {
	var out []*TrialCase
	steps := 0
	seen := map[string]bool{}
	names := s.nameCases()
	for _, c := range s.classes() {
		for _, learned := range names {
			if len(learned) > 0 && !abi.IsWorld(c.base) {
				break
			}
			claims := s.claims(c, learned)
			ports := borders(claims)
			steps += len(ports) * len(claims)
			if steps > maxCaseSteps {
				return nil, fmt.Errorf("%s: %w to try each peer with each port; use fewer of them in a rule", s.name, ErrTooLarge)
			}
			for _, port := range ports {
				one := s.newCase(c, learned, claims, port)
				if key := one.key(); len(one.rules) > 0 && !seen[key] {
					seen[key] = true
					out = append(out, one)
				}
			}
		}
	}
	return out, nil
}

// classes returns the base classes, and the classes into which the subject's items divide the peers.
func (s *TrialSubject) classes() []*class {
	tokens := map[int][]token{}
	for _, key := range slices.Sorted(maps.Keys(s.rules.items)) {
		for _, m := range s.peers.matchesOf(key, s.rules.items[key]) {
			tokens[m.peer] = append(tokens[m.peer], token{key, m.port})
		}
	}
	var out []*class
	for _, base := range rowBases {
		out = append(out, &class{base: base})
	}
	seen := map[string]bool{}
	add := func(base uint64, tokens []token) {
		c := &class{base: base, tokens: tokens}
		slices.SortFunc(c.tokens, compareTokens)
		if key := c.content().b; len(tokens) > 0 && !seen[string(key)] {
			seen[string(key)] = true
			out = append(out, c)
		}
	}
	for _, marks := range s.trial.podMarks {
		add(basePod, s.tokensOf(marks))
		for _, at := range slices.Sorted(maps.Keys(tokens)) {
			if at < s.peers.firstWorkload {
				add(s.peers.bases[at], tokens[at])
			} else {
				add(s.peers.bases[at], append(s.tokensOf(marks), tokens[at]...))
			}
		}
	}
	return out
}

// nameCases returns the sets of names in which an address may be: first none; for each selector, the sets that
// certainly have all its names; and all sets.
func (s *TrialSubject) nameCases() [][]NameSet {
	out, sets := [][]NameSet{nil}, s.table.learnedSets()
	for _, set := range sets {
		for _, text := range set.Selectors() {
			out = append(out, slices.DeleteFunc(slices.Clone(sets), func(other NameSet) bool {
				has := other.Selectors()
				covers := slices.Contains(has, text) || slices.Contains(has, string(EveryName))
				return !covers && (strings.Contains(text, "*") || !other.Matches(text))
			}))
		}
	}
	if len(sets) > 1 {
		out = append(out, sets)
	}
	return out
}

// claims returns the ports that each rule names for a peer of class c, whose address is in some sets of names.
func (s *TrialSubject) claims(c *class, learned []NameSet) (claims []claim) {
	for i, r := range s.table.rules {
		isItem := func(t token) bool { _, ok := slices.BinarySearch(r.items, t.item); return ok }
		if r.matchesWithoutItems(c) || slices.Contains(learned, r.learned) || slices.ContainsFunc(c.tokens, isItem) {
			claims = r.claimNodes(claims, i)
		}
		for _, key := range r.named {
			for _, port := range c.ports(key) {
				claims = append(claims, claim{node: portPrefix{s.rules.items[key].protocol, 16, port}, rule: i})
			}
		}
	}
	return claims
}

// borders returns the first port of each range in which the same claims hold.
func borders(claims []claim) (out []portPrefix) {
	for _, c := range claims {
		// No rule can name the protocol 255, so it stands for all that no other claim names.
		out = append(out, portPrefix{cmp.Or(c.node.protocol, math.MaxUint8), 16, c.node.port})
		if last := c.node.port | uint16(0xffff>>c.node.bits); last < math.MaxUint16 {
			out = append(out, portPrefix{c.node.protocol, 16, last + 1})
		}
	}
	slices.SortFunc(out, comparePortPrefixes)
	return slices.Compact(out)
}

func (s *TrialSubject) newCase(c *class, learned []NameSet, claims []claim, port portPrefix) *TrialCase {
	out := &TrialCase{subject: s, class: c, learned: learned, port: port}
	for _, x := range claims {
		holds := x.node.isRoot() || (x.node.protocol == port.protocol && x.node.port == maskPort(port.port, int(x.node.bits)))
		if holds && !slices.Contains(out.rules, x.rule) {
			out.rules = append(out.rules, x.rule)
			out.Rules = append(out.Rules, s.table.rules[x.rule].ref)
		}
	}
	out.Rules = slices.Compact(out.Rules) // a rule for the API server is followed by one for its service
	return out
}

// key is equal for cases of a subject that have the same effects.
func (c *TrialCase) key() string {
	var key content
	looksInside := false
	for _, i := range c.rules {
		key.num(uint64(i))
		looksInside = looksInside || c.subject.table.rules[i].asksDNS() || c.subject.table.rules[i].asksL7()
	}
	if looksInside {
		key.num(uint64(c.port.protocol)<<16 | uint64(c.port.port)).str(string(c.class.content().b)).num(uint64(len(c.learned)))
	}
	return string(key.b)
}

// Effect builds the rows for the rules that keep accepts, and returns what they decide. The subject stays isolated
// if it is.
func (c *TrialCase) Effect(keep func(RuleRef) bool) TrialEffect {
	s, ids := c.subject, newIDs("")
	rs := &ruleSet{direction: s.rules.direction, items: s.rules.items, enforced: s.rules.enforced, audited: s.rules.audited}
	for _, i := range c.rules {
		if r := s.table.rules[i]; keep(r.ref) {
			rs.rules, rs.tiered = append(rs.rules, r), rs.tiered || r.tiered()
		}
	}
	rows := trialRows{class: c.class.base, rows: map[abi.PolicyKey]namedRow{}}
	sc := &scope{direction: rs.direction, tiered: rs.tiered, items: rs.items}
	if len(c.class.tokens) > 0 {
		rows.class = sc.classID(c.class, ids)
		sc.classes = []*class{{id: rows.class, base: c.class.base, tokens: c.class.tokens}}
	}
	t := s.env.newTable(rs, sc, ids)
	for row := range t.rows(ids) {
		rows.rows[row.Key] = row
	}
	ref := (&subject{table: t, enforced: s.rules.enforced, audited: s.rules.audited}).ref()
	q := abi.Question{Direction: abi.Direction(rs.direction), Peer: c.class.base, Protocol: c.port.protocol, Port: c.port.port}
	d := abi.Decide(rows, &ref, q, func() (classes []uint64) {
		for _, set := range c.learned {
			classes = append(classes, ids.learnedClass(set))
		}
		return classes
	})
	var out TrialEffect
	out.Reason, out.Audited, _ = d.Outcome(ref.Flags)
	if d.Verdict != abi.VerdictAllow {
		return out
	}
	out.AsksDNS = d.DNS != nil
	if out.AsksDNS {
		out.Names = rows.rows[d.DNS.Key].names
	}
	var requests []string
	for _, row := range d.L7 {
		requests = append(requests, string(rows.rows[row.Key].requests))
	}
	if !slices.Contains(requests, everyRequest) {
		out.Requests = strings.Join(sortedUnique(requests), "\n")
	}
	return out
}

var everyRequest = (&policy.L7Rules{Every: true}).Text()

// trialRows lets abi.Decide read the rows for one peer.
type trialRows struct {
	class uint64
	rows  map[abi.PolicyKey]namedRow
}

func (t trialRows) Class(abi.ClassKey) (abi.ClassValue, bool) {
	return abi.ClassValue{Class: t.class}, true
}

func (t trialRows) Policy(k abi.PolicyKey) (v abi.PolicyValue, ok bool) {
	row, ok := t.rows[k]
	if ok {
		v = row.Value
	}
	return v, ok
}
