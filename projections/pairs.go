package projections

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Pairs builds small tables that decide between one subject and one peer, and keeps them while the View changes. All
// pairs that no rule can tell apart share their tables, so that millions of verdicts need few of them:
//
//	subject -> the specs that select it, its named ports, its modes   \
//	peer    -> the selectors of these specs that match it, its ports   > one Pair
//
// The zero value is ready for [Pairs.Follow]. It is not safe for concurrent use.
type Pairs struct {
	view     fsm.View
	subjects map[string]map[subjectID]*selectedBy // by namespace; "" for nodes
	policies map[string][]*fsm.Policy             // see policiesFor
	groups   map[string]*specGroup
	changed  map[policy.Ref]int // how often each policy has changed
	numbers  map[string]uint32
	// These two are much faster to ask than the View.
	identities map[uint32]*knownIdentity
	nodes      map[string]*fsm.Node

	epoch  int
	weight int // of all tables, in rows
	key    []byte
}

const (
	// pairWeight is the memory of small tables, measured in rows.
	pairWeight = 50
	// maxWeight limits the kept tables to about 15,000 small ones.
	maxWeight = 800_000
)

// Pair has the tables that decide between a subject and a peer. They were built for the first such pair, so their
// numbers and events may be those of other endpoints. Verdicts and rules are the same.
type Pair struct {
	Tables   *Tables
	Endpoint uint32        // the id for a [Question]
	Policies []*fsm.Policy // those that select the subject, in order

	peer    uint64   // if the peer is an endpoint
	lengths []uint32 // otherwise the lengths of the ipcache's prefixes, the longest first
}

// subjectID is an identity of endpoints, or a node.
type subjectID struct {
	identity uint32
	node     string
}

type selectedBy struct {
	groups   [2]*specGroup // by direction; nil: not known yet
	policies []*fsm.Policy // at least those that select it, in order
	identity *fsm.Identity // nil until it is a subject
}

// knownIdentity has what was found out about an identity of endpoints.
type knownIdentity struct {
	subject   selectedBy
	namespace uint32 // the number of its label's value; see [Pairs.number]
	// matched has the results of some selectors: twice the selector's number, plus one if it matches.
	matched [4]uint32
	row     *fsm.Identity
	listed  string // the key of Pairs.subjects that has it
}

// peerSelector is a selector of peers, with what often saves a look at it.
type peerSelector struct {
	*policy.Selector
	number    uint32
	namespace uint32 // the number of the only one that it can match; 0: any
}

// specGroup is a set of specs that select some subject together.
type specGroup struct {
	policies  []*fsm.Policy
	selectors []peerSelector // of all peers in their rules
	marker    marker
	pairs     map[string]*Pair
}

// Epoch changes whenever a node, or a policy that may select nodes, has changed.
func (p *Pairs) Epoch() int { return p.epoch }

// Follow makes v the View of later calls. It keeps the tables that the changes since the last View do not affect.
func (p *Pairs) Follow(v fsm.View) {
	old := p.view
	p.view = v
	changes, ok := v.ChangesSince(old)
	canFollow := ok && p.subjects != nil
	if !canFollow || v.IsMeshed() != old.IsMeshed() || !slices.Equal(v.APIServerAddresses(), old.APIServerAddresses()) {
		p.reset()
		return
	}
	for _, c := range changes {
		switch c.Kind {
		case fsm.ChangeIdentity:
			p.forgetIdentity(c.Identity())
		case fsm.ChangeNode:
			delete(p.nodes, c.Name())
			was, is := presentNode(old, c.Name()), presentNode(v, c.Name())
			stays := was != nil && is != nil
			sameRevision := stays && was.Revision == is.Revision && is.Revision != 0
			if !sameRevision || !maps.Equal(was.OrchestratorLabels, is.OrchestratorLabels) {
				p.epoch++
				delete(p.subjects, "")
			}
		case fsm.ChangePolicy:
			p.forgetPolicy(c.Policy())
		}
	}
}

func (p *Pairs) reset() {
	p.subjects, p.groups, p.changed = map[string]map[subjectID]*selectedBy{}, map[string]*specGroup{}, map[policy.Ref]int{}
	p.policies, p.epoch, p.weight = map[string][]*fsm.Policy{}, p.epoch+1, 0
	p.identities, p.nodes = map[uint32]*knownIdentity{}, map[string]*fsm.Node{}
	p.numbers = map[string]uint32{}
}

