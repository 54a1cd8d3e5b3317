package policydiff

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/progress"
	"github.com/varve-net/varve/policy"
)

// comparison is the state of one run over one list of parties.
type comparison struct {
	parties  []Peer
	policies [2][]*policy.Policy
	pods     [2]*podIndex
	nodes    [2][]int
	kinds    []Set             // parties that only selectors, prefixes and named ports can tell apart
	splits   map[splitBy][]Set // what each splitBy tells apart
	inRanges map[listID]Set    // the results of rangesOf
	byName   map[string]int    // nil until indexOf is called
	known    Set               // all parties but the stand-ins
	lasting  Set               // those of them that exist on both sides

	profiles  []*profile
	profileOf []*profile // by party
	err       error      // the first one of classified
	compared  int        // profiles that are classified

	l7NeedsIsolation bool

	podRange, nodeRange netip.Prefix

	outcomes  table[string, outcome]
	pairs     table[pair, pair]
	effects   table[string, effect]
	combined  map[[2]int][]int // effects, by the pairs of egress and ingress
	contents  map[[2]contents]effect
	changes   map[changeKey]*Change
	hasRanges Set
}

// table gives numbers to distinct values.
type table[K comparable, V any] struct {
	numbers map[K]int
	values  []V
}

func (t *table[K, V]) add(key K, value V) int {
	n, ok := t.numbers[key]
	if !ok {
		if t.numbers == nil {
			t.numbers = map[K]int{}
		}
		n = len(t.values)
		t.numbers[key], t.values = n, append(t.values, value)
	}
	return n
}

// pair has the numbers of the outcomes before and after.
type pair [2]int

// profile has parties to which the same rules apply, on both sides.
type profile struct {
	members  []int
	selected [2][]selection
	classes  [2][]class // by direction; the largest first
	// byName has the ranges that the members treat otherwise than before, if they have learned them for a DNS name.
	byName     map[policy.FQDNSelector][]class
	classified bool
}

// selection is a spec that selects a party.
type selection struct{ policy, spec int }

// class has the peers with one pair of outcomes.
type class struct {
	peers Set
	pair  int
}

func newComparison(in *Input, policies [2][]*policy.Policy, parties []Peer) *comparison {
	c := &comparison{
		parties: parties, policies: policies, pods: [2]*podIndex{newPodIndex(parties, Old), newPodIndex(parties, New)},
		splits: map[splitBy][]Set{}, combined: map[[2]int][]int{}, contents: map[[2]contents]effect{}, changes: map[changeKey]*Change{},
		hasRanges: newSet(len(parties)), known: newSet(len(parties)), lasting: newSet(len(parties)), inRanges: map[listID]Set{},
		podRange: cmp.Or(in.PodRange, allIPv4), nodeRange: cmp.Or(in.NodeRange, allIPv4), l7NeedsIsolation: in.L7NeedsIsolation,
	}
	var kinds table[[2]uint32, struct{}]
	for i, p := range parties {
		n := kinds.add([2]uint32{p.Forms[Old].base(), p.Forms[New].base()}, struct{}{})
		if n == len(c.kinds) {
			c.kinds = append(c.kinds, newSet(len(parties)))
		}
		c.kinds[n].add(i)
		if p.Kind == Range {
			c.hasRanges.add(i)
		}
		if p.Kind != StandIn {
			if c.known.add(i); p.isLasting() {
				c.lasting.add(i)
			}
		}
		for side, f := range p.Forms {
			if f != nil && f.Node != nil {
				c.nodes[side] = append(c.nodes[side], i)
			}
		}
	}
	c.addOutcome(everywhere(access{}))           // allClosed
	c.addOutcome(everywhere(access{open: true})) // allOpen
	c.findProfiles()
	return c
}

func (c *comparison) indexOf(name string) int {
	if c.byName == nil {
		c.byName = make(map[string]int, len(c.parties))
		for i := range c.parties {
			c.byName[c.parties[i].Name] = i
		}
	}
	return c.byName[name]
}

func (c *comparison) isSame(pair int) bool {
	return c.pairs.values[pair][Old] == c.pairs.values[pair][New]
}

// findProfiles groups the parties.
func (c *comparison) findProfiles() {
	selected := [2][][]selection{c.selections(Old), c.selections(New)}
	var all table[string, *profile]
	for i, party := range c.parties {
		if i > 0 && party.Kind == Range && c.parties[i-1].Kind == Range { // no policy selects a range
			p := c.profileOf[i-1]
			p.members, c.profileOf = append(p.members, i), append(c.profileOf, p)
			continue
		}
		var key []byte
		for side, f := range party.Forms {
			key = fmt.Append(key, "|", f != nil, selected[side][i])
			if f != nil {
				key = fmt.Append(key, f.Enforcement, f.isPod() && !f.Remote)
			}
			if len(selected[side][i]) > 0 {
				key = fmt.Append(key, f.Ports, nodeKey(f.Node))
			}
		}
		p := all.values[all.add(string(key), &profile{selected: [2][]selection{selected[Old][i], selected[New][i]}})]
		p.members, c.profileOf = append(p.members, i), append(c.profileOf, p)
	}
	c.profiles = all.values
}

// classified returns the profile of a party, after it has asked its tables about all peers. It may set c.err.
func (c *comparison) classified(party int) *profile {
	p := c.profileOf[party]
	if !p.classified {
		p.classified = true
		c.compared++
		progress.Report("workloads compared", c.compared, len(c.profiles))
		if err := c.classify(p); err != nil && c.err == nil {
			c.err = fmt.Errorf("%s: %w", c.parties[p.members[0]].Name, err)
		}
	}
	return p
}

