package endpoint

import (
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

// This file implements WorkloadService: the labels of a workload's pods, and the policies that select them.

// WorkloadService has the handlers of varve.v1.WorkloadService. It needs only the log.
type WorkloadService struct {
	States *states.Reader
}

// Get implements WorkloadService.
func (s *WorkloadService) Get(
	ctx context.Context, req *connect.Request[varvev1.GetWorkloadRequest],
) (*connect.Response[varvev1.GetWorkloadResponse], error) {
	namespace, name, _ := strings.Cut(req.Msg.Name, "/")
	if namespace == "" || name == "" {
		return nil, apierr.Invalid("name: %q is no workload; give NAMESPACE/NAME, such as shop/web", req.Msg.Name)
	}
	state, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	view := state.View
	groups := groupsOf(view, namespace, req.Msg.Name)
	out := &varvev1.GetWorkloadResponse{At: &varvev1.Moment{Revision: uint64(view.Revision()), TimeUnixNs: view.TimeNS()}}
	for p := range view.Policies() {
		selects := false
		for _, g := range groups {
			if slices.ContainsFunc(p.Policy.Specs, g.isSelectedBy) {
				g.pods.Policies = append(g.pods.Policies, p.Ref.String())
				selects = true
			}
		}
		if selects {
			out.Policies = append(out.Policies, sourceOf(view, p))
		}
	}
	slices.SortFunc(out.Policies, func(a, b *varvev1.PolicySource) int { return strings.Compare(a.Name, b.Name) })
	for _, g := range groups {
		slices.Sort(g.pods.Policies)
		out.Groups = append(out.Groups, g.pods)
	}
	return connect.NewResponse(out), nil
}

// group has the pods of a workload that have the same identity.
type group struct {
	identity *fsm.Identity
	pods     *varvev1.WorkloadPods
}

func (g group) isSelectedBy(spec policy.Spec) bool { return spec.Selects(g.identity.Labels) }

// groupsOf returns the groups of a workload, in the order of their first pods. A workload of another cluster has
// none, since the policies of this cluster do not select it.
func groupsOf(view fsm.View, namespace, name string) []group {
	var groups []group
	for ep := range view.EndpointsIn(namespace) {
		pod := ep.Ref.String()
		identity, ok := view.Identity(ep.Identity)
		if !ok || identity.Remote() || workload.NameOf(pod) != name {
			continue
		}
		i := slices.IndexFunc(groups, func(g group) bool { return g.identity.ID == identity.ID })
		if i < 0 {
			i = len(groups)
			groups = append(groups, group{identity: identity, pods: &varvev1.WorkloadPods{Labels: identity.Labels.Strings()}})
		}
		groups[i].pods.Pods = append(groups[i].pods.Pods, pod)
	}
	return groups
}

// sourceOf describes a policy. One that was appended without a text has no YAML.
func sourceOf(view fsm.View, p *fsm.Policy) *varvev1.PolicySource {
	source := convert.SourceOf(view, p.Ref)
	if source == nil {
		source = &convert.Source{Ref: p.Ref, Revision: p.Revision}
	}
	return convert.PolicySource(source)
}
