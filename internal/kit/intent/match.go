package intent

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// Port is a port of a server, or a type of ICMP.
type Port struct {
	Protocol string // as in [suggest.Flow]
	Number   uint32
}

func portOf(f suggest.Flow) Port { return Port{f.Protocol, f.Port} }

func protocolName(number uint8) string { return strings.ToUpper(policy.ProtocolName(number)) }

// end is a workload with a peer.
type end struct {
	subject suggest.Workload
	peer    suggest.Party
	// inDoubt lets a rule count that may have the peer or the port: the addresses of names and nodes are not known, nor the
	// names of ports without a pod.
	inDoubt bool
}

// anyPod stands for a pod about which nothing is known.
var anyPod = suggest.Workload{Namespace: "any-namespace-at-all"}

// allowing returns the ports of all allow rules in some specs that have a peer at a port. A rule for all ports gives a zero Port.
// Deny rules do not count, since no further rule would change what they do.
func (c *cluster) allowing(specs []*policy.Spec, d policy.Direction, e end, port Port) (all []policy.Port) {
	server := &e.subject
	if d == policy.Egress {
		server = e.peer.Workload
	}
	isCertain := c.matcherOf(e.peer)
	matches := func(p policy.Peer) bool { return isCertain(p) || (e.inDoubt && mayHave(p, e.peer)) }
	lacksPort := func(p policy.Port) bool {
		isUnknown := p.Name != "" && server != nil && c.pods[server.String()] == nil
		return !c.hasPort(p, server, port) && (!e.inDoubt || !isUnknown)
	}
	for _, s := range specs {
		for _, r := range s.Rules {
			allows := r.Section.Direction() == d && !r.Section.Denies() && !r.Section.Passes()
			if !allows || (!r.AnyPeer && !slices.ContainsFunc(r.Peers, matches)) {
				continue
			}
			if r.AllPorts {
				all = append(all, policy.Port{})
			}
			all = append(all, slices.DeleteFunc(slices.Clone(r.Ports), lacksPort)...)
		}
	}
	return all
}

// mayHave reports whether the peer of a rule is of another kind than a party, and may have the same address.
func mayHave(p policy.Peer, party suggest.Party) bool {
	switch {
	case party.Workload != nil:
		return p.Inside
	case party.Entity == "" && party.CIDR != "":
		return p.FQDN != policy.FQDNSelector{} || strings.HasPrefix(string(p.Entity), "world-") || p.Entity == policy.EntityKubeAPIServer
	}
	return p.Selector == nil && p.FQDN == policy.FQDNSelector{}
}

// hasPort reports whether the port of a rule is one of a server. That is nil if it is no workload.
func (c *cluster) hasPort(p policy.Port, server *suggest.Workload, port Port) bool {
	switch {
	case protocolName(p.Protocol) != port.Protocol:
		return false
	case p.Name == "":
		return uint32(p.First) <= port.Number && port.Number <= uint32(p.Last)
	case server == nil:
		return false
	}
	isIt := func(n fsm.NamedPort) bool {
		return n.Name == p.Name && n.Protocol == p.Protocol && uint32(n.Port) == port.Number
	}
	return slices.ContainsFunc(c.pods[server.String()], func(e *fsm.Endpoint) bool { return slices.ContainsFunc(e.NamedPorts, isIt) })
}

// matcherOf returns a function that reports whether the peer of a rule has all of a party.
func (c *cluster) matcherOf(party suggest.Party) func(policy.Peer) bool {
	if party.AnyPod {
		party.Workload = &anyPod
	}
	if party.Workload != nil {
		labels := c.labelsOf(*party.Workload)
		return func(p policy.Peer) bool {
			byEntity := p.Entity == policy.EntityAll || (p.Entity.MatchesPods() && !party.Workload.IsRemote())
			return byEntity || (p.Selector != nil && p.Selector.Matches(labels))
		}
	}
	if party.Entity != "" && party.Entity != string(policy.EntityWorld) {
		return func(p policy.Peer) bool {
			return slices.Contains([]policy.Entity{policy.Entity(party.Entity), policy.EntityCluster, policy.EntityAll}, p.Entity)
		}
	}
	addresses, err := netip.ParsePrefix(party.CIDR)
	if err != nil { // a DNS name, or a client whose address is hidden
		addresses = netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	}
	return func(p policy.Peer) bool {
		contains := p.CIDR.IsValid() && p.CIDR.Bits() <= addresses.Bits() && p.CIDR.Contains(addresses.Addr())
		byAddress := contains && !slices.ContainsFunc(p.Except, addresses.Overlaps)
		byName := party.DNSName != "" && p.FQDN.Matches(party.DNSName)
		return byAddress || byName || slices.Contains([]policy.Entity{policy.EntityWorld, policy.EntityAll}, p.Entity)
	}
}

// contentOfPorts returns what some ports let pass together; nil: everything.
func contentOfPorts(ports []policy.Port) *suggest.Content {
	var names []string
	var requests []*policy.L7Rules
	for _, p := range ports {
		switch {
		case p.DNS != nil:
			for _, name := range p.DNS.Names {
				names = append(names, name.String())
			}
		case p.L7 != nil:
			requests = append(requests, p.L7)
		default:
			return nil
		}
	}
	return ContentOf(names, policy.MergeL7(requests...))
}

// ContentOf converts the rules for DNS names, or else those for requests. It returns nil if there are none. rules may be nil.
func ContentOf(dns []string, rules *policy.L7Rules) *suggest.Content {
	out := new(suggest.Content)
	for _, text := range dns {
		if text != "." {
			text = strings.TrimSuffix(text, ".")
		}
		if strings.Contains(text, "*") {
			out.DNS = append(out.DNS, suggest.Name{Pattern: text})
		} else {
			out.DNS = append(out.DNS, suggest.Name{Name: text})
		}
	}
	if len(dns) > 0 {
		return out
	}
	if rules == nil || rules.Every || len(rules.ServerNames)+len(rules.HTTP) == 0 {
		return nil
	}
	for _, name := range rules.ServerNames {
		out.ServerNames = append(out.ServerNames, strings.TrimSuffix(name, "."))
	}
	for _, r := range rules.HTTP {
		rule := suggest.HTTPRule{Method: r.Method, Path: r.Path, Host: r.Host}
		for _, h := range r.Headers {
			rule.Headers = append(rule.Headers, headerOf(h))
		}
		out.HTTP = append(out.HTTP, rule)
	}
	return out
}

// headerOf returns the item that compiles to a header.
func headerOf(h policy.HTTPHeader) suggest.Header {
	namespace, name, fromSecret := strings.Cut(h.Secret, "/")
	if !fromSecret {
		return suggest.Header{Mismatch: h.Mismatch, Name: h.Name, Value: h.Value}
	}
	secret := map[string]string{"namespace": namespace, "name": name}
	return suggest.Header{Mismatch: h.Mismatch, Name: h.Name, Value: h.Fallback, Secret: secret}
}
