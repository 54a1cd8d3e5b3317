package policy

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/varve-net/varve/log/eventpb"
)

// CIDRGroup is a named group of address ranges that policies can refer to: a
// CiliumCIDRGroup.
type CIDRGroup struct {
	Labels Labels
	Ranges []netip.Prefix // sorted

	// peers has all Ranges. The policies that name the group share them.
	peers     []Peer
	makePeers sync.Once
}

// CIDRGroups selects groups of ranges by name or by label.
type CIDRGroups struct {
	Name   string         // used if Labels is nil
	Labels *Selector      // its keys have the source k8s or any
	Except []netip.Prefix // sorted; none is within another
}

func compileCIDRGroup(pb *eventpb.CidrGroup) (*CIDRGroup, error) {
	if pb == nil {
		return nil, fmt.Errorf("cidr_group: %w: missing", ErrInvalid)
	}
	if n := max(len(pb.Labels), len(pb.Cidrs)); n > maxRanges {
		return nil, fmt.Errorf("cidr_group: %w: %d labels or ranges, at most %d are allowed", ErrInvalid, n, maxRanges)
	}
	g := &CIDRGroup{}
	labels := map[string]string{}
	for i, l := range pb.Labels {
		if i > 0 && pb.Labels[i-1].GetKey() >= l.GetKey() {
			return nil, fmt.Errorf("cidr_group.labels: %w: want each once, by key", ErrInvalid)
		}
		labels[l.GetKey()] = l.GetValue()
		g.Labels = append(g.Labels, Label{SourceK8s, l.GetKey(), l.GetValue()})
	}
	if err := CheckLabels(labels); err != nil {
		return nil, fmt.Errorf("cidr_group: %w", err)
	}
	for i, s := range pb.Cidrs {
		p, problem := parseCanonicalCIDR(s)
		if problem == "" && i > 0 && g.Ranges[i-1].Compare(p) >= 0 {
			problem = "out of order"
		}
		if problem != "" {
			return nil, fmt.Errorf("cidr_group.cidrs %.80q: %w: %s", s, ErrInvalid, problem)
		}
		g.Ranges = append(g.Ranges, p)
	}
	return g, nil
}

func compileCIDRGroups(pb *eventpb.CidrGroupPeer) (*CIDRGroups, error) {
	s := &CIDRGroups{Name: pb.GetName()}
	if n := len(pb.GetExcept()); n > maxExcept {
		return nil, fmt.Errorf("except: %w: got %d, at most %d are allowed", ErrInvalid, n, maxExcept)
	}
	for _, text := range pb.GetExcept() {
		p, problem := parseCanonicalCIDR(text)
		if problem != "" {
			return nil, fmt.Errorf("except %.80q: %w: %s", text, ErrInvalid, problem)
		}
		s.Except = append(s.Except, p)
	}
	slices.SortFunc(s.Except, netip.Prefix.Compare)
	s.Except = slices.Clip(outermost(s.Except))
	if (pb.GetLabels() == nil) == (s.Name == "") {
		return nil, fmt.Errorf("%w: want either name or labels", ErrInvalid)
	}
	if s.Name != "" {
		return s, CheckName(s.Name)
	}
	labels, err := CompileSelector(pb.Labels)
	if err != nil {
		return nil, fmt.Errorf("labels: %w", err)
	}
	s.Labels = &labels
	return s, nil
}

// Selects reports whether s selects a group.
func (s *CIDRGroups) Selects(name string, g *CIDRGroup) bool {
	if s.Labels == nil {
		return s.Name == name
	}
	return s.Labels.Matches(g.Labels)
}

// DeniedGroups returns the selections of groups in the policy's deny rules. It also works after Resolve.
func (p *Policy) DeniedGroups() (denied []*CIDRGroups) {
	for _, s := range cmp.Or(p.unresolved, p).Specs {
		for _, r := range s.Rules {
			for i := range r.Peers {
				if r.Peers[i].CIDRGroups != nil && r.Section.Denies() {
					denied = append(denied, r.Peers[i].CIDRGroups)
				}
			}
		}
	}
	return denied
}

