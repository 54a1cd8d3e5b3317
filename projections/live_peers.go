package projections

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// livePeer is one peer of a group.
type livePeer struct {
	variant
	users  int // addresses, and endpoints without one
	placed bool
}

// liveGroup has the peers that no selector can distinguish: those of one identity, or of
// one base class other than ClassPod.
type liveGroup struct {
	// Filling a scope reads these fields of thousands of groups, so they are next to each
	// other.
	base     uint64
	number   uint64         // of the identity; for a base class, the class
	events   []log.Revision // of the identity; none for a base class. Rows share the slice
	pending  []token32      // scratch
	identity *fsm.Identity  // nil for a base class
	variants []*livePeer

	labels    policy.Labels
	next      *fsm.Identity // a new identity that has taken over the number
	placed    bool          // selectors know the group
	selectors []*liveSelector
}

// liveSelector is a selector that scopes use, with the groups that match it.
type liveSelector struct {
	selector *policy.Selector
	anchor   []string // every matching group has one of these labels; nil if there are no such labels
	groups   []*liveGroup
	uses     [2][]use // by direction
}

// use says that an item of a scope uses a selector.
type use struct {
	scope *liveScope
	index uint32 // position in the scope's keys
	item  item
}

// token32 is a token with the position of its item in the scope's keys.
type token32 struct {
	index uint32
	port  uint16
}

// peers has every peer that a rule can concern, and indexes from labels to selectors and
// groups.
type peers struct {
	groups    map[uint32]*liveGroup // by identity, or base class
	selectors map[string]*liveSelector
	byLabel   map[string][]*liveGroup
	anchored  map[string][]*liveSelector
	free      []*liveSelector            // those without anchor
	anyPorts  []use                      // egress items for a named port of any peer
	withCIDR  [2]map[*liveScope]struct{} // those with CIDRs or marks
	exact     exactPeers

	dirtyGroups map[uint32]struct{}
	touched     []*liveScope // scratch
	key         []byte       // scratch
}

func newPeers(e env) peers {
	p := peers{
		groups: make(map[uint32]*liveGroup), selectors: make(map[string]*liveSelector),
		byLabel: make(map[string][]*liveGroup), anchored: make(map[string][]*liveSelector),
		withCIDR:    [2]map[*liveScope]struct{}{make(map[*liveScope]struct{}), make(map[*liveScope]struct{})},
		dirtyGroups: make(map[uint32]struct{}),
	}
	for _, base := range bases {
		if base != basePod {
			g := &liveGroup{labels: e.reservedLabels(base), base: base, number: base}
			p.groups[uint32(base)] = g
			p.place(g)
		}
	}
	p.groups[uint32(baseMesh)] = &liveGroup{base: baseMesh, number: baseMesh} // no selector matches it
	return p
}

// labelKey returns scratch memory, which is valid until the next call.
func (p *peers) labelKey(source, key, value string) []byte {
	p.key = append(append(append(append(append(p.key[:0], source...), 0), key...), 0), value...)
	return p.key
}

// place adds a group to the selectors that match it.
func (p *peers) place(g *liveGroup) {
	g.placed = true
	match := func(s *liveSelector) {
		if s.selector.Matches(g.labels) && p.exact.maySelect(s.selector, g.base) {
			s.groups = append(s.groups, g)
			g.selectors = append(g.selectors, s)
		}
	}
	for _, l := range g.labels {
		key := p.labelKey(l.Source, l.Key, l.Value)
		for _, s := range p.anchored[string(key)] {
			match(s)
		}
		p.byLabel[string(key)] = append(p.byLabel[string(key)], g)
	}
	for _, s := range p.free {
		match(s)
	}
}

func (p *peers) unplace(g *liveGroup) {
	g.placed = false
	for _, s := range g.selectors {
		s.groups = without(s.groups, g)
	}
	g.selectors = nil
	for _, l := range g.labels {
		key := string(p.labelKey(l.Source, l.Key, l.Value))
		if rest := without(p.byLabel[key], g); len(rest) > 0 {
			p.byLabel[key] = rest
		} else {
			delete(p.byLabel, key)
		}
	}
}

