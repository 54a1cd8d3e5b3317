package projections

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// liveScope is a scope in use, with the classes of its peers.
type liveScope struct {
	*scope
	inOrder   []item // the scope's items, in the order of its keys
	tables    map[*liveTable]struct{}
	classes   map[uint64]*liveClass
	bySig     map[string]*liveClass // by base class and tokens
	cidrs     rangeIndex
	marked    bool // some item is a mark
	selectors []*liveSelector
	causes    map[string]Cause // by item
	filled    bool             // the rows of all peers exist
	cost      cost             // its part of the budget

	pending []token32 // scratch
	sig     []byte    // scratch
}

type liveClass struct {
	*class
	sig     string
	members int
}

func newLiveScope(s *scope) *liveScope {
	items := make([]item, len(s.keys))
	for i, key := range s.keys {
		items[i] = s.items[key]
	}
	return &liveScope{
		scope: s, inOrder: items, tables: make(map[*liveTable]struct{}), classes: make(map[uint64]*liveClass), bySig: make(map[string]*liveClass),
	}
}

// reconcileScope fills a new scope. In an existing scope, it updates the reasons of the
// classes.
func (x *live) reconcileScope(s *liveScope) {
	if x.tooLarge {
		return
	}
	if !s.filled {
		s.causes = s.gatherCauses()
		x.fill(s)
		return
	}
	causes := s.gatherCauses()
	if maps.EqualFunc(causes, s.causes, sameCause) {
		return
	}
	s.causes = causes
	//purity:ordered a class has a row of its own
	for _, c := range s.classes {
		x.reasons.setCause(ClassIn{s.id, c.id}, c.cause(s.causes))
	}
}

// gatherCauses returns, for each item, the rules of all tables that use it.
func (s *liveScope) gatherCauses() map[string]Cause {
	out := make(causeLists[string], len(s.keys))
	//purity:ordered mergeCauses sorts
	for t := range s.tables {
		if len(s.tables) == 1 {
			return t.itemCauses
		}
		//purity:ordered mergeCauses sorts
		for key, cause := range t.itemCauses {
			out.add(key, cause)
		}
	}
	return out.merged()
}

func (x *live) classRows(scope uint64) []*classRow {
	return x.classes.rowsWhile(abi.ClassKey{Scope: scope}, func(k abi.ClassKey) bool { return k.Scope == scope })
}

// fill connects the scope with its selectors, and adds the rows of all peers.
func (x *live) fill(s *liveScope) {
	s.filled = true
	var touched []*liveGroup
	var matches cost
	add := func(g *liveGroup, index int) {
		matches[peerMatches]++
		if len(g.pending) == 0 {
			touched = append(touched, g)
		}
		g.pending = append(g.pending, token32{index: uint32(index)})
	}
	for i, it := range s.inOrder {
		if x.budget.refuses(matches) != nil {
			x.tooLarge = true
			return
		}
		u := use{s, uint32(i), it}
		s.marked = s.marked || makesMarks(it.peer)
		switch {
		case it.peer == nil:
			x.anyPorts = append(x.anyPorts, u)
			//purity:ordered what is pending in a group is its own
			for _, g := range x.groups {
				if g.placed && g.identity != nil {
					add(g, i)
				}
			}
		case it.peer.CIDR.IsValid():
			s.cidrs.add(u)
		case it.peer.Selector != nil:
			sel := x.selectorOf(it.peer.Selector)
			sel.uses[s.direction] = append(sel.uses[s.direction], u)
			s.selectors = append(s.selectors, sel)
			for _, g := range sel.groups {
				add(g, i)
			}
		}
	}
	if !s.cidrs.isEmpty() || s.marked {
		x.withCIDR[s.direction][s] = struct{}{}
	}
	if s.marked {
		//purity:ordered a group has rows of its own; classes are counted and found by content
		for _, g := range x.groups {
			if len(g.pending) == 0 && slices.ContainsFunc(g.variants, func(v *livePeer) bool { return len(v.marks) > 0 }) {
				touched = append(touched, g)
			}
		}
	}
	rows := x.fillLocal(s, x.fillCIDRs(s, x.filling[:0]))
	for _, g := range touched {
		rows = x.fillGroup(s, g, rows)
		g.pending = g.pending[:0]
	}
	if x.tooLarge {
		return
	}
	x.classes.setAll(rows, slabRows)
	clear(rows)
	x.filling = rows
}

func (x *live) fillCIDRs(s *liveScope, rows []classRow) []classRow {
	if s.cidrs.isEmpty() && len(x.groups[uint32(baseWorldIPv4)].pending)+len(x.groups[uint32(baseWorldIPv6)].pending) == 0 {
		return rows
	}
	//purity:ordered a prefix has a row of its own; classes are counted and found by content
	for _, c := range x.cidrs {
		if c.placed {
			rows = x.fillPrefix(s, x.groups[uint32(worldOf(c.prefix))], c.prefix, c.number, rows)
		}
	}
	return rows
}

// fillPrefix appends the row of a peer that belongs to a group and to the CIDRs that cover its prefix.
func (x *live) fillPrefix(s *liveScope, g *liveGroup, prefix netip.Prefix, number uint64, rows []classRow) []classRow {
	s.pending = s.appendPeerTokens(s.pending[:0], g.pending, nil)
	s.cidrs.eachCovering(prefix, func(u use) { s.pending = append(s.pending, token32{index: u.index}) })
	if len(s.pending) > 0 {
		sortTokens(s.pending)
		rows = append(rows, x.member(s, g, number, s.pending))
	}
	s.pending = s.pending[:0]
	return rows
}

