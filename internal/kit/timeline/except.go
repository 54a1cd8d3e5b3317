package timeline

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
)

// AnybodyExcept returns the End that has all but some others. None of these may be a DNS name.
func AnybodyExcept(others ...End) End { return End{except: others} }

func (end End) leavesOut(kind EndKind) bool {
	return slices.ContainsFunc(end.except, func(other End) bool { return other.Kind == kind })
}

// exceptedCIDRs returns the CIDRs that the End leaves out.
func (end End) exceptedCIDRs() (all []netip.Prefix) {
	for _, other := range end.except {
		if other.Kind == OfCIDR {
			all = append(all, other.prefix)
		}
	}
	return all
}

// putExcepted notes which exceptions have a pod, and reports whether any does. e is nil if the pod is gone. A CIDR leaves out
// only addresses, since a pod may have another one.
func (s *side) putExcepted(view fsm.View, ref fsm.EndpointRef, e *fsm.Endpoint) (isExcepted bool) {
	for i := range s.end.except {
		other, has := &s.end.except[i], false
		if e != nil && other.Kind != OfCIDR {
			_, has = other.hasPod(view, e)
		}
		if has {
			s.excepted[i][ref], isExcepted = true, true
		} else {
			delete(s.excepted[i], ref)
		}
	}
	return isExcepted
}

func (s *side) exceptedPods() (all []fsm.EndpointRef) {
	for _, pods := range s.excepted {
		all = slices.AppendSeq(all, maps.Keys(pods))
	}
	return all
}

// backends returns at least the pods that the side has, or leaves out, because they are backends.
func (s *side) backends() []fsm.EndpointRef {
	if s.end.Kind == OfService {
		return slices.Collect(maps.Keys(s.pods))
	}
	return s.exceptedPods()
}
