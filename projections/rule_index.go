package projections

import (
	"cmp"
	"iter"
	"slices"
)

// ruleIndex finds the rules of a table by their peers and ports. Without it, each row would cost as much as all rules.
// It has positions in the table's rules, ascending.
type ruleIndex struct {
	byItem  map[string][]int
	byNames map[NameSet][]int
	general []int // the rules for every peer, or for base classes

	// byNode has the numbered ports of allow rules without a tier, each at the nodes that make up its range. It is nil if no rule
	// restricts DNS questions or requests.
	byNode map[portPrefix][]rulePort
	// named has the named ports of allow rules, in the same case.
	named []rulePort
}

// rulePort is a port of a rule: the positions in the table's rules, and in the rule's ports.
type rulePort struct{ rule, port int }

// index returns the table's index, which it makes at the first call.
func (t *table) index() *ruleIndex {
	if t.indexed != nil {
		return t.indexed
	}
	x := &ruleIndex{byItem: make(map[string][]int), byNames: make(map[NameSet][]int)}
	for i, r := range t.rules {
		for _, keys := range [][]string{r.items, r.named} {
			for _, key := range keys {
				x.byItem[key] = append(x.byItem[key], i)
			}
		}
		if r.learned != "" {
			x.byNames[r.learned] = append(x.byNames[r.learned], i)
		}
		if r.any || r.bases != 0 || r.everyIPv4 {
			x.general = append(x.general, i)
		}
	}
	t.indexed = x
	return x
}

func (x *ruleIndex) addPorts(rules []*rule) {
	x.byNode = make(map[portPrefix][]rulePort)
	for i, r := range rules {
		if r.deny || r.tiered() {
			continue
		}
		for j, p := range r.ports {
			if p.Name != "" {
				x.named = append(x.named, rulePort{i, j})
				continue
			}
			for _, n := range rangePrefixes(p.Protocol, p.First, p.Last) {
				x.byNode[n] = append(x.byNode[n], rulePort{i, j})
			}
		}
	}
}

// rulesOf returns the positions of the rules that use an item of c.
func (t *table) rulesOf(c *class) []int {
	var out []int
	for _, token := range c.tokens {
		out = append(out, t.index().byItem[token.item]...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// portsNear returns ports of allow rules, in the order of the table. Among them are all that allow the whole node n for
// peers of c. They are those that contain n, or those of the rules for c, whichever are fewer. c may be nil.
func (t *table) portsNear(c *class, n portPrefix) []rulePort {
	x := t.index()
	if x.byNode == nil {
		x.addPorts(t.rules)
	}
	lists, size := [][]rulePort{x.named}, len(x.named)
	for at := range n.upwards {
		if list := x.byNode[at]; len(list) > 0 {
			lists, size = append(lists, list), size+len(list)
		}
	}
	out, ok := t.portsFor(c, size)
	if !ok {
		out = slices.Concat(lists...)
	}
	slices.SortFunc(out, func(a, b rulePort) int { return cmp.Or(cmp.Compare(a.rule, b.rule), cmp.Compare(a.port, b.port)) })
	return slices.Compact(out)
}

// portsFor returns the ports of the allow rules that may apply to c; false if that takes more steps than limit.
func (t *table) portsFor(c *class, limit int) (out []rulePort, ok bool) {
	add := func(rules []int) bool {
		for _, i := range rules {
			r := t.rules[i]
			limit -= max(len(r.ports), 1)
			if limit < 0 {
				return false
			}
			if !r.deny && !r.tiered() {
				for j := range r.ports {
					out = append(out, rulePort{i, j})
				}
			}
		}
		return true
	}
	x := t.index()
	ok = add(x.general)
	if c != nil {
		ok = ok && add(x.byNames[c.learned])
		for i := 0; ok && i < len(c.tokens); i++ {
			ok = add(x.byItem[c.tokens[i].item])
		}
	}
	return out, ok
}

// among yields the tokens of c whose item is one of some sorted keys. It walks the shorter list and searches the other.
func (c *class) among(keys []string) iter.Seq[token] {
	return func(yield func(token) bool) {
		if len(c.tokens) <= len(keys) {
			for _, t := range c.tokens {
				if _, ok := slices.BinarySearch(keys, t.item); ok && !yield(t) {
					return
				}
			}
			return
		}
		for _, key := range keys {
			i, _ := slices.BinarySearchFunc(c.tokens, token{item: key}, compareTokens)
			for ; i < len(c.tokens) && c.tokens[i].item == key; i++ {
				if !yield(c.tokens[i]) {
					return
				}
			}
		}
	}
}