// forgetIdentity forgets a number that is free, or that other labels have got.
func (p *Pairs) forgetIdentity(number uint32) {
	known := p.identities[number]
	if known == nil {
		return
	}
	if id, ok := p.view.Identity(number); !ok || id.Revision != known.row.Revision {
		delete(p.identities, number)
		delete(p.subjects[known.listed], subjectID{identity: number})
	}
}

// identity returns the identity of an endpoint; nil if the View has none.
func (p *Pairs) identity(e *fsm.Endpoint) *knownIdentity {
	known := p.identities[e.Identity]
	if known == nil {
		if id, ok := p.view.Identity(e.Identity); ok {
			namespace, _ := id.Labels.Get(policy.SourceK8s, policy.KeyNamespace)
			known = &knownIdentity{row: id, namespace: p.number(namespace)}
			p.identities[e.Identity] = known
		}
	}
	return known
}

// number gives each text a number, from 1 on.
func (p *Pairs) number(text string) uint32 {
	if p.numbers[text] == 0 {
		p.numbers[text] = uint32(len(p.numbers) + 1)
	}
	return p.numbers[text]
}

// node returns a node of the View, or nil. Its counters may be outdated.
func (p *Pairs) node(name string) *fsm.Node {
	n := p.nodes[name]
	if n == nil {
		n, _ = p.view.Node(name)
		p.nodes[name] = n
	}
	return n
}

// matches reports whether a selector matches the identity.
func (id *knownIdentity) matches(s *peerSelector) bool {
	if s.namespace != 0 && s.namespace != id.namespace {
		return false
	}
	result := &id.matched[int(s.number)%len(id.matched)]
	if *result/2 != s.number {
		*result = 2 * s.number
		if s.Matches(id.row.Labels) {
			*result++
		}
	}
	return *result%2 == 1
}

// forgetPolicy forgets the subjects that a changed policy has selected or now selects.
func (p *Pairs) forgetPolicy(ref policy.Ref) {
	p.changed[ref]++
	if !policy.KindNamespaced(ref.Kind) {
		p.epoch++
		clear(p.subjects)
		clear(p.policies)
		clear(p.identities)
		return
	}
	is, exists := p.view.Policy(ref)
	if all, ok := p.policies[ref.Namespace]; ok {
		p.policies[ref.Namespace] = withPolicy(all, ref, is)
	}
	//purity:ordered each entry is changed by itself
	for _, s := range p.subjects[ref.Namespace] {
		had := slices.ContainsFunc(s.policies, func(x *fsm.Policy) bool { return x.Policy.Ref == ref })
		if had || (exists && selectsAny(is.Policy, s.identity.Labels)) {
			s.groups, s.policies = [2]*specGroup{}, withPolicy(s.policies, ref, is)
		}
	}
}

// withPolicy returns a copy of a list in the order of a View, in which a policy is replaced or added, or removed if is is nil.
func withPolicy(all []*fsm.Policy, ref policy.Ref, is *fsm.Policy) []*fsm.Policy {
	i, had := slices.BinarySearchFunc(all, ref, func(x *fsm.Policy, ref policy.Ref) int {
		return cmp.Or(cmp.Compare(x.Policy.Ref.Kind, ref.Kind),
			cmp.Compare(x.Policy.Ref.Namespace, ref.Namespace), cmp.Compare(x.Policy.Ref.Name, ref.Name))
	})
	rest := all[i:]
	if had {
		rest = rest[1:]
	}
	if is == nil {
		return slices.Concat(all[:i], rest)
	}
	return slices.Concat(all[:i], []*fsm.Policy{is}, rest)
}