// without removes one element in place. It does not keep the order.
func without[T comparable](s []T, x T) []T {
	i := slices.Index(s, x)
	if i < 0 {
		return s
	}
	var zero T
	last := len(s) - 1
	s[i], s[last] = s[last], zero
	return s[:last]
}

// selectorOf returns the selector's entry. If there is none, it makes one and finds its
// groups.
func (p *peers) selectorOf(s *policy.Selector) *liveSelector {
	text := s.String()
	if known, ok := p.selectors[text]; ok {
		return known
	}
	out := &liveSelector{selector: s}
	p.selectors[text] = out
	best := -1
	s.InRequirements(func(source, key string, values []string) bool {
		size := 0
		for _, v := range values {
			size += len(p.byLabel[string(p.labelKey(source, key, v))])
		}
		if best < 0 || size < best {
			best = size
			out.anchor = make([]string, 0, len(values))
			for _, v := range values {
				out.anchor = append(out.anchor, string(p.labelKey(source, key, v)))
			}
		}
		return true
	})
	match := func(g *liveGroup) {
		if s.Matches(g.labels) && p.exact.maySelect(s, g.base) {
			out.groups = append(out.groups, g)
			g.selectors = append(g.selectors, out)
		}
	}
	if out.anchor == nil {
		p.free = append(p.free, out)
		//purity:ordered a selector and a group keep each other in no order
		for _, g := range p.groups {
			if g.placed {
				match(g)
			}
		}
		return out
	}
	for _, key := range out.anchor {
		p.anchored[key] = append(p.anchored[key], out)
		for _, g := range p.byLabel[key] {
			match(g)
		}
	}
	return out
}

// dropSelector removes a selector that no scope uses any more.
func (p *peers) dropSelector(s *liveSelector) {
	if len(s.uses[policy.Egress])+len(s.uses[policy.Ingress]) > 0 {
		return
	}
	delete(p.selectors, s.selector.String())
	for _, g := range s.groups {
		g.selectors = without(g.selectors, s)
	}
	if s.anchor == nil {
		p.free = without(p.free, s)
	}
	for _, key := range s.anchor {
		if rest := without(p.anchored[key], s); len(rest) > 0 {
			p.anchored[key] = rest
		} else {
			delete(p.anchored, key)
		}
	}
}

// use counts an address of an endpoint, or one of a node that has marks.
func (p *peers) use(v variant) {
	id := v.identity
	g, ok := p.groups[uint32(v.number)]
	if !ok {
		g = &liveGroup{base: abi.BaseClass(uint64(id.ID)), number: uint64(id.ID), identity: id, next: id}
		p.groups[id.ID] = g
	}
	if id != nil && g.identity.Revision != id.Revision {
		g.next = id
	}
	p.dirtyGroups[uint32(v.number)] = struct{}{}
	for _, have := range g.variants {
		if have.number == v.number {
			have.users++
			return
		}
	}
	g.variants = append(g.variants, &livePeer{variant: v, users: 1})
}

func (p *peers) unuse(number uint64) {
	identity := uint32(number)
	for _, v := range p.groups[identity].variants {
		if v.number == number {
			v.users--
		}
	}
	p.dirtyGroups[identity] = struct{}{}
}

// reconcilePeers adds new peers to the scopes, and removes those that are gone.
func (x *live) reconcilePeers() {
	//purity:ordered a group has rows of its own; classes are counted and found by content
	for id := range x.dirtyGroups {
		if x.tooLarge {
			return
		}
		g := x.groups[id]
		renewed := g.placed && g.next != nil
		reserved := g.identity == nil
		gone := !reserved
		for _, v := range g.variants {
			gone = gone && v.users == 0
		}
		for _, v := range g.variants {
			if v.placed && (v.users == 0 || renewed) {
				v.placed = false
				x.removePeer(policy.Egress, g, v.variant)
				if reserved && v.seenByIngress() {
					x.removePeer(policy.Ingress, g, v.variant)
				}
			}
			if v.users == 0 && v.number != g.number {
				x.ids.release("peer", v.number)
			}
		}
		if g.placed && (gone || renewed) {
			x.removePeer(policy.Ingress, g, variant{number: g.number})
			x.unplace(g)
		}
		if gone {
			delete(x.groups, id)
			continue
		}
		g.variants = slices.DeleteFunc(g.variants, func(v *livePeer) bool { return v.users == 0 })
		if !g.placed && !reserved {
			g.identity, g.next = g.next, nil
			g.labels, g.events = g.identity.Labels, ascending([]log.Revision{g.identity.Revision})
			x.place(g)
			x.addPeer(policy.Ingress, g, variant{number: g.number})
		}
		for _, v := range g.variants {
			if !v.placed {
				v.placed = true
				x.addPeer(policy.Egress, g, v.variant)
				if reserved && v.seenByIngress() {
					x.addPeer(policy.Ingress, g, v.variant)
				}
			}
		}
	}
	x.dirtyGroups = emptied(x.dirtyGroups)
}

