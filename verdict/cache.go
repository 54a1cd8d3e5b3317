package verdict

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// maxKept limits each kind of results that a Cache keeps.
const maxKept = 200_000

// Cache answers many questions about parties with addresses, while the View moves on. Verdicts, reasons and rules are
// those of [Ask]. Ids and events may belong to other endpoints that no rule can tell from the parties. A Cache is not
// safe for concurrent use.
type Cache struct {
	view      fsm.View
	pairs     projections.Pairs
	sides     map[sideKey]*Side
	requests  map[string]*requestRules
	open      map[openKey]*Openings
	joined    map[[2]*Openings]*Openings
	openEpoch int // of pairs, when the last two were emptied

	epoch int                   // of pairs, for which the next two are valid
	nodes map[netip.Addr]string // all addresses of nodes, with the node's name if other nodes know the address
	hosts map[hostKey]*fsm.Endpoint
}

type sideKey struct {
	pair  *projections.Pair
	peer  uint64
	port  uint16
	proto uint8
	dir   policy.Direction
}

// hostKey has all that [hostOf] depends on.
type hostKey struct {
	addr, otherAddr netip.Addr
	otherNode       string
}

// NewCache returns a Cache. The caller must call [Cache.Follow] before the first question.
func NewCache() *Cache {
	return &Cache{
		sides:    map[sideKey]*Side{},
		requests: map[string]*requestRules{},
		open:     map[openKey]*Openings{},
		joined:   map[[2]*Openings]*Openings{},
	}
}

// Follow makes v the View of later questions.
func (c *Cache) Follow(v fsm.View) {
	c.view = v
	c.pairs.Follow(v)
	if c.openEpoch != c.pairs.Epoch() { // the keys would keep tables that pairs has dropped
		c.openEpoch = c.pairs.Epoch()
		clear(c.open)
		clear(c.joined)
	}
}

// NodeAt returns the name of the node of this cluster that has an address; "" if there is none.
func (c *Cache) NodeAt(addr netip.Addr) string { return c.nodeAddresses()[addr] }

func (c *Cache) nodeAddresses() map[netip.Addr]string {
	if c.epoch == c.pairs.Epoch() {
		return c.nodes
	}
	c.epoch, c.nodes, c.hosts = c.pairs.Epoch(), map[netip.Addr]string{}, map[hostKey]*fsm.Endpoint{}
	for n := range c.view.Nodes() {
		for i, a := range slices.Concat(n.Addresses, n.LocalAddresses) {
			if n.Left || c.nodes[a] != "" {
				continue
			}
			c.nodes[a] = ""
			if i < len(n.Addresses) {
				c.nodes[a] = n.Name
			}
		}
	}
	return c.nodes
}

// The verdicts that need no tables.
var (
	sideItself    = Side{Allowed: true, Reason: Itself}
	sideNoPolicy  = Side{Allowed: true, Reason: NoPolicy}
	sideElsewhere = Side{Allowed: true, Reason: Elsewhere}
)

// Side returns the verdict of one direction: the egress of q.From, or the ingress of q.To. A container that dials another
// node counts there as in [Reach]. Both parties must have an Addr, unless the client is a reserved identity. The caller
// must not change the result. The errors are those of [Ask].
func (c *Cache) Side(d policy.Direction, q *Question) (*Side, error) {
	if q.From.Identity != 0 && q.To.Addr.IsValid() {
		a, err := Ask(c.view, c.build, *q)
		if err != nil {
			return nil, err
		}
		return [2]*Side{&a.Egress, &a.Ingress}[d], nil
	}
	s, err := c.side(d, q)
	if err != nil {
		return s, err
	}
	if d == policy.Egress || s.Reason == NoPolicy || q.To.Endpoint != nil {
		return s, nil
	}
	own, source := resolver{view: c.view}.sender(&Answer{Question: *q, Ingress: *s})
	if own == nil {
		return s, nil
	}
	arrives := *q
	arrives.From = source
	return c.Side(d, &arrives)
}