// Of returns the tables for a subject, which is an endpoint or the result of [HostOf], and the number that the peer has
// in them. The peer has the address addr; it is nil if it is not known as an endpoint. The errors are those of [Build].
// The tables lack the policies that have no effect on the direction, so more pairs share them.
func (p *Pairs) Of(d policy.Direction, subject, peer *fsm.Endpoint, addr netip.Addr) (*Pair, uint64, error) {
	if p.weight > maxWeight {
		p.reset()
	}
	node := p.node(subject.Node)
	if node == nil || node.Left {
		return nil, 0, fmt.Errorf("node %s: %w", subject.Node, ErrUnknownNode)
	}
	group, err := p.groupOf(d, subject, node)
	if err != nil {
		return nil, 0, err
	}
	if peer == nil || (peer.Private() && peer.Node != subject.Node) {
		peer, _ = p.view.EndpointAt(addr)
	}
	key := appendBits(p.key[:0], subject.ID == HostID, subject.AuditMode || node.AuditMode, peer == nil)
	key = appendPorts(append(append(key, node.Enforcement...), 0), subject.NamedPorts)
	if peer == nil { // what an address means depends on the node
		key = append(binary.AppendUvarint(key, uint64(p.epoch)), node.Name...)
	} else {
		id := p.identity(peer)
		if id == nil {
			return nil, 0, unknownIdentity(peer)
		}
		key = appendPorts(binary.AppendUvarint(key, abi.BaseClass(uint64(peer.Identity))), peer.NamedPorts)
		for i := range group.selectors {
			key = appendBits(key, id.matches(&group.selectors[i]))
		}
		for _, mark := range group.marker.of(alone(addr)) {
			key = append(key, mark...)
		}
	}
	p.key = key
	pair := group.pairs[string(key)]
	if pair == nil {
		pair, err = p.build(group, subject, node, peer, addr)
		if err != nil {
			return nil, 0, err
		}
		group.pairs[string(key)] = pair
	}
	return pair, pair.peerAt(addr), nil
}

func appendBits(key []byte, bits ...bool) []byte {
	var b byte
	for i, set := range bits {
		if set {
			b |= 1 << i
		}
	}
	return append(key, b)
}

func appendPorts(key []byte, ports []fsm.NamedPort) []byte {
	key = binary.AppendUvarint(key, uint64(len(ports)))
	for _, p := range ports {
		key = binary.BigEndian.AppendUint16(append(append(key, p.Name...), 0, p.Protocol), p.Port)
	}
	return key
}

// groupOf returns the specs that select a subject, and that may have an effect on a direction.
func (p *Pairs) groupOf(d policy.Direction, subject *fsm.Endpoint, node *fsm.Node) (*specGroup, error) {
	by, err := p.selectedBy(subject, node)
	if err != nil {
		return nil, err
	}
	if by.groups[d] != nil {
		return by.groups[d], nil
	}
	var selected []selection
	var name []byte
	for _, x := range by.policies {
		if policy.IsolationConcerns(x.Policy, d) {
			selected = selectionsOf(selected, x, by.identity.Labels)
		}
	}
	for _, s := range selected {
		ref := s.policy.Policy.Ref
		name = append(append(append(append(append(name, byte(ref.Kind)), ref.Namespace...), 0), ref.Name...), 0)
		name = binary.AppendUvarint(binary.AppendUvarint(name, uint64(p.changed[ref])), uint64(s.spec))
	}
	if p.groups[string(name)] == nil {
		p.groups[string(name)] = p.newSpecGroup(selected)
	}
	by.groups[d] = p.groups[string(name)]
	return by.groups[d], nil
}

// Selecting returns at least the policies that select an endpoint of this cluster, in order. Do not change the result.
func (p *Pairs) Selecting(subject *fsm.Endpoint) ([]*fsm.Policy, error) {
	by, err := p.selectedBy(subject, nil)
	if err != nil {
		return nil, err
	}
	return by.policies, nil
}

// selectedBy returns the entry of a subject.
func (p *Pairs) selectedBy(subject *fsm.Endpoint, node *fsm.Node) (*selectedBy, error) {
	namespace, key := subject.Ref.Namespace, subjectID{identity: subject.Identity}
	var by *selectedBy
	if subject.ID == HostID {
		key.node = node.Name
		if p.subjects[namespace][key] != nil {
			return p.subjects[namespace][key], nil
		}
		_, id, ok := HostOf(p.view, node)
		if !ok {
			return nil, unknownIdentity(subject)
		}
		by = &selectedBy{identity: id}
	} else {
		known := p.identity(subject)
		if known == nil {
			return nil, unknownIdentity(subject)
		}
		by = &known.subject
		if by.identity != nil {
			return by, nil
		}
		by.identity, known.listed = known.row, namespace
	}
	for _, x := range p.policiesFor(namespace) {
		if selectsAny(x.Policy, by.identity.Labels) {
			by.policies = append(by.policies, x)
		}
	}
	if p.subjects[namespace] == nil {
		p.subjects[namespace] = map[subjectID]*selectedBy{}
	}
	p.subjects[namespace][key] = by
	return by, nil
}

