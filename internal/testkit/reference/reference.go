// Package reference is a second, simple implementation of policy. It decides a connection
// with loops over the policies, without classes, prefixes or rows. Tests compare the tables
// and the BPF programs with it.
package reference

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Party is one end of a connection: an endpoint, an address that belongs to none, or
// a reserved identity.
type Party struct {
	Endpoint *fsm.Endpoint
	Addr     netip.Addr
	Reserved uint32
	Labels   policy.Labels // labels of the identity; for an address those of the reserved identity world
	// Node is set if the party is at one of the Addresses of a node.
	Node *fsm.Node
	// APIServer says that the party is a node on which Kubernetes' API server runs.
	APIServer bool
	// Local is set if the party is at one of the LocalAddresses of the subject's node. Ranges of egress rules match it.
	Local netip.Addr
	// Names are the DNS names for which the subject has learned Addr.
	Names []string
	// Exact says that the cluster has [fsm.CorrectionExactPeers].
	Exact bool
	// NoPod says that an unmanaged party is known to be none of the endpoints.
	NoPod bool
}

// Outside returns the party for an address outside of the cluster.
func Outside(a netip.Addr) Party { return Party{Addr: a, Labels: policy.ReservedLabels(worldOf(a))} }

func worldOf(a netip.Addr) uint32 {
	if a.Is4() {
		return abi.IdentityWorldIPv4
	}
	return abi.IdentityWorldIPv6
}

// Allows tells whether the policies that select subject allow a connection with other, in one direction.
// protocol is the IP protocol number. port is the destination port, or the type for ICMP.
func Allows(policies []*fsm.Policy, d policy.Direction, subject, other Party, protocol uint8, port uint16) bool {
	passes, _ := Audits(policies, d, subject, other, protocol, port)
	return passes
}

// Audits is like Allows. It also tells whether the connection passes only because the subject or policies are
// in audit mode. Allow rules of policies in audit mode work as usual.
func Audits(policies []*fsm.Policy, d policy.Direction, subject, other Party, protocol uint8, port uint16) (passes, audited bool) {
	would := verdict(policies, d, subject, other, protocol, port, true)
	passes = subject.Endpoint != nil && subject.Endpoint.AuditMode || verdict(policies, d, subject, other, protocol, port, false)
	return passes, passes && !would
}

// verdict decides a connection. Policies in audit mode can deny something only if all is true.
func verdict(policies []*fsm.Policy, d policy.Direction, subject, other Party, protocol uint8, port uint16, all bool) bool {
	isolated, allowed, denied := matches(policies, d, subject, other, protocol, port, all)
	if d == policy.Ingress && other.Reserved == abi.IdentityHost {
		allowed = true // connections from the local host are always allowed
	}
	return !denied && (allowed || !isolated)
}

// matches tells whether a policy isolates the subject, and whether rules allow or deny the connection.
func matches(policies []*fsm.Policy, d policy.Direction, subject, other Party, protocol uint8, port uint16, all bool) (isolated, allowed, denied bool) {
	for _, p := range policies {
		for _, spec := range p.Policy.Specs {
			if !spec.Selects(subject.Labels) {
				continue
			}
			drops := all || !spec.Audit
			if spec.DefaultDeny[d] && drops {
				isolated = true
			}
			destination := other
			if d == policy.Ingress {
				destination = subject
			}
			for _, r := range spec.Rules {
				if d == r.Section.Direction() && other.Exact && !other.NoPod && other.Reserved == abi.IdentityUnmanaged && !spec.Audit && deniesSomePods(r, subject) {
					denied = true // it might be one of them
				}
				if r.Section.Direction() != d || !takesPeer(r, other) || !takesPort(r, destination, protocol, port) {
					continue
				}
				if !r.Section.Denies() {
					allowed = true
				} else if drops {
					denied = true
				}
			}
		}
	}
	return isolated, allowed, denied
}

