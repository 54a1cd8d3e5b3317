package redact

import (
	"cmp"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/feature/serving/access"
	"github.com/varve-net/varve/internal/feature/tenant"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/server/internal/apierr"
	"github.com/varve-net/varve/server/internal/convert"
)

func manifestsOf(req *varvev1.AuditReplayRequest) []*varvev1.ReplayManifest {
	return append([]*varvev1.ReplayManifest{{Source: req.Source, Text: req.Manifest}}, req.Manifests...)
}

// checkReplay accepts only objects in the reader's namespaces.
func checkReplay(l *tenant.Limit, req *varvev1.AuditReplayRequest) error {
	s := present(l)
	if req.AgainstRecord {
		return access.Denied("against_record: only a reader of the whole cluster may ask for that")
	}
	for _, m := range manifestsOf(req) {
		if err := s.checkManifest(m); err != nil {
			return err
		}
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

func (s sight) checkManifest(m *varvev1.ReplayManifest) error {
	if m.Text == "" {
		return nil
	}
	policies, _, err := policy.Parse(m.Source, []byte(m.Text), policy.Options{})
	if err != nil {
		return apierr.FromPolicy(err)
	}
	for _, p := range policies {
		if !s.ownsPolicy(p.Ref) {
			return s.errForeignObject(p.Ref.String())
		}
	}
	// A replay tells whether a Service or a Namespace differs from the cluster's.
	for o, err := range (input.File{Text: []byte(m.Text)}).Objects() {
		if err != nil {
			return apierr.Invalid("%s: %v", m.Source, err)
		}
		namespace := cmp.Or(o.Namespace, "default")
		if o.Kind == "Namespace" {
			namespace = o.Name
		}
		if (o.Class == input.Service || o.Kind == "Namespace") && !s.limit.Sees(namespace, s.atNS) {
			return s.errForeignObject(o.Kind + " " + o.Name)
		}
	}
	return nil
}

func (s sight) errForeignObject(name string) error {
	return access.Denied("%s: you may replay only objects in %s; set metadata.namespace, or take it out", name, s.limit)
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
		Coverage:        coverage(r.Coverage),
		Groups:          each(r.Groups, visible),
		UndecidedGroups: each(r.UndecidedGroups, visible),
	}
	for _, g := range out.Groups {
		out.DifferingFlows += g.Flows
		out.DifferingEvents += g.Events
	}
	for _, g := range out.UndecidedGroups {
		out.UndecidedFlows += g.Flows
		out.UndecidedEvents += g.Events
	}
	return out, nil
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
	aboutTheReplay := named == nil && g.Flows == 0
	namesOnlyOwn := named != nil && !s.hasForeignRule(named.Rules) && !s.isForeign(named.Service)
	if aboutTheReplay || namesOnlyOwn {
		return g.Because
	}
	return cmp.Or(strings.Join(s.rules(named.GetRules(), g.Is == denied), ", "), "a policy outside your namespaces")
}

// missing hides a name from a rule that may be foreign.
func missing(req *varvev1.AuditReplayRequest, what string) string {
	if strings.HasPrefix(what, "meaning of ") {
		return "meaning of a policy that varve cannot judge"
	}
	header, isHeader := strings.CutPrefix(what, "header ")
	inManifest := func(m *varvev1.ReplayManifest) bool {
		return strings.Contains(strings.ToLower(m.Text), strings.ToLower(header))
	}
	if isHeader && !slices.ContainsFunc(manifestsOf(req), inManifest) {
		return "a header"
	}
	return what
}
