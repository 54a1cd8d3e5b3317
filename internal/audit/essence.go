package audit

import (
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit/trial"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// essence returns what a policy says about the ends of a question, without the peers, ports and specs that cannot match
// them. So an edit that keeps the essence cannot change the outcome (ADR 168). It is "" for nil.
func (t *traits) essence(p *policy.Policy) string {
	if p == nil {
		return ""
	}
	if t.essences[p.Ref].of != p {
		t.essences[p.Ref] = knownEssence{p, t.newEssence(p)}
	}
	return t.essences[p.Ref].text
}

// knownEssence is the essence of one version of a policy.
type knownEssence struct {
	of   *policy.Policy
	text string
}

func (t *traits) newEssence(p *policy.Policy) string {
	if g := p.CIDRGroup; g != nil {
		return fmt.Sprint("group", g.Labels, g.Ranges)
	}
	var lines []string
	specs := trial.AsWritten(p).Specs // a trial may give it other groups, services and settings
	for i := range specs {
		s := &specs[i]
		var selects [2]bool
		subject := s.Subject.PB()
		for d, labels := range t.labels {
			selects[d] = s.Nodes || labels.mayMatch(subject)
		}
		if selects == [2]bool{} {
			continue
		}
		lines = append(lines, fmt.Sprintln(s.Subject.String(), s.Nodes, s.DefaultDeny, s.Audit, s.Tier, s.Priority))
		for j := range s.Rules {
			if r := &s.Rules[j]; selects[r.Section.Direction()] {
				lines = append(lines, t.ruleEssence(r))
			}
		}
	}
	lines = slices.DeleteFunc(lines, func(line string) bool { return line == "" })
	return strings.Join(slices.Compact(lines), "")
}

// keepsEssence reports whether somebody has changed a policy between two Views, but not its essence. It is false for a
// policy whose groups or services have got other members.
func (t *traits) keepsEssence(was, is fsm.View, ref policy.Ref) bool {
	before, after := trial.PolicyIn(was, ref), trial.PolicyIn(is, ref)
	unedited := before != nil && after != nil && before.Set == after.Set
	return !unedited && t.essence(before) == t.essence(after)
}

// ruleEssence returns a line, or "" if the rule cannot matter.
func (t *traits) ruleEssence(r *policy.Rule) string {
	// Any rule that keeps pods out also keeps out a client whose identity is unknown.
	excludes := r.Section.Denies() || r.Section.Passes()
	// The rules for the port of DNS say which server the client asks.
	hasDNSPort := r.AllPorts || slices.ContainsFunc(r.Ports, mayCarryDNS)
	forDNS := hasDNSPort && r.Section.Direction() == policy.Egress && !t.isDirect()
	var peers, ports []string
	for i := range r.Peers {
		switch p := &r.Peers[i]; {
		case forDNS || t.mayBePeer(p, r.Section.Direction()):
			peers = append(peers, p.Key())
		case excludes:
			peers = append(peers, fmt.Sprint("other", p.Selector != nil, p.Inside))
		}
	}
	for _, p := range r.Ports {
		switch {
		case (forDNS && mayCarryDNS(p)) || t.mayBePort(p):
			ports = append(ports, portEssence(p))
		case excludes:
			ports = append(ports, "other")
		}
	}
	noPeer, noPort := !r.AnyPeer && len(peers) == 0, !r.AllPorts && len(ports) == 0
	if noPeer || noPort {
		return ""
	}
	return fmt.Sprintf("%d %t %t %q %q\n", r.Section, r.AnyPeer, r.AllPorts, slices.Compact(peers), slices.Compact(ports))
}

func mayCarryDNS(p policy.Port) bool {
	inRange := p.First <= dnsPort && dnsPort <= p.Last
	return p.DNS != nil || p.Name != "" || inRange
}

func portEssence(p policy.Port) string {
	if p.L7 == nil {
		return p.String()
	}
	return p.String() + p.L7.Text()
}

// mayBePeer reports whether a peer of a rule for one direction may match the other end.
func (t *traits) mayBePeer(p *policy.Peer, d policy.Direction) bool {
	if p.Selector != nil {
		return t.labels[1-d].mayMatch(p.Selector.PB())
	}
	if !p.CIDR.IsValid() || p.CIDR.Bits() == 0 || t.anyAddr {
		return true
	}
	for addr := range t.addrs {
		if p.CIDR.Contains(addr) {
			return true
		}
	}
	return false
}

func (t *traits) mayBePort(p policy.Port) bool {
	if p.Name != "" || t.anyPort {
		return true
	}
	for port := range t.ports {
		if p.First <= port && port <= p.Last {
			return true
		}
	}
	return false
}

// mayMatch is false if a selector needs a label that the set lacks.
func (s labelSet) mayMatch(selector *eventpb.Selector) bool {
	return !slices.ContainsFunc(selector.Requirements, func(r *eventpb.Requirement) bool {
		_, key, _ := strings.Cut(r.Key, ":")
		has := func(value string) bool { return s[[2]string{key, value}] }
		return r.Operator == eventpb.Requirement_IN && !slices.ContainsFunc(r.Values, has)
	})
}