// selections returns the specs that select each party. A node gets all specs for nodes, and its tables choose.
func (c *comparison) selections(side int) [][]selection {
	out := make([][]selection, len(c.parties))
	for i, p := range c.policies[side] {
		for j := range p.Specs {
			subjects := c.nodes[side]
			if !p.Specs[j].Nodes {
				subjects = c.pods[side].matching(&p.Specs[j].Subject)
			}
			for _, s := range subjects {
				if !c.parties[s].Forms[side].Remote {
					out[s] = append(out[s], selection{i, j})
				}
			}
		}
	}
	return out
}

func nodeKey(n *fsm.Node) string {
	if n == nil {
		return ""
	}
	return fmt.Sprintf("%v %q %q", n.KubeAPIServer, n.Enforcement, n.AllLabels())
}

// rules yields the rules of a profile.
func (c *comparison) rules(p *profile) iter.Seq[rule] {
	return func(yield func(rule) bool) {
		for side, selected := range p.selected {
			for _, s := range selected {
				of := c.policies[side][s.policy]
				for i := range of.Specs[s.spec].Rules {
					if !yield(rule{Rule: &of.Specs[s.spec].Rules[i], side: side, policy: of, spec: s.spec}) {
						return
					}
				}
			}
		}
	}
}

// classify fills the classes of a profile, and adds its changes for DNS names.
func (c *comparison) classify(p *profile) error {
	groups := c.divide(p)
	samples := make([]int, len(groups))
	for i, g := range groups {
		samples[i] = g.first()
	}
	judges, err := c.judges(p, samples)
	if err != nil {
		return err
	}
	for _, d := range []policy.Direction{policy.Egress, policy.Ingress} {
		for i, g := range groups {
			n, err := c.ask(judges, d, i, nil)
			if err != nil {
				return err
			}
			at := slices.IndexFunc(p.classes[d], func(x class) bool { return x.pair == n })
			if at < 0 {
				at, p.classes[d] = len(p.classes[d]), append(p.classes[d], class{pair: n})
			}
			p.classes[d][at].peers = p.classes[d][at].peers.with(g)
		}
		slices.SortStableFunc(p.classes[d], func(a, b class) int { return b.peers.Len() - a.peers.Len() })
	}
	if judges[Old] == judges[New] {
		return nil
	}
	return c.compareNames(p, judges, groups)
}

// splitBy is something in a rule that tells peers apart.
type splitBy struct {
	side     int
	selector string
	port     string // a named port of the pods that match the selector, or of all pods
	protocol uint8
	inside   string // the key of a peer that matches pods by their addresses, or nodes
}

// divide returns groups of parties such that the rules of a profile treat all members of a group alike.
func (c *comparison) divide(p *profile) []Set {
	groups, done := slices.Clone(c.kinds), map[splitBy]bool{}
	splitOff := func(s Set) {
		for i, g := range groups {
			if inside, outside := g.overlap(s); inside && outside {
				groups[i] = g.minus(s)
				groups = append(groups, g.and(s))
			}
		}
	}
	splitInto := func(by splitBy, find func() []Set) {
		if done[by] {
			return
		}
		done[by] = true
		if c.splits[by] == nil {
			c.splits[by] = find()
		}
		for _, s := range c.splits[by] {
			splitOff(s)
		}
	}
	split := func(by splitBy, selector *policy.Selector) {
		splitInto(by, func() []Set { return c.splitsOf(by, selector) })
	}
	var ranges table[string, Set] // of the rules that do the same, whichever of them matches
	for r := range c.rules(p) {
		side, hasRanges := r.side, false
		splitPods := func(s *policy.Selector) {
			split(splitBy{side: side, selector: s.String()}, s)
			for _, port := range r.Ports {
				if port.Name != "" && r.Section.Direction() == policy.Egress {
					split(splitBy{side: side, selector: s.String(), port: port.Name, protocol: port.Protocol}, s)
				}
			}
		}
		if r.AnyPeer {
			splitPods(&policy.Selector{})
		}
		for i := range r.Peers {
			peer := &r.Peers[i]
			if looksAtNodes(peer) {
				splitInto(splitBy{side: side, inside: peer.Key()}, func() []Set { return []Set{c.insideOf(side, peer)} })
			}
			switch {
			case peer.Selector != nil:
				splitPods(peer.Selector)
			case peer.CIDR.IsValid():
				hasRanges = true
			case peer.Entity.MatchesPods():
				splitPods(&policy.Selector{})
			}
		}
		if hasRanges {
			n := ranges.add(r.actions(), nil)
			ranges.values[n] = ranges.values[n].with(c.rangesOf(r.Peers))
		}
	}
	for _, s := range ranges.values {
		splitOff(s)
	}
	return groups
}

// splitsOf returns the pods that match a selector, or these pods by the number of a named port.
func (c *comparison) splitsOf(by splitBy, selector *policy.Selector) []Set {
	sets := []Set{}
	switch n := len(c.parties); {
	case by.port == "":
		sets = []Set{newSet(n, c.pods[by.side].matching(selector)...)}
	default:
		byNumber := map[uint16][]int{}
		for _, i := range c.pods[by.side].matching(selector) {
			for _, port := range c.parties[i].Forms[by.side].Ports {
				if port.Name == by.port && port.Protocol == by.protocol {
					byNumber[port.Port] = append(byNumber[port.Port], i)
				}
			}
		}
		for _, number := range slices.Sorted(maps.Keys(byNumber)) {
			sets = append(sets, newSet(n, byNumber[number]...))
		}
	}
	return sets
}
