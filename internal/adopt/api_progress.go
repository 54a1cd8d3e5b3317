package adopt

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/intent"
	"github.com/varve-net/varve/internal/replay"
	"github.com/varve-net/varve/policy/suggest"
	"github.com/varve-net/varve/verdict/finding"
)

// defaultWindow has each nightly job.
const defaultWindow = 24 * time.Hour

// Progress implements AdoptionService.
func (s *Service) Progress(
	ctx context.Context, req *connect.Request[varvev1.AdoptionProgressRequest],
) (*connect.Response[varvev1.AdoptionProgressResponse], error) {
	if req.Msg.WindowNs < 0 {
		return nil, apierr.Invalid("window_ns: must not be negative")
	}
	found, err := s.WhatIf.Plan(ctx, &varvev1.SuggestRequest{Namespace: req.Msg.Namespace}, nil)
	if err != nil {
		return nil, err
	}
	all := s.factsByNamespace(found, cmp.Or(time.Duration(req.Msg.WindowNs), defaultWindow))
	out := &varvev1.AdoptionProgressResponse{Coverage: found.Coverage, Doubts: finding.Encode(found.Gaps...)}
	for _, namespace := range slices.Sorted(maps.Keys(all)) {
		if req.Msg.Namespace != "" && namespace != req.Msg.Namespace {
			continue
		}
		if err := s.addTrial(ctx, found, all[namespace]); err != nil {
			return nil, err
		}
		out.Namespaces = append(out.Namespaces, all[namespace].progress())
	}
	if req.Msg.Namespace != "" && len(out.Namespaces) == 0 {
		return nil, apierr.NotFound("namespace %.300q: has no pod; `varve policy adopt` lists all that have some", req.Msg.Namespace)
	}
	return connect.NewResponse(out), nil
}

// factsByNamespace returns those of each namespace that has pods or needs.
func (s *Service) factsByNamespace(found *replay.Suggestion, window time.Duration) map[string]*facts {
	view, lastSeen := s.States.Log.View(), found.LastSeen()
	all := map[string]*facts{}
	of := func(namespace string) *facts {
		if all[namespace] == nil {
			all[namespace] = &facts{
				namespace:      namespace,
				window:         window,
				isDefaultDeny:  found.IsDefaultDeny(namespace),
				usesKubernetes: s.WhatIf.Controllers != nil || recorded.Log(view),
				lastNS:         lastSeen[namespace],
				unseen:         found.Unseen,
				scanners:       found.Scanners,
				coverage:       found.Coverage,
			}
		}
		return all[namespace]
	}
	for e := range view.Endpoints() {
		of(e.Ref.Namespace).pods++
	}
	for _, namespace := range found.Namespaces() {
		of(namespace)
	}
	needs := slices.SortedFunc(found.Needs(), func(a, b *suggest.Need) int {
		return cmp.Or(cmp.Compare(b.Evidence.FirstNS, a.Evidence.FirstNS), cmp.Compare(a.Text, b.Text))
	})
	for _, n := range needs {
		if f := all[n.Namespace()]; f != nil && f.newest == nil {
			f.newest = n
		}
	}
	for _, g := range found.Gaps {
		for _, f := range all {
			if g.Kind == finding.NotRun || g.Kind == finding.NodeSilent {
				f.blind = append(f.blind, finding.Text(g))
			}
		}
	}
	return all
}

// addTrial replays the flows since the beginning of a namespace's trial, if it has one.
func (s *Service) addTrial(ctx context.Context, found *replay.Suggestion, f *facts) error {
	t, err := s.readTrial(ctx, s.States.Log.View(), f.namespace)
	if errors.Is(err, errNoTrial) {
		return nil
	}
	if err != nil {
		return apierr.FromPast(ctx, err)
	}
	f.trial = t
	if f.isDefaultDeny {
		return nil
	}
	var files []intent.File
	for _, m := range t.manifests {
		files = append(files, intent.File{Path: m.Source, Text: m.Text})
	}
	folder, err := found.Open(files)
	if err != nil {
		return apierr.FailedPrecondition("the trial of namespace %s: %v; start it again with `varve policy try`", f.namespace, err)
	}
	f.closed = folder.ClosedEntrances(f.namespace)
	since := time.Unix(0, min(t.sinceNS, f.nowNS())).UTC().Format(time.RFC3339Nano)
	req := &varvev1.AuditReplayRequest{Manifests: t.manifests, Since: since, OnlyChange: true}
	r, err := s.WhatIf.ReplayCluster(ctx, req, func(*varvev1.ReplayUpdate) {})
	if err != nil {
		return err
	}
	isHarmless := func(g *varvev1.AuditReplayGroup) bool {
		return g.Was != "allowed" || g.Is == "allowed" || found.IsNoise(g.From, g.To, g.Port)
	}
	f.drops = slices.DeleteFunc(slices.Concat(r.Groups, r.UndecidedGroups), isHarmless)
	return nil
}
