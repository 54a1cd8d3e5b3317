package reference

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// The steps at which a connection can be decided, in order.
const (
	Admin    = "Admin"
	Middle   = "NetworkPolicy"
	Baseline = "Baseline"
	Default  = "default"
)

// Cluster has the policies of all tiers.
type Cluster struct {
	Tiered     []*Tiered
	Middle     []*fsm.Policy                // NetworkPolicy and Cilium's kinds
	Namespaces map[string]map[string]string // labels, by the namespace's name
}

// Connection is the first packet of a connection, as the policies of one end see it.
type Connection struct {
	Direction      policy.Direction
	Subject, Other Party
	Addr           netip.Addr      // of Other, in the packet
	Enforcement    fsm.Enforcement // of the subject's node
	Protocol       uint8
	Port           uint16 // of the destination; the type for ICMP
}

// Verdict says what happens to a connection. If it is Audited, the other fields say why it would be dropped.
type Verdict struct {
	Passes, Audited bool
	Step            string   // at which it was decided
	Rule            string   // that decided in the Admin or Baseline tier, such as "clnp/floor egress[1]"
	PassedBy        []string // the rules with the action Pass on the way
}

// Decide goes through the tiers, rule by rule.
func (c *Cluster) Decide(q Connection) Verdict {
	if q.Enforcement == fsm.EnforceNever {
		return Verdict{Passes: true, Step: Default}
	}
	v, enforced := c.walk(q, true), c.walk(q, false)
	switch {
	case !v.Passes && enforced.Passes:
		v.Passes, v.Audited = true, true
	case !v.Passes: // the reason is a policy that is not in audit mode
		v = enforced
		v.Passes, v.Audited = q.Subject.Endpoint.AuditMode, q.Subject.Endpoint.AuditMode
	case v.Step == Middle && enforced.Step != Middle && enforced.Passes: // audit mode must not bring in rules for requests
		v = enforced
	}
	return v
}

// walk decides a connection. Policies in audit mode are enforced only if all is true.
func (c *Cluster) walk(q Connection, all bool) (v Verdict) {
	if c.decides(Admin, q, all, &v) {
		return v
	}
	isolated, allowed, denied := matches(c.Middle, q.Direction, q.Subject, q.Other, q.Protocol, q.Port, all)
	isolated = isolated || q.Enforcement == fsm.EnforceAlways
	if isolated || allowed || denied {
		fromHost := q.Direction == policy.Ingress && q.Other.Reserved == abi.IdentityHost
		v.Step, v.Passes = Middle, !denied && (allowed || fromHost)
	} else if !c.decides(Baseline, q, all, &v) {
		v.Step, v.Passes = Default, true
	}
	return v
}

// decides looks for the first rule of a tier that matches, and notes it in v. It reports whether that is final.
func (c *Cluster) decides(tier string, q Connection, all bool, v *Verdict) bool {
	for _, p := range slices.SortedFunc(slices.Values(c.Tiered), (*Tiered).compare) {
		counts := p.Spec.Tier == tier && (!p.audit() || all)
		if !counts || !c.selects(p.Spec.Subject, q.Subject.Endpoint) {
			continue
		}
		rules := p.Spec.Egress
		if q.Direction == policy.Ingress {
			rules = p.Spec.Ingress
		}
		for i, r := range rules {
			action := c.action(r, q)
			if action == "" {
				continue
			}
			name := fmt.Sprintf("%s/%s %s[%d]", tieredKinds[1][p.kind()], p.Metadata.Name, q.Direction, i)
			if action == "Pass" {
				v.PassedBy = append(v.PassedBy, name)
				return false
			}
			v.Step, v.Rule, v.Passes = tier, name, action != "Deny"
			return true
		}
	}
	return false
}

// action returns what a rule does with a connection; "" if it does not match.
func (c *Cluster) action(r rule, q Connection) string {
	peers := slices.Concat(r.From, r.To)
	switch unknown := slices.ContainsFunc(peers, peer.unknown); {
	case unknown && (r.Action == "Deny" || r.Action == "Pass"):
		return "Deny"
	case !unknown && r.hasPort(q) && slices.ContainsFunc(peers, func(p peer) bool { return c.hasPeer(p, q) }):
		return r.Action
	}
	return ""
}

// selects reports whether the field namespaces or pods selects e, which may be nil.
func (c *Cluster) selects(p peer, e *fsm.Endpoint) bool {
	if e == nil {
		return false
	}
	namespace := c.Namespaces[e.Ref.Namespace]
	if p.Namespaces != nil && p.Namespaces.matches(namespace) {
		return true
	}
	return p.Pods != nil && p.Pods.NamespaceSelector.matches(namespace) && p.Pods.PodSelector.matches(e.Labels)
}

func (c *Cluster) hasPeer(p peer, q Connection) bool {
	learned := func(domain string) bool {
		domain = strings.ToLower(strings.TrimSuffix(domain, ".")) + "."
		suffix, wild := strings.CutPrefix(domain, "*")
		return slices.ContainsFunc(q.Other.Names, func(name string) bool { return name == domain || (wild && strings.HasSuffix(name, suffix)) })
	}
	byPod := c.selects(p, q.Other.Endpoint)
	byNode := p.Nodes != nil && q.Other.Node != nil && p.Nodes.matches(nodeLabels(q.Other.Node))
	byNetwork := slices.ContainsFunc(p.Networks, func(n netip.Prefix) bool { return n.Contains(q.Addr) })
	byName := q.Other.Addr.IsValid() && slices.ContainsFunc(p.DomainNames, learned)
	return byPod || byNode || byNetwork || byName
}

func (r rule) hasPort(q Connection) bool {
	destination := q.Other.Endpoint
	if q.Direction == policy.Ingress {
		destination = q.Subject.Endpoint
	}
	named := func(name string) bool {
		return destination != nil && slices.Contains(destination.NamedPorts, fsm.NamedPort{Name: name, Protocol: q.Protocol, Port: q.Port})
	}
	within := func(first, last uint16) bool { return first != 0 && first <= q.Port && q.Port <= last }
	name := map[uint8]string{6: "TCP", 17: "UDP", 132: "SCTP"}[q.Protocol]
	for _, p := range r.Protocols {
		of := cmp.Or(p.TCP, p.UDP, p.SCTP)
		if named(p.DestinationNamedPort) {
			return true
		}
		if map[string]bool{"TCP": p.TCP != nil, "UDP": p.UDP != nil, "SCTP": p.SCTP != nil}[name] {
			if port := of.DestinationPort; within(port.Number, port.Number) || within(port.Range.Start, port.Range.End) {
				return true
			}
		}
	}
	for _, p := range r.Ports {
		of := cmp.Or(p.PortNumber, p.PortRange)
		sameProtocol := of != nil && cmp.Or(of.Protocol, "TCP") == name
		byNumber := sameProtocol && (within(of.Port, of.Port) || within(of.Start, of.End))
		if named(p.NamedPort) || byNumber {
			return true
		}
	}
	return r.Protocols == nil && r.Ports == nil
}
