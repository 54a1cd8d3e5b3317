package advise

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Ties warns of given policies that contradict another one of the same tier and priority, which may be among the
// others. The specification lets either win, so another network may decide otherwise. It needs no cluster: it asks
// whether any workloads could match both rules. There is one warning for each pair of policies.
func Ties(given, others []*policy.Policy) (out []Warning) {
	type rank struct {
		tier     policy.Tier
		priority int
	}
	ranks := map[rank][]*policy.Policy{}
	for i, p := range slices.Concat(others, given) {
		if !policy.KindTiered(p.Ref.Kind) {
			continue
		}
		at := rank{p.Specs[0].Tier, p.Specs[0].Priority}
		for _, rival := range ranks[at] {
			if i < len(others) || rival.Ref == p.Ref {
				continue
			}
			if w, ok := tie(p, rival); ok {
				out = append(out, w)
			}
		}
		ranks[at] = append(ranks[at], p)
	}
	return out
}

// tie returns a warning about the first rule of p that contradicts one of rival.
func tie(p, rival *policy.Policy) (Warning, bool) {
	own, theirs := &p.Specs[0], &rival.Specs[0]
	if !selectorsOverlap(&own.Subject, &theirs.Subject) {
		return Warning{}, false
	}
	first := p.Ref
	if policy.CompareSpecs(p.Ref, own, rival.Ref, theirs) > 0 {
		first = rival.Ref
	}
	for i := range own.Rules {
		r := &own.Rules[i]
		if at := slices.IndexFunc(theirs.Rules, func(x policy.Rule) bool { return contradict(r, &x) }); at >= 0 {
			x := &theirs.Rules[at]
			return Warning{
				Ref: p.Ref, Path: fmt.Sprintf("spec.%s[%d]", r.Section, r.Index),
				Problem: fmt.Sprintf("says %s, but %s %s[%d] says %s to the same connections, and both have priority %d in the %s tier; "+
					"varve tries equal priorities by name, so %s comes first",
					r.Section.Action(), rival.Ref, x.Section, x.Index, x.Section.Action(), own.Priority, own.Tier, first),
				Remedy: "give them different priorities",
			}, true
		}
	}
	return Warning{}, false
}

func contradict(a, b *policy.Rule) bool {
	if a.Section.Direction() != b.Section.Direction() || a.Section == b.Section {
		return false
	}
	return overlap(a.AllPorts, b.AllPorts, a.Ports, b.Ports, portsOverlap) && overlap(a.AnyPeer, b.AnyPeer, a.Peers, b.Peers, peersOverlap)
}

// overlap reports whether two lists have something in common. Instead of a list, each side may have everything.
func overlap[T any](allA, allB bool, a, b []T, common func(x, y *T) bool) bool {
	if allA || allB {
		hasA, hasB := allA || len(a) > 0, allB || len(b) > 0
		return hasA && hasB
	}
	for i := range a {
		for j := range b {
			if common(&a[i], &b[j]) || common(&b[j], &a[i]) {
				return true
			}
		}
	}
	return false
}

// portsOverlap compares named ports only by their names.
func portsOverlap(a, b *policy.Port) bool {
	rangesOverlap := a.First <= b.Last && b.First <= a.Last
	return a.Protocol == b.Protocol && a.Name == b.Name && rangesOverlap
}

// peersOverlap reports whether an address could match both peers. It is asked in both orders. Of networks, only a whole
// family is known to contain pods, nodes and the addresses of names.
func peersOverlap(a, b *policy.Peer) bool {
	switch {
	case a.CIDR.IsValid() && b.CIDR.IsValid():
		return a.CIDR.Overlaps(b.CIDR)
	case a.CIDR.IsValid():
		return a.CIDR.Bits() == 0
	case a.Selector != nil && b.Selector != nil:
		return selectorsOverlap(a.Selector, b.Selector)
	case a.Nodes != nil && b.Nodes != nil:
		return selectorsOverlap(a.Nodes, b.Nodes)
	default:
		return false // names are only accepted
	}
}

// selectorsOverlap reports whether some set of labels meets the requirements of both selectors.
func selectorsOverlap(a, b *policy.Selector) bool {
	byKey := map[string][]*eventpb.Requirement{}
	all := slices.Concat(a.PB().Requirements, b.PB().Requirements)
	for _, r := range all {
		byKey[r.Key] = append(byKey[r.Key], r)
	}
	return !slices.ContainsFunc(all, func(r *eventpb.Requirement) bool {
		rivals := byKey[r.Key]
		switch r.Operator {
		case eventpb.Requirement_IN:
			return !slices.ContainsFunc(r.Values, func(value string) bool { return allAccept(rivals, value) })
		case eventpb.Requirement_EXISTS:
			return slices.ContainsFunc(rivals, func(x *eventpb.Requirement) bool { return x.Operator == eventpb.Requirement_DOES_NOT_EXIST })
		default:
			return false
		}
	})
}

// allAccept reports whether a label with some value meets requirements for its key.
func allAccept(requirements []*eventpb.Requirement, value string) bool {
	return !slices.ContainsFunc(requirements, func(r *eventpb.Requirement) bool {
		listed := slices.Contains(r.Values, value)
		failsIn := r.Operator == eventpb.Requirement_IN && !listed
		failsNotIn := r.Operator == eventpb.Requirement_NOT_IN && listed
		return r.Operator == eventpb.Requirement_DOES_NOT_EXIST || failsIn || failsNotIn
	})
}