func takesPeer(r policy.Rule, other Party) bool {
	if r.AnyPeer {
		return true
	}
	for _, p := range r.Peers {
		switch {
		case p.Group != nil, p.CIDRGroups != nil: // no group is resolved
		case p.FQDN != policy.FQDNSelector{}:
			if other.Addr.IsValid() && slices.ContainsFunc(other.Names, p.FQDN.Matches) {
				return true
			}
		case p.NodeRanges != nil: // it only says that the rule's CIDRs match nodes; the reference reads these itself
		case p.Nodes != nil:
			if other.Node != nil && p.Nodes.Matches(policy.NodeLabels(other.Reserved, nodeLabels(other.Node))) {
				return true
			}
		case p.Selector != nil:
			if p.Selector.Matches(other.Labels) && (other.Endpoint != nil || !other.Exact || asksForReserved(p.Selector)) {
				return true
			}
		case p.CIDR.IsValid():
			a := other.Addr
			if other.Local.IsValid() && r.Section.Direction() == policy.Egress {
				a = other.Local
			}
			if p.CIDR.Contains(a) && !slices.ContainsFunc(p.Except, func(e netip.Prefix) bool { return e.Contains(a) }) {
				return true
			}
		case p.Entity == "": // names and groups match no address, since none is known
		case other.Endpoint != nil:
			if p.Entity.MatchesPods() {
				return true
			}
		case other.Addr.IsValid():
			if p.Entity.MatchesIdentity(worldOf(other.Addr)) {
				return true
			}
		default:
			if p.Entity.MatchesIdentity(other.Reserved) || other.APIServer && p.Entity == policy.EntityKubeAPIServer {
				return true
			}
		}
	}
	return false
}

// deniesSomePods tells whether a rule denies the connections of subject with the peers of a selector, at any port.
func deniesSomePods(r policy.Rule, subject Party) bool {
	hasPort := func(p policy.Port) bool {
		return p.Name == "" || subject.Endpoint != nil &&
			slices.ContainsFunc(subject.Endpoint.NamedPorts, func(n fsm.NamedPort) bool { return n.Name == p.Name && n.Protocol == p.Protocol })
	}
	if r.Section == policy.SectionEgressDeny && slices.ContainsFunc(r.Ports, func(p policy.Port) bool { return p.Name != "" }) {
		// An unknown destination may have that port.
		if r.AnyPeer || slices.ContainsFunc(r.Peers, func(p policy.Peer) bool { return p.Selector != nil || p.Entity != "" && p.Entity.MatchesPods() }) {
			return true
		}
	}
	return r.Section.Denies() && !r.AnyPeer && (r.AllPorts || slices.ContainsFunc(r.Ports, hasPort)) &&
		slices.ContainsFunc(r.Peers, func(p policy.Peer) bool { return p.Selector != nil }) &&
		!slices.ContainsFunc(r.Peers, func(p policy.Peer) bool { return p.Entity == policy.EntityAll })
}

// asksForReserved tells whether a selector needs a reserved label to be there.
func asksForReserved(s *policy.Selector) bool {
	for _, r := range s.PB().Requirements {
		positive := r.Operator == eventpb.Requirement_IN || r.Operator == eventpb.Requirement_EXISTS
		if positive && strings.HasPrefix(r.Key, "reserved:") {
			return true
		}
	}
	return false
}

func takesPort(r policy.Rule, destination Party, protocol uint8, port uint16) bool {
	if r.AllPorts {
		return true
	}
	for _, p := range r.Ports {
		if p.Protocol != protocol {
			continue
		}
		if p.Name == "" {
			if p.First <= port && port <= p.Last {
				return true
			}
			continue
		}
		if destination.Endpoint == nil {
			continue
		}
		for _, n := range destination.Endpoint.NamedPorts {
			if n.Name == p.Name && n.Protocol == protocol && n.Port == port {
				return true
			}
		}
	}
	return false
}

// nodeLabels returns the labels by which rules select a node.
func nodeLabels(n *fsm.Node) map[string]string {
	if len(n.OrchestratorLabels) > 0 {
		return n.OrchestratorLabels
	}
	return n.Labels
}
