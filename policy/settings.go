package policy

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// Settings change what the peers of all policies match (ADR 141). The zero value changes nothing.
type Settings struct {
	// CIDRsMatchNodes says that a CIDR also matches the addresses of nodes.
	CIDRsMatchNodes bool
	// BlocksMatchNodes says that at least the CIDRs of deny rules and the ipBlocks of NetworkPolicies do.
	BlocksMatchNodes bool
	// Ingress selects the endpoints that also count as the entity ingress; nil for none.
	Ingress *Selector
}

// MatchNodes reports whether the CIDRs in a section of a kind of policy match the addresses of nodes.
func (s Settings) MatchNodes(kind Kind, section Section) bool {
	isBlock := kind == KindNetworkPolicy || section.Denies()
	return KindTiered(kind) || s.CIDRsMatchNodes || (s.BlocksMatchNodes && isBlock)
}

// With returns the policy with the further peers and the subjects that settings give it. [Policy.Resolve] undoes it.
func (p *Policy) With(s Settings) *Policy {
	if s == (Settings{}) {
		return p
	}
	out := p
	edit := func(i int) *Spec {
		if out == p {
			out = p.editable()
		}
		return &out.Specs[i]
	}
	for i := range p.Specs {
		spec := &p.Specs[i]
		if s.Ingress != nil && !spec.Nodes && spec.Subject.AsksFor(EntityIngress) {
			edit(i).Subject = *s.Ingress
		}
		for j := range spec.Rules {
			if more := s.furtherPeers(p.Ref.Kind, &spec.Rules[j]); len(more) > 0 {
				edit(i).Rules[j].Peers = slices.Concat(spec.Rules[j].Peers, more)
			}
		}
	}
	return out
}

// editable returns a copy whose specs and rules may be changed.
func (p *Policy) editable() *Policy {
	out := *p
	if out.unresolved == nil {
		out.unresolved = p
	}
	out.Specs = slices.Clone(p.Specs)
	for i := range out.Specs {
		out.Specs[i].Rules = slices.Clone(out.Specs[i].Rules)
	}
	return &out
}

func (s Settings) furtherPeers(kind Kind, r *Rule) (more []Peer) {
	if s.Ingress != nil && slices.ContainsFunc(r.Peers, isIngress) {
		more = append(more, Peer{Selector: s.Ingress})
	}
	if KindTiered(kind) || !s.MatchNodes(kind, r.Section) { // the networks of tiers need no further peer
		return more
	}
	if ranges := nodeRangesOf(r); ranges != nil {
		more = append(more, Peer{NodeRanges: ranges})
	}
	return more
}

func isIngress(p Peer) bool {
	return p.Entity == EntityIngress || (p.Selector != nil && p.Selector.AsksFor(EntityIngress))
}

// AsksFor reports whether s needs the reserved label of an entity, and matches a peer that has only this label.
func (s Selector) AsksFor(e Entity) bool {
	asks := func(r requirement) bool {
		needsLabel := r.op == eventpb.Requirement_IN || r.op == eventpb.Requirement_EXISTS
		return r.source == SourceReserved && r.key == string(e) && needsLabel
	}
	return slices.ContainsFunc(s.reqs, asks) && s.Matches(reserved(string(e)))
}

// HasNodeRanges reports whether [Policy.With] has let the rule's CIDRs match nodes.
func (r *Rule) HasNodeRanges() bool {
	return slices.ContainsFunc(r.Peers, func(p Peer) bool { return p.NodeRanges != nil })
}

// NodeRanges are the CIDRs of one rule, as a peer that matches only the addresses of nodes. It is immutable.
type NodeRanges struct {
	// Sources says that the rule is about ingress.
	Sources bool

	ranges []Peer
	text   string
}

// maxNamedRanges is how many ranges the text of NodeRanges names. A hash stands for more.
const maxNamedRanges = 4

// nodeRangesOf returns nil if there is no CIDR among the peers of a rule.
func nodeRangesOf(r *Rule) *NodeRanges {
	x := NodeRanges{Sources: r.Section.Direction() == Ingress}
	var texts []string
	for _, p := range r.Peers {
		if p.CIDR.IsValid() {
			x.ranges = append(x.ranges, p)
			texts = append(texts, p.CIDR.String()+exceptText(p.Except))
		}
	}
	if len(texts) == 0 {
		return nil
	}
	slices.Sort(texts)
	texts = slices.Compact(texts)
	x.text = strings.Join(texts, "; ")
	if len(texts) > maxNamedRanges {
		x.text = fmt.Sprintf("%s and %d more (%.16x)", texts[0], len(texts)-1, sha256.Sum256([]byte(x.text)))
	}
	return &x
}

// String is the canonical text: equal ranges have equal texts.
func (x *NodeRanges) String() string { return x.text }

// Contains reports whether one of the ranges has all addresses of a prefix.
func (x *NodeRanges) Contains(p netip.Prefix) bool {
	for i := range x.ranges {
		if r := &x.ranges[i]; within(p, r.CIDR) && !slices.ContainsFunc(r.Except, p.Overlaps) {
			return true
		}
	}
	return false
}
