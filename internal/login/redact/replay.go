package redact

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// checkReplay accepts only objects in the reader's namespaces.
func checkReplay(l *tenant.Limit, req *varvev1.AuditReplayRequest) error {
	s := present(l)
	if req.AgainstRecord {
		return access.Denied("against_record: only a reader of the whole cluster may ask for that")
	}
	if req.Correction != "" {
		return access.Denied("correction: only a reader of the whole cluster may test one")
	}
	if err := s.checkFiles(gitops.OfReplay(req)); err != nil {
		return err
	}
	for i, pb := range req.Delete {
		ref, err := policy.RefFromPB(pb)
		if err != nil {
			return apierr.Invalid("delete[%d]: %v", i, err)
		}
		if !s.ownsPolicy(ref) {
			return s.errForeignObject(ref.String())
		}
	}
	req.SeenBy = convert.Limit(l)
	return nil
}

// checkFiles refuses foreign objects, and a prune, since the set may have some.
func (s sight) checkFiles(apply *varvev1.ApplyObjectsRequest) error {
	if apply.Prune {
		return access.Denied("prune: only a reader of the whole cluster may test that; name the policies with --delete")
	}
	folder, err := gitops.ReadApplyInput(apply.Files, gitops.ApplyDefaults{Namespace: apply.Namespace})
	if err != nil {
		return apierr.FromFiles(err)
	}
	for _, stream := range slices.Sorted(maps.Keys(folder.Objects)) {
		o := folder.Objects[stream]
		if o.Policy != nil && !s.ownsPolicy(o.Policy.Ref) {
			return s.errForeignObject(o.Policy.Ref.String())
		}
		namespace := cmp.Or(o.GetNamespace().GetName(), o.GetService().GetSet().GetRef().GetNamespace(), o.GetBackends().GetRef().GetNamespace(),
			o.GetExport().GetRef().GetNamespace(), o.GetAssertion().GetRef().GetNamespace())
		if o.Policy == nil && (namespace == "" || !s.limit.Sees(namespace, s.atNS)) {
			return s.errForeignObject(stream)
		}
	}
	return nil
}

func (s sight) errForeignObject(name string) error {
	return access.Denied("%s: you may replay only objects in %s; set metadata.namespace, or take it out", name, s.limit)
}

// Replays filters the replays that another feature runs for a reader.
type Replays struct{}

// VisibleReplay returns what a reader may see of a replay.
func (Replays) VisibleReplay(l *tenant.Limit, r *varvev1.AuditReplayResponse) (*varvev1.AuditReplayResponse, error) {
	return replayReply(l, new(varvev1.AuditReplayRequest), r)
}

func replayUpdate(l *tenant.Limit, req *varvev1.AuditReplayRequest, u *varvev1.ReplayUpdate) (out *varvev1.ReplayUpdate, err error) {
	out = &varvev1.ReplayUpdate{Judged: u.Judged, Found: u.Found, NodesDone: u.NodesDone, Nodes: u.Nodes}
	if u.Result != nil {
		out.Result, err = replayReply(l, req, u.Result)
	}
	return out, err
}

func replayReply(l *tenant.Limit, req *varvev1.AuditReplayRequest, r *varvev1.AuditReplayResponse) (*varvev1.AuditReplayResponse, error) {
	visible := func(g *varvev1.AuditReplayGroup) *varvev1.AuditReplayGroup { return group(l, req, g) }
	out := &varvev1.AuditReplayResponse{
		FromUnixNs:      r.FromUnixNs,
		ToUnixNs:        r.ToUnixNs,
		Node:            r.Node,
		Flows:           r.Flows,
		Events:          r.Events,
		Skipped:         r.Skipped,
		Unexplained:     r.Unexplained,
		TooOld:          r.TooOld,
		Gaps:            each(r.Gaps, gap),
		Coverage:        visibleCoverage(r.Coverage),
		Groups:          each(r.Groups, visible),
		UndecidedGroups: each(r.UndecidedGroups, visible),
		Plan:            ownPlan(r.Plan),
	}
	for _, g := range out.Groups {
		out.DifferingFlows += g.Flows
		out.DifferingEvents += g.Events
	}
	for _, g := range out.UndecidedGroups {
		out.UndecidedFlows += g.Flows
		out.UndecidedEvents += g.Events
	}
	gaps := slices.DeleteFunc(present(l).gaps(r.Doubts, ""), func(g finding.Gap) bool { return g.Kind == finding.FlowsUndecided })
	if out.UndecidedFlows > 0 {
		gaps = append(gaps, finding.Gap{Kind: finding.FlowsUndecided, Count: out.UndecidedFlows})
	}
	out.Doubts = finding.Encode(gaps...)
	return out, nil
}

// ownPlan has the objects of the reader's files. The others of the set, and the warnings about sets, may be foreign.
func ownPlan(plan *varvev1.ApplyObjectsResponse) *varvev1.ApplyObjectsResponse {
	if plan == nil {
		return nil
	}
	out := &varvev1.ApplyObjectsResponse{Set: plan.Set}
	for _, o := range plan.Objects {
		if o.Source != "" {
			out.Objects = append(out.Objects, &varvev1.AppliedObject{Stream: o.Stream, Action: o.Action, Source: o.Source, Line: o.Line})
		}
	}
	return out
}

// group returns nil for foreign flows. A group without flows stays, since it says that the answer is incomplete.
func group(l *tenant.Limit, req *varvev1.AuditReplayRequest, g *varvev1.AuditReplayGroup) *varvev1.AuditReplayGroup {
	s := sight{l, g.LastUnixNs}
	out := &varvev1.AuditReplayGroup{
		From:        cmp.Or(g.MapFrom, "any"),
		To:          cmp.Or(g.MapTo, "any"),
		MapFrom:     g.MapFrom,
		MapTo:       g.MapTo,
		Port:        g.Port,
		Was:         g.Was,
		Is:          g.Is,
		Flows:       g.Flows,
		Events:      g.Events,
		FirstUnixNs: g.FirstUnixNs,
		LastUnixNs:  g.LastUnixNs,
	}
	if g.Flows == 0 {
		s = present(l)
	} else if !s.owns(g.MapFrom) && !s.owns(g.MapTo) {
		return nil
	}
	if s.owns(g.MapFrom) {
		out.From = g.From
	}
	if s.owns(g.MapTo) {
		out.To = g.To
	}
	out.Because = s.because(g)
	out.Samples = g.Samples
	if s.isForeign(g.MapFrom) || s.isForeign(g.MapTo) {
		out.Samples = []string{out.From + " -> " + out.To}
	}
	for _, what := range g.Missing {
		out.Missing = append(out.Missing, missing(req, what))
	}
	return out
}

// because names the reader's own policies, and those that would deny.
func (s sight) because(g *varvev1.AuditReplayGroup) string {
	named := g.Named
	namesOnlyOwn := named != nil && !s.hasForeignRule(named.Rules) && !s.isForeign(named.Service)
	if namesOnlyOwn {
		return g.Because
	}
	return cmp.Or(strings.Join(s.rules(named.GetRules(), g.Is == denied), ", "), "a policy outside your namespaces")
}

// missing hides a name from a rule that may be foreign.
func missing(req *varvev1.AuditReplayRequest, what string) string {
	header, isHeader := strings.CutPrefix(what, "header ")
	inManifest := func(m *varvev1.ManifestFile) bool {
		return strings.Contains(strings.ToLower(m.Text), strings.ToLower(header))
	}
	if isHeader && !slices.ContainsFunc(gitops.OfReplay(req).Files, inManifest) {
		return "a header"
	}
	return what
}
