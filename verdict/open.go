package verdict

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// This file answers for all ports at once. It asks about the first port of each range in which no rule begins or ends.

// openKey has all that the openings of one direction of an endpoint depend on.
type openKey struct {
	pair      *projections.Pair
	peer      uint64
	name      string
	direction policy.Direction
	ipv6      bool
	// These two are the verdict for protocols without ports, which no table has.
	othersPass, othersAudited bool
}

// Open returns the ports at which policies allow the connections of a question, whose protocol and port it ignores. Both parties
// need an Addr of the same family. An endpoint at both ends stands for two replicas. The client knows the server by q.To.Name,
// if that is set, and by no other name.
//
// Equal results mostly have the same pointer. The errors are those of [Ask].
func (c *Cache) Open(q Question) (*Openings, error) {
	egress, err := c.openSide(policy.Egress, &q)
	if err != nil || len(*egress) == 0 {
		return egress, err
	}
	ingress, err := c.openSide(policy.Ingress, &q)
	if err != nil {
		return nil, err
	}
	key := [2]*Openings{egress, ingress}
	if c.joined[key] == nil {
		keep(c.joined, key, new(egress.Then(*ingress)))
	}
	return c.joined[key], nil
}

// Selecting returns at least the policies that select an endpoint of this cluster, in order. Do not change the result.
func (c *Cache) Selecting(e *fsm.Endpoint) ([]*fsm.Policy, error) { return c.pairs.Selecting(e) }

func (c *Cache) openSide(d policy.Direction, q *Question) (*Openings, error) {
	subject, other := &q.From, &q.To
	if d == policy.Ingress {
		subject, other = other, subject
	}
	e, ipv6 := subject.Endpoint, q.To.Addr.Is6()
	switch {
	case e == nil && c.hostOf(*subject, *other) != nil:
		return c.walk(d, *q, append(c.alwaysOpenPorts(q), portsOfRules(c.view.PoliciesIn(""), q.To.Endpoint)...))
	case e == nil || e.Cluster() != "":
		return unrestricted[ipv6], nil
	}
	pair, peer, err := c.pairs.Of(d, e, other.Endpoint, other.Addr)
	if err != nil {
		return nil, err
	}
	others, err := c.portless(d, e, *other, OtherProtocols)
	if err != nil {
		return nil, err
	}
	key := openKey{pair, peer, q.To.Name, d, ipv6, others.Allowed, others.Audited}
	if known := c.open[key]; known != nil {
		return known, nil
	}
	found, err := c.walk(d, *q, portsOfRules(slices.Values(pair.Policies), q.To.Endpoint))
	if err == nil {
		keep(c.open, key, found)
	}
	return found, err
}

// unrestricted has the openings of an end without policies, for IPv6 and for IPv4.
var unrestricted = map[bool]*Openings{true: everyPort(true), false: everyPort(false)}

func everyPort(ipv6 bool) *Openings {
	var all Openings
	for _, r := range AllPorts {
		if r.Protocol != foreignICMP(ipv6) {
			all = append(all, Opening{PortRange: r})
		}
	}
	return &all
}

// foreignICMP returns the ICMP of the other family.
func foreignICMP(ipv6 bool) uint8 {
	if ipv6 {
		return policy.ProtoICMP
	}
	return policy.ProtoICMPv6
}

// walk asks about one direction at each piece into which some ranges cut all ports.
func (c *Cache) walk(d policy.Direction, q Question, named []PortRange) (*Openings, error) {
	if q.From.Endpoint != nil {
		replica := *q.From.Endpoint
		replica.Ref.Name = "" // so the View has no learned addresses for it
		q.From.Endpoint = &replica
	}
	if q.To.Name != "" {
		q.ExtraLearned = []LearnedAddress{{Name: q.To.Name, Addr: q.To.Addr, ExpiresNS: fsm.UntilClosed}}
		q.To.Name = ""
	}
	var open Openings
	for at := range pieces(*unrestricted[q.To.Addr.Is6()], named) {
		q.Protocol, q.Port = at.Protocol, at.First
		s, err := c.Side(d, &q)
		if err != nil {
			return nil, err
		}
		if s.Allowed {
			open = append(open, s.opening(at))
		}
	}
	return &open, nil
}

// pieces cuts whole ranges where one of some others begins or ends.
func pieces(whole Openings, named []PortRange) iter.Seq[PortRange] {
	var cuts []portNumber
	for _, r := range named {
		first, end := r.numbers()
		cuts = append(cuts, first, end)
	}
	slices.Sort(cuts)
	return func(yield func(PortRange) bool) {
		for _, o := range whole {
			first, end := o.numbers()
			for _, cut := range cuts {
				if cut <= first || cut >= end {
					continue
				}
				if !yield(rangeBetween(first, cut)) {
					return
				}
				first = cut
			}
			if !yield(rangeBetween(first, end)) {
				return
			}
		}
	}
}

// portsOfRules returns the ranges that some policies may treat otherwise than their neighbours. server may be nil.
func portsOfRules(policies iter.Seq[*fsm.Policy], server *fsm.Endpoint) []PortRange {
	// A tier's rule for DNS names sends all queries to the proxy.
	all := slices.Concat(single(policy.ProtoUDP, dnsPort), single(policy.ProtoTCP, dnsPort))
	for p := range policies {
		for _, spec := range p.Specs {
			for _, rule := range spec.Rules {
				for _, port := range rule.Ports {
					all = append(all, PortRange{port.Protocol, port.First, port.Last})
				}
			}
		}
	}
	if server != nil {
		for _, p := range server.NamedPorts {
			all = append(all, single(p.Protocol, p.Port)...)
		}
	}
	return all
}

// alwaysOpenPorts returns the ports at which [isAlwaysOpen] may differ from their neighbours.
func (c *Cache) alwaysOpenPorts(q *Question) []PortRange {
	all := slices.Concat(
		single(policy.ProtoUDP, cmp.Or(q.TunnelPort, defaultTunnelPort)),
		single(policy.ProtoUDP, dhcpPorts[policy.Egress]...),
		single(policy.ProtoUDP, dhcpPorts[policy.Ingress]...),
		single(policy.ProtoICMPv6, neighbourDiscoveryAndMLD...),
	)
	for n := range c.view.Nodes() {
		if port, ok := peerPort(n); ok {
			all = append(all, single(policy.ProtoTCP, port)...)
		}
	}
	return all
}

func single(protocol uint8, ports ...uint16) (all []PortRange) {
	for _, port := range ports {
		all = append(all, PortRange{protocol, port, port})
	}
	return all
}

// RangesOf returns the CIDRs that the rules of a policy name, with their exceptions.
func RangesOf(p *policy.Policy) []netip.Prefix { return validRanges(appendRanges(nil, p)) }
