package projections

import (
	"cmp"
	"maps"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// scope is a fixed set of items for one direction. An item is something by which rules
// distinguish peers. The scope also has the classes into which its items divide the present
// peers.
type scope struct {
	id        uint64 // 0: no items, so no classes
	direction policy.Direction
	tiered    bool // of tables with tiers
	items     map[string]item
	keys      []string // of items, sorted
	classes   []*class // ascending by id
	members   []member // in the order of the universe
}

// class has the peers that match the same items and have the same base class.
type class struct {
	id     uint64
	base   uint64
	tokens []token // sorted; none for a base class
	// learned, if set, are the DNS names whose addresses belong to the class. Then the
	// class has no tokens, and its base is abi.ClassAny.
	learned NameSet
}

type member struct {
	peer  int
	class *class
}

// ports returns the port numbers that peers of c have for a named port.
func (c *class) ports(key string) []uint16 {
	var out []uint16
	i, _ := slices.BinarySearchFunc(c.tokens, token{item: key}, compareTokens)
	for ; i < len(c.tokens) && c.tokens[i].item == key; i++ {
		out = append(out, c.tokens[i].port)
	}
	return out
}

func compareTokens(a, b token) int {
	return cmp.Or(cmp.Compare(a.item, b.item), cmp.Compare(a.port, b.port))
}

// newScope makes the scope of a rule set and computes its id.
func (e env) newScope(rs *ruleSet, ids *ids) *scope {
	s := &scope{direction: rs.direction, tiered: rs.tiered, items: rs.items, keys: slices.Sorted(maps.Keys(rs.items))}
	if len(s.keys) == 0 {
		return s
	}
	var c content
	c.num(uint64(s.direction)).flag(e.hostServesAPI)
	for _, key := range s.keys {
		c.str(key)
	}
	if s.tiered {
		c.str("tiered")
	}
	s.id = ids.id("scope", &c)
	return s
}

// computeClasses computes the classes of s. matches has the result of universe.matches for each
// item of the scope.
func (s *scope) computeClasses(u *universe, matches map[string][]match, ids *ids) {
	tokens := make([][]token, len(u.peers))
	for _, key := range s.keys {
		for _, m := range matches[key] {
			tokens[m.peer] = append(tokens[m.peer], token{key, m.port})
		}
	}
	s.classes, s.members = nil, nil
	byID := make(map[uint64]*class)
	for _, g := range u.groups {
		for i := g.first; i < g.last; i++ {
			if len(tokens[i]) == 0 {
				continue
			}
			slices.SortFunc(tokens[i], compareTokens)
			c := &class{base: g.base, tokens: slices.Compact(tokens[i])}
			c.id = s.classID(c, ids)
			if known, ok := byID[c.id]; ok {
				c = known
			}
			byID[c.id] = c
			s.members = append(s.members, member{i, c})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		s.classes = append(s.classes, byID[id])
	}
}

// classID returns the id of a class of s. The BPF programs also search the rows of the base class that is in an id. A
// table with tiers has all that concerns a class in the class's own rows, so its ids have no base class.
func (s *scope) classID(c *class, ids *ids) uint64 {
	if s.tiered {
		return ids.class(abi.ClassAny, c.content())
	}
	return ids.class(c.base, c.content())
}

func (c *class) content() *content {
	var out content
	out.num(c.base)
	for _, t := range c.tokens {
		out.str(t.item).num(uint64(t.port))
	}
	return &out
}