// Peers returns the ranges of a group without the exceptions. Do not change the result.
func (s *CIDRGroups) Peers(g *CIDRGroup) []Peer {
	if len(s.Except) > 0 {
		return s.newPeers(g)
	}
	g.makePeers.Do(func() { g.peers = slices.Clip(s.newPeers(g)) })
	return g.peers
}

func (s *CIDRGroups) newPeers(g *CIDRGroup) (out []Peer) {
	for _, r := range g.Ranges {
		p := Peer{CIDR: r}
		excepted := slices.ContainsFunc(s.Except, func(e netip.Prefix) bool {
			if within(e, r) {
				p.Except = append(p.Except, e)
			}
			return within(r, e)
		})
		if !excepted {
			out = append(out, p)
		}
	}
	return out
}

// String is the canonical text: equal selections have equal texts.
func (s *CIDRGroups) String() string {
	text := s.Name
	if s.Labels != nil {
		text = "with " + s.Labels.String()
	}
	return text + exceptText(s.Except)
}

var cidrGroupSpecSchema = schema{fields: []string{"externalCIDRs"}}

// cidrGroup reads the labels and ranges of a CiliumCIDRGroup.
func (w *walker) cidrGroup(o object) *eventpb.CidrGroup {
	pb := &eventpb.CidrGroup{}
	if metadata, p := o.get("metadata"); metadata != nil && metadata.kind == kindMap {
		if labels, _ := (object{p, metadata}).get("labels"); labels != nil && labels.kind == kindMap {
			pb.Labels = groupLabels(labels)
		}
	}
	v, p := o.get("spec")
	if v == nil {
		w.invalid(o.v.line, p, "missing", "give spec.externalCIDRs")
		return pb
	}
	spec, ok := w.object(v, p, cidrGroupSpecSchema)
	if !ok {
		return pb
	}
	list, p := spec.get("externalCIDRs")
	if list == nil {
		w.invalid(v.line, p, "missing", "write externalCIDRs: [] for a group without ranges")
		return pb
	}
	var ranges []netip.Prefix
	for i, item := range w.list(list, p, maxRanges) {
		if r, ok := w.prefix(item, indexPath(p, i)); ok {
			ranges = append(ranges, r)
		}
	}
	slices.SortFunc(ranges, netip.Prefix.Compare)
	for _, r := range slices.Compact(ranges) {
		pb.Cidrs = append(pb.Cidrs, r.String())
	}
	return pb
}

// cidrGroupPeer reads an entry of toCIDRSet or fromCIDRSet that refers to groups.
func (w *walker) cidrGroupPeer(o object) *eventpb.Peer {
	pb := &eventpb.CidrGroupPeer{}
	if ref, p := o.get("cidrGroupRef"); ref != nil {
		pb.Name, _ = w.str(ref, p)
	}
	if selector, p := o.get("cidrGroupSelector"); selector != nil {
		terms, ok := w.selector(selector, p, ciliumKey)
		if !ok {
			return nil
		}
		pb.Labels = terms.pb()
	}
	if except, p := o.get("except"); except != nil {
		for i, item := range w.list(except, p, maxExcept) {
			if r, ok := w.prefix(item, indexPath(p, i)); ok {
				pb.Except = append(pb.Except, r.String())
			}
		}
		slices.Sort(pb.Except)
		pb.Except = slices.Compact(pb.Except)
	}
	peer := &eventpb.Peer{Peer: &eventpb.Peer_CidrGroup{CidrGroup: pb}}
	if _, err := compilePeer(peer); err != nil {
		w.invalid(o.v.line, o.path, trimErrInvalid(err), "")
		return nil
	}
	return peer
}
