package policydiff

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/varve-net/varve/policy"
)

// changeKey identifies a change by its effect and one of its sets: the servers if it has a name, else the clients.
type changeKey struct {
	effect  int
	name    string
	parties string
}

func (c *comparison) change(key changeKey) *Change {
	if c.changes[key] == nil {
		e := c.effects.values[key.effect]
		c.changes[key] = &Change{Kind: e.kind, Name: key.name, Ports: e.ports, Before: e.before, After: e.after}
	}
	return c.changes[key]
}

// exception says that the egress of some clients treats a server otherwise than most peers.
type exception struct {
	clients []int
	pair    int
}

// join finds the changes for each server. Profiles have egress by client, and it needs it by server. So it takes for
// granted that a server is in the largest class of each client, and collects only the exceptions, for 64 servers at once.
func (c *comparison) join() {
	n, usual := len(c.parties), map[int]Set{}
	for _, p := range c.profiles {
		pair := p.classes[policy.Egress][0].pair
		if usual[pair] == nil {
			usual[pair] = newSet(n)
		}
		usual[pair].add(p.members...)
	}
	ofRanges := map[string][]*Change{} // by their exceptions: most ranges of a long list have the same
	var exceptions [wordBits][]exception
	for word := 0; word*wordBits < n; word++ {
		for _, p := range c.profiles {
			for _, class := range p.classes[policy.Egress][1:] {
				for w := class.peers[word]; w != 0; w &= w - 1 {
					bit := bits.TrailingZeros64(w)
					exceptions[bit] = append(exceptions[bit], exception{p.members, class.pair})
				}
			}
		}
		for bit := range min(wordBits, n-word*wordBits) {
			server := word*wordBits + bit
			var key []byte
			for i := 0; c.hasRanges.Has(server) && i < len(exceptions[bit]); i++ {
				e := exceptions[bit][i]
				key = binary.AppendUvarint(binary.AppendUvarint(key, uint64(e.clients[0])), uint64(e.pair))
			}
			changes, known := ofRanges[string(key)]
			if !known || !c.hasRanges.Has(server) {
				changes = c.changesFor(server, clientsByPair(n, usual, exceptions[bit]))
			}
			if !known && c.hasRanges.Has(server) {
				ofRanges[string(key)] = changes
			}
			for _, change := range changes {
				change.To.add(server)
			}
			exceptions[bit] = exceptions[bit][:0]
		}
	}
}

// clientsByPair divides all parties by what their egress does with one server.
func clientsByPair(n int, usual map[int]Set, exceptions []exception) map[int]Set {
	clients, unusual := map[int]Set{}, newSet(n)
	for _, e := range exceptions {
		s := clients[e.pair]
		if s == nil {
			s = newSet(n)
			clients[e.pair] = s
		}
		s.add(e.clients...)
		unusual.add(e.clients...)
	}
	for pair, s := range usual {
		clients[pair] = s.minus(unusual).with(clients[pair])
	}
	return clients
}

// changesFor returns the changes that have a server.
func (c *comparison) changesFor(server int, egress map[int]Set) (changes []*Change) {
	clients := map[int]Set{} // by effect
	for pair, s := range egress {
		for _, class := range c.profileOf[server].classes[policy.Ingress] {
			if c.isSame(pair) && c.isSame(class.pair) {
				continue
			}
			if some, _ := s.overlap(class.peers); some {
				for _, e := range c.combine(pair, class.pair) {
					clients[e] = s.and(class.peers).with(clients[e])
				}
			}
		}
	}
	for e, from := range clients {
		if c.parties[server].Single && from.Has(server) && from.Len() == 1 {
			continue
		}
		change := c.change(changeKey{effect: e, parties: from.key()})
		if change.To == nil {
			change.From, change.To = from, newSet(len(c.parties))
		}
		changes = append(changes, change)
	}
	return changes
}

func (c *comparison) sortedChanges() []Change {
	type ranked struct {
		*Change
		rank [4]int
	}
	var all []ranked
	for _, x := range c.changes {
		all = append(all, ranked{x, [4]int{slices.Index(Kinds, x.Kind), -x.From.Len() * x.To.Len(), x.To.first(), x.From.first()}})
	}
	slices.SortFunc(all, func(a, b ranked) int {
		if order := slices.Compare(a.rank[:], b.rank[:]); order != 0 {
			return order
		}
		if a.Name != b.Name {
			return cmp.Compare(a.Name, b.Name)
		}
		return cmp.Or(cmp.Compare(a.Ports.list(), b.Ports.list()), cmp.Compare(a.Before, b.Before), cmp.Compare(a.After, b.After),
			cmp.Compare(a.If, b.If), slices.Compare(a.To, b.To), slices.Compare(a.From, b.From))
	})
	changes := make([]Change, len(all))
	for i, x := range all {
		changes[i] = *x.Change
	}
	return changes
}