// addPeer adds a peer's rows to the scopes of one direction that match it.
func (x *live) addPeer(d policy.Direction, g *liveGroup, v variant) {
	x.eachScope(d, g, v, netip.Prefix{}, func(s *liveScope) { x.join(s, g, v.number, s.pending) })
}

func (x *live) removePeer(d policy.Direction, g *liveGroup, v variant) {
	x.eachScope(d, g, v, netip.Prefix{}, func(s *liveScope) { x.leave(s, v.number) })
}

// placeCIDR adds a prefix to the peers of both directions.
func (x *live) placeCIDR(c *cidr) {
	world := x.groups[uint32(worldOf(c.prefix))]
	for _, d := range directions {
		x.eachScope(d, world, variant{}, c.prefix, func(s *liveScope) { x.join(s, world, c.number, s.pending) })
	}
}

func (x *live) removeCIDR(c *cidr) {
	world := x.groups[uint32(worldOf(c.prefix))]
	for _, d := range directions {
		x.eachScope(d, world, variant{}, c.prefix, func(s *liveScope) { x.leave(s, c.number) })
	}
}

var directions = []policy.Direction{policy.Egress, policy.Ingress}

// eachScope calls fn for each filled scope of a direction that has an item which matches
// the peer. During the call, the scope's pending has the peer's tokens, sorted.
func (x *live) eachScope(d policy.Direction, g *liveGroup, v variant, prefix netip.Prefix, fn func(*liveScope)) {
	touched := x.touched[:0]
	add := func(u use) {
		if !u.scope.filled {
			return
		}
		before := len(u.scope.pending)
		u.scope.pending = u.item.tokens(u.scope.pending, u.index, v.ports)
		if before == 0 && len(u.scope.pending) > 0 {
			touched = append(touched, u.scope)
		}
	}
	for _, s := range g.selectors {
		for _, u := range s.uses[d] {
			add(u)
		}
	}
	if d == policy.Egress && len(v.ports) > 0 {
		for _, u := range x.anyPorts {
			add(u)
		}
	}
	if prefix.IsValid() || len(v.marks) > 0 {
		//purity:ordered what is pending in a scope is its own, and sorted below
		for s := range x.withCIDR[d] {
			s.cidrs.eachCovering(prefix, add)
			s.eachMark(v.marks, add)
		}
	}
	for _, s := range touched {
		sortTokens(s.pending)
		fn(s)
		s.pending = s.pending[:0]
	}
	x.touched = touched
}

// tokens adds the tokens of an item to out. The item must match the peer, except that its
// named port is checked here.
func (it item) tokens(out []token32, index uint32, ports []fsm.NamedPort) []token32 {
	if it.name == "" {
		return append(out, token32{index: index})
	}
	for _, p := range ports {
		if p.Name == it.name && p.Protocol == it.protocol {
			out = append(out, token32{index, p.Port})
		}
	}
	return out
}

// covers reports whether prefix p is within a rule's CIDR and in none of its exceptions.
func covers(peer *policy.Peer, p netip.Prefix) bool {
	if p.Bits() < peer.CIDR.Bits() || !peer.CIDR.Contains(p.Addr()) {
		return false
	}
	return !slices.ContainsFunc(peer.Except, func(e netip.Prefix) bool {
		return p.Bits() >= e.Bits() && e.Contains(p.Addr())
	})
}

func sortTokens(tokens []token32) {
	slices.SortFunc(tokens, func(a, b token32) int {
		if a.index != b.index {
			return int(a.index) - int(b.index)
		}
		return int(a.port) - int(b.port)
	})
}