// side is one direction of [Ask].
func (c *Cache) side(d policy.Direction, q *Question) (*Side, error) {
	if !q.From.Addr.IsValid() || !q.To.Addr.IsValid() {
		return nil, fmt.Errorf("%s to %s: %w; both need an address", q.From, q.To, ErrParty)
	}
	if _, _, _, err := addresses(*q); err != nil {
		return nil, err
	}
	subject, other := q.From, q.To
	if d == policy.Ingress {
		subject, other = other, subject
	}
	e := subject.Endpoint
	if e == nil {
		e = c.hostOf(subject, other)
	}
	switch {
	case e == nil:
		return &sideNoPolicy, nil
	case e == other.Endpoint:
		return &sideItself, nil
	case e.Cluster() != "":
		return &sideElsewhere, nil
	case subject.Endpoint != nil && isMulticast(other.Addr):
		return &Side{Reason: multicast}, nil
	case subject.Endpoint != nil && policy.IsPortless(q.Protocol):
		s, err := c.portless(d, e, other, q.Protocol)
		return &s, err
	}
	pair, peer, err := c.pairs.Of(d, e, other.Endpoint, other.Addr)
	if err != nil {
		return nil, err
	}
	// Other verdicts depend on more than the key has.
	withoutContent := q.Request == nil && q.ServerName == "" && q.DNSName == ""
	shared := subject.Endpoint != nil && withoutContent
	key := sideKey{pair, peer, q.Port, q.Protocol, d}
	if s := c.sides[key]; s != nil && shared {
		return s, nil
	}
	asked := projections.Question{Endpoint: pair.Endpoint, Direction: abi.Direction(d), Peer: peer, Protocol: q.Protocol, Port: q.Port}
	by := decider{view: c.view, tables: pair.Tables, policies: slices.Values(pair.Policies), compile: c.compile}
	s, err := by.decide(e, asked, other, other.Addr, *q)
	if err == nil && shared && !s.ByName {
		keep(c.sides, key, &s)
	}
	return &s, err
}

func (c *Cache) portless(d policy.Direction, e *fsm.Endpoint, other Party, protocol uint8) (Side, error) {
	policies, err := c.pairs.Selecting(e)
	return decider{view: c.view, policies: slices.Values(policies)}.portlessSide(d, e, other, other.Addr, protocol), err
}

// Reach is [Reach] at the View of the Cache.
func (c *Cache) Reach(q Question) (*Answer, error) {
	return resolver{view: c.view, ask: c.ask}.families(q)
}

// Backends returns the answer for each backend that a client may get at a frontend, at whichever node its packets arrive. So it does
// not matter who announces the address. The errors are those of [Reach].
func (c *Cache) Backends(from Party, x *fsm.Service, f fsm.Frontend) ([]*Answer, error) {
	r := resolver{view: c.view, ask: c.ask, atAnyNode: true}
	q := Question{From: from, To: Party{Service: x.Ref}, Protocol: f.Protocol, Port: f.Port}
	a, err := r.service(q, x, r.clientOf(from), []fsm.Frontend{f})
	if err != nil {
		return nil, err
	}
	return Backends(a), nil
}

// ask is [Ask] for a destination that is neither a DNS name nor a service.
func (c *Cache) ask(q Question) (*Answer, error) {
	from, to, _, err := addresses(q)
	if err != nil {
		return nil, err
	}
	if !from.IsValid() || !to.IsValid() {
		return Ask(c.view, c.build, q)
	}
	q.From, q.To = q.From.ofNodeAt(from), q.To.ofNodeAt(to)
	a := &Answer{Question: q, Revision: c.view.Revision()}
	q.From.Addr, q.To.Addr = from, to
	egress, err := c.side(policy.Egress, &q)
	if err != nil {
		return nil, err
	}
	ingress, err := c.side(policy.Ingress, &q)
	if err != nil {
		return nil, err
	}
	a.Egress, a.Ingress = *egress, *ingress
	return a, nil
}

// build computes the tables of one subject, and does not keep them.
func (c *Cache) build(e *fsm.Endpoint) (*projections.Tables, error) {
	return Projected(c.view)(e)
}

func (c *Cache) hostOf(p, other Party) *fsm.Endpoint {
	nodes := c.nodeAddresses()
	if _, ok := nodes[p.Addr]; !ok {
		return nil
	}
	key := hostKey{addr: p.Addr}
	if other.Endpoint != nil {
		key.otherNode = other.Endpoint.Node
	} else if _, ok := nodes[other.Addr]; ok {
		key.otherAddr = other.Addr
	}
	host, ok := c.hosts[key]
	if !ok {
		host = hostOf(c.view, p, other)
		keep(c.hosts, key, host)
	}
	return host
}

func (c *Cache) compile(texts []projections.RequestRules) (*requestRules, error) {
	var key string
	for _, text := range texts {
		key += string(text) + "\x00"
	}
	if rules := c.requests[key]; rules != nil {
		return rules, nil
	}
	rules, err := compileRequests(texts)
	if err == nil {
		keep(c.requests, key, rules)
	}
	return rules, err
}

// keep adds a result to a map, which it empties first if it is full.
func keep[K comparable, V any](m map[K]V, key K, value V) {
	if len(m) >= maxKept {
		clear(m)
	}
	m[key] = value
}
