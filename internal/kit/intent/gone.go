package intent

import (
	"maps"
	"slices"

	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy/suggest"
)

// absent is a workload that has no pod now.
type absent struct {
	suggest.Workload
	selector suggest.Selector

	pods    map[string]bool // while the events are read
	hadPods bool
	// hasReturned says that it has got a pod again, after a time without one.
	hasReturned bool
}

func (a *absent) selects(w suggest.Workload) bool {
	return w.Namespace == a.Namespace && a.selector.Matches(w)
}

// withoutGone removes the flows of workloads that will not run again.
func (p *Plan) withoutGone(flows []suggest.Flow) []suggest.Flow {
	gone := p.findAbsent(flows)
	if len(gone) == 0 {
		return flows
	}
	deleted := p.readEvents(gone)
	maps.DeleteFunc(gone, func(_ string, a *absent) bool {
		_, hasRow := p.in.View.Namespace(a.Namespace) // without Kubernetes a namespace needs none
		isThere := hasRow || len(p.cluster.byNamespace[a.Namespace]) > 0
		isDeleted := !isThere && (deleted[a.Namespace] || p.in.HasControllers)
		return !isDeleted && p.mayReturn(a)
	})
	if len(gone) > 0 {
		p.warn("no rule for the workloads that are gone: %s", phrase.List(slices.Sorted(maps.Keys(gone)), named))
	}
	isGone := func(party suggest.Party) bool { return party.Workload != nil && gone[p.nameOf(party)] != nil }
	return slices.DeleteFunc(flows, func(f suggest.Flow) bool {
		if !isGone(f.From) && !isGone(f.To) {
			return false
		}
		p.ignored = append(p.ignored, f)
		return true
	})
}

// findAbsent returns this cluster's workloads of some flows that have no pod now, by their names.
func (p *Plan) findAbsent(flows []suggest.Flow) map[string]*absent {
	all, isRunning := map[string]*absent{}, map[string]bool{}
	for _, w := range p.cluster.running {
		isRunning[p.index.Name(w)] = true
	}
	for _, f := range flows {
		for _, w := range []*suggest.Workload{f.From.Workload, f.To.Workload} {
			if w == nil || w.IsRemote() {
				continue
			}
			if name := p.index.Name(*w); !isRunning[name] && all[name] == nil {
				all[name] = &absent{Workload: *w, selector: p.index.Selector(*w), pods: map[string]bool{}}
			}
		}
	}
	return all
}

func (p *Plan) mayReturn(a *absent) bool {
	if a.IsJob() || a.hasReturned {
		return true
	}
	if p.in.HasControllers {
		return slices.ContainsFunc(p.in.Controllers, func(c orchestrator.Controller) bool { return a.selects(podOf(c)) })
	}
	for x := range p.in.View.Services() {
		if len(x.Set.Selector) > 0 && x.Ref.Namespace == a.Namespace && (suggest.Selector{Labels: x.Set.Selector}).Matches(a.Workload) {
			return true
		}
	}
	return false
}

// readEvents finds the workloads that have returned, and returns the namespaces that were deleted.
func (p *Plan) readEvents(all map[string]*absent) (deleted map[string]bool) {
	deleted = map[string]bool{}
	if p.in.Events == nil {
		return deleted
	}
	byNamespace := map[string][]*absent{}
	for _, a := range all {
		byNamespace[a.Namespace] = append(byNamespace[a.Namespace], a)
	}
	set := func(ref *eventpb.EndpointRef, labels map[string]string) {
		for _, a := range byNamespace[ref.GetNamespace()] {
			if a.selects(suggest.Workload{Namespace: a.Namespace, Labels: labels}) {
				a.hasReturned = a.hasReturned || (a.hadPods && len(a.pods) == 0)
				a.pods[ref.Name], a.hadPods = true, true
			}
		}
	}
	remove := func(ref *eventpb.EndpointRef) {
		for _, a := range byNamespace[ref.GetNamespace()] {
			delete(a.pods, ref.Name)
		}
	}
	for e := range p.in.Events {
		switch x := e.Payload.(type) {
		case *eventpb.Event_EndpointCreated:
			set(x.EndpointCreated.Ref, x.EndpointCreated.Labels)
		case *eventpb.Event_WorkloadSet:
			set(x.WorkloadSet.Ref, x.WorkloadSet.Labels)
		case *eventpb.Event_EndpointDeleted:
			remove(x.EndpointDeleted.Ref)
		case *eventpb.Event_WorkloadDeleted:
			remove(x.WorkloadDeleted.Ref)
		case *eventpb.Event_NamespaceDeleted:
			deleted[x.NamespaceDeleted.Name] = true
		}
	}
	return deleted
}
