package verdict

import (
	"cmp"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// This file compares one rule with a connection, for the nearest miss.

// roles returns the words for the subject and the peer.
func (s *missSearch) roles() (subject, peer string) {
	if s.direction == policy.Ingress {
		return "server", "client"
	}
	return "client", "server"
}

// aboutPeer returns a finding about what the peer is or has.
func (s *missSearch) aboutPeer(kind finding.Kind[finding.Instead]) finding.Instead {
	_, role := s.roles()
	return finding.Instead{Kind: kind, Role: role, Subject: s.peer.String()}
}

// identityOf returns the identity that entities are compared with.
func (s *missSearch) identityOf(p Party) uint32 {
	node, isNode := s.view.NodeWithAddress(p.Addr)
	switch {
	case p.Endpoint != nil:
		return p.Endpoint.Identity
	case p.Identity != 0:
		return p.Identity
	case isNode && s.subject.Endpoint != nil && s.subject.Endpoint.Node == node.Name:
		return abi.IdentityHost
	case slices.Contains(s.view.APIServerAddresses(), p.Addr):
		return abi.IdentityKubeAPIServer
	case isNode:
		return abi.IdentityRemoteNode
	case p.Addr.Is6():
		return abi.IdentityWorldIPv6
	}
	return abi.IdentityWorldIPv4
}

func (s *missSearch) labelsOf(p Party) policy.Labels {
	if id, ok := s.view.Identity(s.identityOf(p)); ok {
		return id.Labels
	}
	return policy.ReservedLabels(s.identityOf(p))
}

// peerMisses compares the other party with the rule's peer that comes closest.
func (s *missSearch) peerMisses(r *policy.Rule) []miss {
	if r.AnyPeer {
		return nil
	}
	best := s.otherPeer("nothing")
	for i := range r.Peers {
		next := s.misses(r, &r.Peers[i])
		sameCost := costOf(next) == costOf(best)
		if costOf(next) < costOf(best) || (sameCost && isSimilar(next)) {
			best = next
		}
	}
	return best
}

// otherPeer is the miss of a peer that is of another sort than the party.
func (s *missSearch) otherPeer(wanted string) []miss {
	wants := finding.Wants{Kind: finding.WantsAddress, Relation: "in", Wanted: []string{wanted}}
	return []miss{{wants: wants, has: s.aboutPeer(finding.HasAddress), far: true}}
}

func (s *missSearch) misses(r *policy.Rule, p *policy.Peer) (all []miss) {
	switch {
	case p.Selector != nil && s.peer.Endpoint != nil:
		labels := s.labelsOf(s.peer)
		_, role := s.roles()
		for _, m := range p.Selector.Misses(labels) {
			all = append(all, labelMiss(m, labels, role, s.peer))
		}
		return all
	case p.CIDR.IsValid():
		return s.addressMisses(r, p)
	case p.Entity != "" && p.Entity.MatchesIdentity(s.identityOf(s.peer)):
		return nil
	case p.FQDN != policy.FQDNSelector{} && s.peer.Name != "":
		return s.nameMisses(p.FQDN)
	}
	return s.otherPeer(cmp.Or(string(p.Entity), "another group"))
}

func (s *missSearch) nameMisses(selector policy.FQDNSelector) []miss {
	if selector.Matches(s.peer.Name) {
		return nil
	}
	wanted, name := strings.TrimSuffix(selector.String(), "."), s.peer.String()
	return []miss{{
		wants:   finding.Wants{Kind: finding.WantsName, Wanted: []string{wanted}},
		has:     finding.Instead{Kind: finding.HasName, Name: name},
		similar: looksAlike(strings.TrimLeft(wanted, "*."), name),
	}}
}

func (s *missSearch) addressMisses(r *policy.Rule, p *policy.Peer) []miss {
	addr, _ := s.peer.address(p.CIDR.Addr().Is6())
	_, isNode := s.view.NodeWithAddress(addr)
	m := miss{
		wants: finding.Wants{Kind: finding.WantsAddress, Relation: "in", Wanted: finding.Strings(p.CIDR)},
		has:   s.aboutPeer(finding.HasAddress),
	}
	excepted := slices.IndexFunc(p.Except, func(but netip.Prefix) bool { return but.Contains(addr) })
	switch {
	case !p.CIDR.Contains(addr):
		m.far = s.peer.Endpoint != nil || !addr.IsValid() || addr.Is6() != p.CIDR.Addr().Is6()
		m.similar = netip.PrefixFrom(p.CIDR.Addr(), max(p.CIDR.Bits()-8, 0)).Contains(addr)
	case excepted >= 0:
		m.wants.Relation, m.wants.Wanted = "outside", finding.Strings(p.Except[excepted])
		m.far, m.similar = s.peer.Endpoint != nil, true
	case p.Inside:
		return nil
	case s.peer.Endpoint != nil:
		m.has = s.aboutPeer(finding.IsPod)
	case isNode && !r.HasNodeRanges():
		m.has, m.similar = s.aboutPeer(finding.IsNode), true
	default:
		return nil
	}
	return []miss{m}
}

// ownLabelMiss is for a spec that does not select the subject.
func (s *missSearch) ownLabelMiss(m policy.Miss, labels policy.Labels) miss {
	role, _ := s.roles()
	out := labelMiss(m, labels, role, s.subject)
	out.far = m.Key == policy.KeyNamespace
	if out.wants.Kind == finding.WantsLabel {
		out.wants.Kind = finding.WantsOwnLabel
	}
	return out
}

// labelMiss says what a selector wants, and what a party has in its place.
func labelMiss(m policy.Miss, labels policy.Labels, role string, p Party) miss {
	key, ofNamespace := strings.CutPrefix(m.Key, policy.KeyNamespaceLabelPrefix)
	values := strings.Split(m.Values, ",")
	excludes := m.Operator == eventpb.Requirement_NOT_IN || m.Operator == eventpb.Requirement_DOES_NOT_EXIST
	wants := finding.Wants{Kind: finding.WantsLabel, Relation: map[bool]string{false: "with", true: "without"}[excludes]}
	has := finding.Instead{Kind: finding.HasLabel, Role: role, Subject: p.String()}
	for _, value := range values {
		wants.Wanted = append(wants.Wanted, strings.TrimSuffix(key+"="+value, "="))
	}
	found, similar := closestLabel(labels, m.Key, values)
	has.Label = strings.TrimPrefix(found.Key, policy.KeyNamespaceLabelPrefix) + "=" + found.Value
	if found.Key == "" {
		has.Kind, has.Label = finding.LacksLabel, key
	}
	switch {
	case m.Key == policy.KeyNamespace:
		wants.Kind, wants.Wanted = finding.WantsNamespace, values
		wants.Relation = map[bool]string{false: "in", true: "outside"}[excludes]
		has.Kind, has.Name = finding.HasNamespace, found.Value
	case ofNamespace && found.Key == "":
		wants.Kind, has.Kind = finding.WantsNamespaceLabel, finding.NamespaceLacks
	case ofNamespace:
		wants.Kind, has.Kind = finding.WantsNamespaceLabel, finding.HasNamespaceLabel
	}
	return miss{label: m, wants: wants, has: has, similar: similar || excludes}
}

// closestLabel returns the label that stands in the place of a wanted one, or the zero Label. That is the one with its key,
// or else one with a similar key, or else one with its value.
func closestLabel(labels policy.Labels, key string, values []string) (found policy.Label, similar bool) {
	bare, ofNamespace := strings.CutPrefix(key, policy.KeyNamespaceLabelPrefix)
	best := 0
	for _, l := range labels {
		other, alsoOfNamespace := strings.CutPrefix(l.Key, policy.KeyNamespaceLabelPrefix)
		if l.Key == key {
			return l, slices.ContainsFunc(values, func(value string) bool { return looksAlike(value, l.Value) })
		}
		isDerived := l.Key == policy.KeyNamespace || l.Key == policy.KeyCluster || l.Key == policy.KeyServiceAccount
		if isDerived || ofNamespace != alsoOfNamespace {
			continue
		}
		score := 0
		if slices.Contains(values, l.Value) {
			score += 2
		}
		if path.Base(other) == path.Base(bare) || isTypo(other, bare) {
			score++
		}
		if score > best {
			found, best = l, score
		}
	}
	return found, best > 1
}

// looksAlike reports whether two values differ by a typing mistake, or by a prefix or a suffix.
func looksAlike(a, b string) bool {
	const shortest = 2
	oneHasOther := min(len(a), len(b)) >= shortest && (strings.Contains(a, b) || strings.Contains(b, a))
	return isTypo(a, b) || oneHasOther
}

func isTypo(a, b string) bool {
	return phrase.Distance(strings.ToLower(a), strings.ToLower(b)) <= min(2, len(a)/3)
}

// portMisses compares the port of the connection with those of a rule.
func (s *missSearch) portMisses(r *policy.Rule) []miss {
	if r.AllPorts {
		return nil
	}
	m := miss{
		wants: finding.Wants{Kind: finding.WantsPort},
		has:   finding.HasPort{Port: portText(s.port, s.protocol)},
		far:   s.port != dnsPort, // a rule for DNS alone was not meant
	}
	for _, p := range r.Ports {
		p.DNS, p.L7 = nil, nil
		text := p.String()
		if p.Name != "" {
			p, text = s.namedPort(p)
		}
		hasNumber := p.First <= s.port && s.port <= p.Last
		if hasNumber && p.Protocol == s.protocol {
			return nil
		}
		if service, port := s.serviceAt(p); port != 0 {
			m.has = finding.HasTargetPort{Service: service.String(), Port: portText(port, s.protocol), TargetPort: portText(s.port, s.protocol)}
			m.similar = true
		}
		m.similar = m.similar || hasNumber
		m.far = m.far && p.First == dnsPort
		m.wants.Wanted = append(m.wants.Wanted, text)
	}
	m.wants.Wanted = slices.Compact(m.wants.Wanted)
	return []miss{m}
}

// namedPort gives a named port its number at the server. One that the server lacks has no protocol.
func (s *missSearch) namedPort(p policy.Port) (_ policy.Port, text string) {
	if s.server != nil {
		for _, declared := range s.server.NamedPorts {
			if declared.Name == p.Name && declared.Protocol == p.Protocol {
				number := policy.Port{Protocol: p.Protocol, First: declared.Port, Last: declared.Port}
				return number, p.Name + " (" + number.String() + ")"
			}
		}
	}
	return policy.Port{}, p.String() + " (the server declares none)"
}

// serviceAt returns a service whose own port a rule has, in the place of the target port. The port is 0 if there is none.
func (s *missSearch) serviceAt(p policy.Port) (_ fsm.ServiceRef, port uint16) {
	has := func(port uint16) bool { return p.Protocol == s.protocol && p.First <= port && port <= p.Last }
	if s.dialled != nil && has(s.dialled.Port) {
		return s.dialled.Ref, s.dialled.Port
	}
	if s.dialled != nil || s.server == nil {
		return fsm.ServiceRef{}, 0
	}
	for _, ref := range s.view.ServicesAt(cmp.Or(s.server.IPv4, s.server.IPv6), s.port, s.protocol) {
		x, ok := s.view.Service(ref)
		if !ok {
			continue
		}
		for _, own := range x.Set.Ports {
			leadsHere := own.TargetPort == uint32(s.port) || own.TargetName != ""
			if leadsHere && has(uint16(own.Port)) {
				return ref, uint16(own.Port)
			}
		}
	}
	return fsm.ServiceRef{}, 0
}
