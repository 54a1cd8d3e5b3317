package dns

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/internal/proxy/dns/match"
	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/policy"
)

// rules is the compiled rules file. It is immutable.
type rules struct {
	link.Rules
	// rows has the names that each policy row allows. A row without a Set allows every name.
	rows      map[uint64]*relay.NameSet
	endpoints map[uint32]*endpointRules
	byKey     map[endpointKey]*endpointRules
	byAddr    map[netip.Addr]*endpointRules

	sets    map[string]*match.Set // by content, so that the next rules can use them again
	classes map[string]*classSet  // by their tables
}

// endpointRules has the rules for one endpoint.
type endpointRules struct {
	link.Endpoint
	classes *classSet
}

// key returns the endpoint's name and id as in events.
func (e *endpointRules) key() endpointKey {
	return endpointKey{e.Namespace, e.Name, e.Incarnation}
}

// classSet finds the classes of a name. It is immutable.
type classSet struct {
	set *match.Set
	ids []uint64 // classes, indexed by the ids in set
}

// find returns the sorted classes of a name.
func (c *classSet) find(name []byte) []uint64 {
	if c == nil || c.set.Len() == 0 {
		return nil
	}
	var buf [16]uint32
	var ids []uint64
	for _, i := range c.set.Append(buf[:0], name) {
		ids = append(ids, c.ids[i])
	}
	slices.Sort(ids)
	return ids
}

// compile compiles rules. It takes unchanged sets of names from the old rules, because compiling thousands of
// names takes most of the time.
func compile(raw *link.Rules, before *rules) (*rules, error) {
	r := &rules{
		Rules: *raw, rows: map[uint64]*relay.NameSet{}, endpoints: map[uint32]*endpointRules{}, byKey: map[endpointKey]*endpointRules{},
		byAddr: map[netip.Addr]*endpointRules{},
		sets:   map[string]*match.Set{}, classes: map[string]*classSet{},
	}
	parsed := make([][]policy.FQDNSelector, len(raw.Sets))
	for i, texts := range raw.Sets {
		for _, text := range texts {
			s, err := parseSelector(text)
			if err != nil {
				return nil, fmt.Errorf("rules: set %d: %w", i, err)
			}
			parsed[i] = append(parsed[i], s)
		}
	}
	for _, row := range raw.Rows {
		if row.Set == link.EveryName {
			r.rows[row.ID] = &relay.NameSet{Row: row.ID}
			continue
		}
		texts := raw.Sets[row.Set]
		r.rows[row.ID] = &relay.NameSet{Row: row.ID, Selectors: texts, Set: r.set(strings.Join(texts, " "), before, func() (p []match.Pattern) {
			for i, s := range parsed[row.Set] {
				p = append(p, match.Pattern{Selector: s, ID: uint32(i)})
			}
			return p
		})}
	}
	byTable := map[uint64][]link.Class{}
	for _, c := range raw.Classes {
		byTable[c.Table] = append(byTable[c.Table], c)
	}
	for i := range raw.Endpoints {
		e := &raw.Endpoints[i]
		x := &endpointRules{Endpoint: *e, classes: r.classesOf(e.Tables, byTable, parsed, before)}
		r.endpoints[e.ID], r.byKey[x.key()] = x, x
		r.byAddr[e.IPv4], r.byAddr[e.IPv6] = x, x
	}
	return r, nil
}

// classesOf returns the classes of some tables. Endpoints with the same tables share them.
func (r *rules) classesOf(tables []uint64, byTable map[uint64][]link.Class, parsed [][]policy.FQDNSelector, before *rules) *classSet {
	sorted := slices.Clone(tables)
	slices.Sort(sorted)
	name := fmt.Sprint(slices.Compact(sorted))
	if c := r.classes[name]; c != nil {
		return c
	}
	c := new(classSet)
	at := map[uint64]uint32{}
	var patterns []match.Pattern
	var content strings.Builder
	for _, t := range slices.Compact(sorted) {
		for _, class := range byTable[t] {
			i, ok := at[class.ID]
			if !ok {
				i = uint32(len(c.ids))
				at[class.ID] = i
				c.ids = append(c.ids, class.ID)
			}
			content.WriteString(" class " + strconv.Itoa(int(i)))
			for _, s := range parsed[class.Set] {
				patterns = append(patterns, match.Pattern{Selector: s, ID: i})
				content.WriteString(" " + s.String())
			}
		}
	}
	c.set = r.set(content.String(), before, func() []match.Pattern { return patterns })
	r.classes[name] = c
	return c
}

// set returns the set for some selectors, and makes it if it is missing.
func (r *rules) set(content string, before *rules, patterns func() []match.Pattern) *match.Set {
	if s := r.sets[content]; s != nil {
		return s
	}
	var s *match.Set
	if before != nil {
		s = before.sets[content]
	}
	if s == nil {
		s = match.New(patterns())
	}
	r.sets[content] = s
	return s
}

// parseSelector reads a selector's canonical text.
func parseSelector(text string) (policy.FQDNSelector, error) {
	if strings.Contains(text, "*") {
		return policy.ParseFQDN("", text)
	}
	return policy.ParseFQDN(text, "")
}
