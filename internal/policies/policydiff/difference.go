package policydiff

import (
	"maps"
	"math"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// difference says that the tables of some subjects treat some peers otherwise than before, where a statement applies.
type difference struct {
	subjects []int
	peers    Set
	name     string // of DNS, or ""
	pair     int
	ports    PortRange // Protocol 0 means all
}

// candidates returns the pods that a selector matches, or all nodes.
func (c *comparison) candidates(x *selector, side int) []int {
	if x.target == pods {
		return c.pods[side].matching(x.Selector)
	}
	return c.nodes[side]
}

// knownSubjects returns the subjects of a statement whose rows can answer for it.
func (c *comparison) knownSubjects(st statement) (all []int) {
	for _, i := range c.candidates(st.subjects, st.side) {
		p := &c.parties[i]
		f := p.Forms[st.side]
		isSubject := !f.Remote && (st.subjects.target == pods || st.subjects.matches(f))
		if !isSubject {
			continue
		}
		knownAnswers := p.Kind != StandIn && st.subjects.standsFor(p)
		ownStandIn := p.Kind == StandIn && slices.Contains(st.subjects.standIns, p.Name)
		if knownAnswers || ownStandIn {
			all = append(all, i)
		}
	}
	return all
}

// knownPeers returns the peers of a statement whose rows can answer for it. x is its selector, or that of all pods.
func (c *comparison) knownPeers(st statement, x *selector) Set {
	answers := slices.Clone(c.lasting)
	if x.namesOwnLabel() {
		answers = slices.Clone(c.known)
	}
	for _, name := range x.standIns {
		answers.add(c.indexOf(name))
	}
	return answers.and(c.peersOf(st))
}

// peersOf returns the parties that the peers of a statement match. The caller must not change the result.
func (c *comparison) peersOf(st statement) Set {
	p := &st.these[0]
	switch {
	case p.FQDN != policy.FQDNSelector{}:
		return c.hasRanges
	case p.CIDR.IsValid() && !p.Inside:
		return c.rangesOf(st.these)
	case looksAtNodes(p):
		return c.insideOf(st.side, p).with(c.rangesOf(st.these))
	}
	s := newSet(len(c.parties))
	if p.Selector != nil {
		s.add(c.pods[st.side].matching(p.Selector)...)
	}
	for _, kind := range c.kinds {
		f := c.parties[kind.first()].Forms[st.side]
		var matches bool
		switch {
		case f == nil:
		case f.Remote || f.reserved == abi.IdentityOtherCluster:
			matches = p.Entity == policy.EntityAll || p.Entity == policy.EntityClusterMesh
		case p.Selector != nil:
			matches = !f.isPod() && p.Selector.Matches(policy.ReservedLabels(f.base())) &&
				(&selector{reqs: p.Selector.PB().Requirements}).asksForReserved()
		default:
			matches = p.Entity.MatchesIdentity(f.base())
		}
		if matches {
			s = s.with(kind)
		}
	}
	return s
}

// differences returns what a statement may have caused for some of its subjects and peers.
func (c *comparison) differences(st statement, subjects []int, peers Set) (all []difference) {
	var profiles table[*profile, []int]
	for _, i := range subjects {
		n := profiles.add(c.profileOf[i], nil)
		profiles.values[n] = append(profiles.values[n], i)
	}
	for _, members := range profiles.values {
		p := c.classified(members[0])
		add := func(name string, classes []class) {
			for _, class := range classes {
				if some, _ := class.peers.overlap(peers); !some || c.isSame(class.pair) {
					continue
				}
				for _, d := range c.atPort(st, difference{subjects: members, peers: class.peers.and(peers), name: name, pair: class.pair}) {
					if len(c.effectsIn(st, d)) > 0 {
						all = append(all, d)
					}
				}
			}
		}
		switch {
		case st.isolates && c.isIsolated(p, 1-st.side, st.rule):
		case st.these[0].FQDN == policy.FQDNSelector{}:
			add("", p.classes[st.direction()])
		default:
			for i := range st.these {
				add(shownName(st.these[i].FQDN), p.byName[st.these[i].FQDN])
			}
		}
	}
	return all
}

// isIsolated reports whether a spec of one side isolates the members of a profile as r does.
func (c *comparison) isIsolated(p *profile, side int, r *rule) bool {
	f := c.parties[p.members[0]].Forms[side]
	return slices.ContainsFunc(p.selected[side], func(s selection) bool {
		spec := &c.policies[side][s.policy].Specs[s.spec]
		isolates := spec.DefaultDeny[r.direction()] && (!spec.Audit || r.of().Audit)
		return isolates && (!spec.Nodes || (&selector{Selector: &spec.Subject, target: hosts}).matches(f))
	})
}

// atPort limits a difference to the port of a statement. A named port may have another number for each server.
func (c *comparison) atPort(st statement, d difference) (all []difference) {
	if st.port == nil {
		return []difference{d}
	}
	d.ports = (PortRange{st.port.Protocol, st.port.First, st.port.Last})
	if st.port.Name == "" {
		return []difference{d}
	}
	servers, byNumber := d.peers.All(), map[uint16]Set{}
	if st.direction() == policy.Ingress {
		servers = slices.Values(d.subjects[:1])
	}
	for i := range servers {
		for _, p := range c.parties[i].Forms[st.side].Ports {
			if p.Name == st.port.Name && p.Protocol == st.port.Protocol {
				byNumber[p.Port] = byNumber[p.Port].with(newSet(len(c.parties), i))
			}
		}
	}
	for _, number := range slices.Sorted(maps.Keys(byNumber)) {
		d.ports.First, d.ports.Last = number, number
		if st.direction() == policy.Egress {
			d.peers = byNumber[number]
		}
		all = append(all, d)
	}
	return all
}

// effectAt returns the effect at one end, unless a statement cannot have caused it.
func (c *comparison) effectAt(st statement, end [2]access) effect {
	if with, without := end[st.side].open, end[1-st.side].open; !st.tiered() && with != without && with != st.allows() {
		return effect{}
	}
	return c.effectOf(end)
}

// effectsIn returns the effects of a difference at the end of its subjects.
func (c *comparison) effectsIn(st statement, d difference) []effect {
	return d.clip(c.findEffects(d.pair, d.pair, func(end, _ [2]access) effect { return c.effectAt(st, end) }))
}

// clip limits effects to the ports of a difference.
func (d difference) clip(effects []effect) (all []effect) {
	if d.ports.Protocol == 0 {
		return effects
	}
	for _, e := range effects {
		var ports Ports
		for _, r := range e.ports {
			r.First, r.Last = max(r.First, d.ports.First), min(r.Last, d.ports.Last)
			if r.Protocol == d.ports.Protocol && r.First <= r.Last {
				ports = append(ports, r)
			}
		}
		e.ports = ports
		if ports != nil {
			all = append(all, e)
		}
	}
	return all
}

// givesRow reports whether the other end of some connection lets a difference be seen.
func (c *comparison) givesRow(st statement, d difference) bool {
	dir, tried := st.direction(), map[int]bool{}
	if c.hasRanges.Has(d.peers.first()) || d.name != "" {
		return true // the world has no policy
	}
	for peer := range d.peers.All() {
		for _, class := range c.classified(peer).classes[1-dir] {
			if tried[class.pair] || !slices.ContainsFunc(d.subjects, func(i int) bool {
				return class.peers.Has(i) && (i != peer || !c.parties[i].Single)
			}) {
				continue
			}
			tried[class.pair] = true
			if len(d.clip(c.findEffects(d.pair, class.pair, func(own, theirs [2]access) effect {
				if c.effectAt(st, own).kind == "" {
					return effect{}
				}
				if dir == policy.Ingress {
					own, theirs = theirs, own
				}
				return c.effectOf([2]access{both(own[Old], theirs[Old]), both(own[New], theirs[New])})
			}))) > 0 {
				return true
			}
		}
	}
	return false
}

// portsOverlap reports whether two ports may have a number in common. nil stands for all.
func portsOverlap(a, b *policy.Port) bool {
	bounds := func(p *policy.Port) (first, last uint16) {
		if p.Name != "" {
			return 0, math.MaxUint16
		}
		return p.First, p.Last
	}
	if a == nil || b == nil {
		return true
	}
	firstA, lastA := bounds(a)
	firstB, lastB := bounds(b)
	return a.Protocol == b.Protocol && firstA <= lastB && firstB <= lastA
}