// appendPeerTokens appends to out those tokens of a group that one of its peers has. The peer's ports
// decide which named ports count.
func (s *liveScope) appendPeerTokens(out, pending []token32, ports []fsm.NamedPort) []token32 {
	for _, t := range pending {
		out = s.inOrder[t.index].tokens(out, t.index, ports)
	}
	return out
}

// fillGroup appends the rows for the peers of a group. The group's pending has all items
// that match its labels, not yet checked against named ports.
func (x *live) fillGroup(s *liveScope, g *liveGroup, rows []classRow) []classRow {
	join := func(v variant) {
		s.pending = s.appendPeerTokens(s.pending[:0], g.pending, v.ports)
		s.eachMark(v.marks, func(u use) { s.pending = append(s.pending, token32{index: u.index}) })
		if len(s.pending) > 0 {
			sortTokens(s.pending)
			rows = append(rows, x.member(s, g, v.number, s.pending))
		}
		s.pending = s.pending[:0]
	}
	if g.identity == nil || s.direction == policy.Ingress {
		join(variant{number: g.number})
	}
	if g.identity != nil && s.direction == policy.Ingress {
		return rows
	}
	for _, v := range g.variants {
		if v.placed && (s.direction == policy.Egress || v.seenByIngress()) {
			join(v.variant)
		}
	}
	return rows
}

// eachMark calls fn for the items of s that are among some marks.
func (s *liveScope) eachMark(marks []string, fn func(use)) {
	for _, mark := range marks {
		if i, ok := slices.BinarySearch(s.keys, mark); ok {
			fn(use{s, uint32(i), s.inOrder[i]})
		}
	}
}

// join adds the row of a peer. Its sorted tokens decide its class.
func (x *live) join(s *liveScope, g *liveGroup, number uint64, tokens []token32) {
	row := x.member(s, g, number, tokens)
	x.classes.set(row.Key, row.Value, row.Cause)
}

// member finds or makes the class for a peer's sorted tokens, counts the peer, and returns
// the peer's row.
func (x *live) member(s *liveScope, g *liveGroup, number uint64, tokens []token32) classRow {
	tokens = slices.Compact(tokens)
	if !x.spend(&s.cost, memberCost(len(tokens))) {
		return classRow{}
	}
	sig := append(s.sig[:0], byte(g.base))
	for _, t := range tokens {
		sig = le.AppendUint16(le.AppendUint32(sig, t.index), t.port)
	}
	s.sig = sig
	c, ok := s.bySig[string(sig)]
	if !ok {
		c = x.newClass(s, g.base, tokens)
		c.sig = string(sig)
		s.bySig[c.sig] = c
	}
	c.members++
	return classRow{abi.ClassKey{Scope: s.id, Peer: number}, abi.ClassValue{Class: c.id}, Cause{Events: g.events}}
}

func (x *live) newClass(s *liveScope, base uint64, tokens []token32) *liveClass {
	c := &class{base: base, tokens: make([]token, len(tokens))}
	for i, t := range tokens {
		c.tokens[i] = token{s.keys[t.index], t.port}
	}
	c.id = s.classID(c, x.ids)
	out := &liveClass{class: c}
	s.classes[c.id] = out
	x.reasons.set(ClassIn{s.id, c.id}, struct{}{}, c.cause(s.causes))
	if x.classUsers[c.id]++; x.classUsers[c.id] == 1 {
		x.name(c.id, joinTokens(c.tokens)+" ("+x.names[base]+")")
	}
	//purity:ordered a table has rows of its own
	for t := range s.tables {
		if t.filled {
			x.putClass(t, c)
		}
	}
	return out
}

// leave removes a peer's row. If it was the last peer of its class, it removes the class.
func (x *live) leave(s *liveScope, number uint64) {
	row, ok := x.classes.remove(abi.ClassKey{Scope: s.id, Peer: number})
	if !ok || x.tooLarge {
		return
	}
	c := s.classes[row.Value.Class]
	x.refund(&s.cost, memberCost(len(c.tokens)))
	if c.members--; c.members > 0 {
		return
	}
	delete(s.bySig, c.sig)
	x.dropClass(s, c)
	//purity:ordered a table has rows of its own
	for t := range s.tables {
		if !t.filled {
			continue
		}
		x.refund(&t.cost, cost{portClaims: t.classClaimCount(c.class)}.plus(decisionsCost(t.ofClass(c.class, x.ids))))
		drop := func(class uint64) {
			x.dropRows(t.id, func(k abi.PolicyKey) bool { return k.Class == class }, abi.PolicyKey{Table: t.id, Class: class})
		}
		drop(c.id)
		if abi.IsWorld(c.base) {
			for _, names := range t.names {
				drop(nameClass(names, c.class, x.ids))
			}
		}
	}
}

func (x *live) dropClass(s *liveScope, c *liveClass) {
	delete(s.classes, c.id)
	x.reasons.remove(ClassIn{s.id, c.id})
	if x.classUsers[c.id]--; x.classUsers[c.id] == 0 {
		delete(x.classUsers, c.id)
		x.name(c.id, "")
		x.ids.release("class", c.id)
	}
}

func (x *live) dropScope(s *liveScope) {
	delete(x.scopes, s.id)
	x.refund(&s.cost, s.cost)
	x.ids.release("scope", s.id)
	for _, row := range x.classRows(s.id) {
		x.classes.remove(row.Key)
	}
	//purity:ordered a class is counted and named on its own
	for _, c := range s.classes {
		x.dropClass(s, c)
	}
	delete(x.withCIDR[s.direction], s)
	ours := func(u use) bool { return u.scope == s }
	x.anyPorts = slices.DeleteFunc(x.anyPorts, ours)
	for _, sel := range s.selectors {
		sel.uses[s.direction] = slices.DeleteFunc(sel.uses[s.direction], ours)
	}
	for _, sel := range s.selectors {
		x.dropSelector(sel)
	}
}