// policiesFor returns the policies that may select a subject of a namespace, in the order of the View.
func (p *Pairs) policiesFor(namespace string) []*fsm.Policy {
	all, ok := p.policies[namespace]
	if !ok {
		for x := range p.view.Policies() {
			if ref := &x.Policy.Ref; ref.Namespace == namespace || !policy.KindNamespaced(ref.Kind) {
				all = append(all, x)
			}
		}
		p.policies[namespace] = all
	}
	return all
}

func (p *Pairs) newSpecGroup(selected []selection) *specGroup {
	g, known := &specGroup{pairs: map[string]*Pair{}}, map[string]bool{}
	for _, s := range selected {
		g.policies = append(g.policies, s.policy)
		for _, r := range s.policy.Policy.Specs[s.spec].Rules {
			for _, peer := range r.Peers {
				if peer.Selector != nil && !known[peer.Selector.String()] {
					known[peer.Selector.String()] = true
					g.selectors = append(g.selectors, p.peerSelector(peer.Selector))
				}
			}
		}
	}
	g.policies = slices.Compact(g.policies)
	g.marker = markerOf(g.policies, exactPeers{})
	return g
}

func (p *Pairs) peerSelector(s *policy.Selector) peerSelector {
	out := peerSelector{Selector: s, number: p.number(s.String())}
	s.InRequirements(func(source, key string, values []string) bool {
		if source == policy.SourceK8s && key == policy.KeyNamespace && len(values) == 1 {
			out.namespace = p.number(values[0])
		}
		return true
	})
	return out
}

// build builds tables that know only the peer, or, without one, only the addresses of nodes and rules.
func (p *Pairs) build(group *specGroup, subject *fsm.Endpoint, node *fsm.Node, peer *fsm.Endpoint, addr netip.Addr) (*Pair, error) {
	standIn := *subject
	standIn.IPv4, standIn.IPv6 = netip.Addr{}, netip.Addr{} // they mean something else for the next subject
	f := input{
		view:     p.view,
		cluster:  p.view.Cluster(),
		revision: p.view.Revision(),
		policies: group.policies,
		identity: p.view.Identity,
		exact:    exactPeersOf(p.view),
		onDemand: onDemandRows,
	}
	f.subject = func(e *fsm.Endpoint, _ *fsm.Identity) bool {
		return e.ID == standIn.ID && (e == &standIn || e.ID == HostID)
	}
	if subject.ID != HostID {
		f.endpoints = []*fsm.Endpoint{&standIn}
	}
	if peer == nil {
		f.nodes = nodesOf(p.view)
	} else {
		f.nodes, f.endpoints = []*fsm.Node{presentNode(p.view, node.Name)}, append(f.endpoints, peer)
	}
	t, err := build(f, node.Name)
	if err != nil {
		return nil, err
	}
	p.weight += pairWeight + t.IPCache.Len() + t.Policy.Len()
	pair := &Pair{Tables: t, Endpoint: subject.ID, Policies: group.policies}
	if peer != nil {
		pair.peer = t.PeerOf(addr)
		return pair, nil
	}
	for row := range t.IPCache.All() {
		if !slices.Contains(pair.lengths, row.Key.PrefixLen) {
			pair.lengths = append(pair.lengths, row.Key.PrefixLen)
		}
	}
	slices.Sort(pair.lengths)
	slices.Reverse(pair.lengths)
	return pair, nil
}

// peerAt is [Tables.PeerOf], without the look-ups that cannot succeed.
func (p *Pair) peerAt(a netip.Addr) uint64 {
	for _, bits := range p.lengths {
		if row, ok := p.Tables.IPCache.Get(Prefix{PrefixLen: bits, Addr: abi.AddrFrom(a).Masked(bits)}); ok {
			return row.Value.Peer
		}
	}
	return p.peer
}
