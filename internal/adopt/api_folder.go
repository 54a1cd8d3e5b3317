package adopt

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/intent"
	"github.com/varve-net/varve/internal/replay"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// Service has the handlers of varve.v1.AdoptionService.
type Service struct {
	WhatIf *replay.WhatIfService
	States *states.Reader
	Writer *changes.Writer
}

// UpdateFolder implements AdoptionService.
func (s *Service) UpdateFolder(
	ctx context.Context, req *connect.Request[varvev1.UpdateFolderRequest],
) (*connect.Response[varvev1.UpdateFolderResponse], error) {
	if req.Msg.Suggest == nil {
		req.Msg.Suggest = new(varvev1.SuggestRequest)
	}
	found, err := s.WhatIf.Plan(ctx, req.Msg.Suggest, nil)
	if err != nil {
		return nil, err
	}
	var files []intent.File
	for _, f := range req.Msg.Files {
		files = append(files, intent.File{Path: f.Path, Text: f.Text})
	}
	folder, err := found.Open(files)
	if err != nil {
		return nil, apierr.Invalid("%v", err)
	}
	if err := folder.Complete(); err != nil {
		return nil, apierr.FailedPrecondition("%v", err)
	}
	if err := s.markUnused(ctx, folder, req.Msg.Unused); err != nil {
		return nil, err
	}
	out := &varvev1.UpdateFolderResponse{
		Coverage: found.Coverage, Warnings: slices.Concat(found.Warnings, folder.Warnings), Doubts: finding.Encode(found.AllGaps()...),
	}
	for _, c := range folder.Changes() {
		out.Changes = append(out.Changes, &varvev1.FolderChange{
			File: &varvev1.FolderFile{Path: c.Path, Text: c.Text}, Created: c.Created, AddedRules: uint32(c.Added), UnusedRules: uint32(c.Unused),
		})
	}
	return connect.NewResponse(out), nil
}

// markUnused offers the allow rules for removal that have admitted nothing, unless there is a caution. unused may be nil.
func (s *Service) markUnused(ctx context.Context, folder *intent.Folder, unused *varvev1.UnusedRulesResponse) error {
	if unused == nil {
		return nil
	}
	view, err := s.States.Past.View(ctx, log.Revision(unused.Revision))
	if err != nil {
		return apierr.FromPast(ctx, err)
	}
	since := " since " + time.Unix(0, unused.Coverage.GetFromUnixNs()).UTC().Format(time.DateOnly)
	var all []intent.UnusedRule
	for _, u := range unused.Rules {
		ref, err := policy.RefFromPB(u.Policy)
		if err != nil {
			return apierr.Invalid("unused.rules: %v", err)
		}
		inForce, exists := view.Policy(ref)
		if !exists || u.Kind == "shadowed" || len(u.Cautions) > 0 {
			continue
		}
		written, err := policy.CompileStored(inForce.Set) // without the addresses that the cluster has added
		if err != nil {
			return connect.NewError(connect.CodeInternal, err)
		}
		for _, spec := range written.Specs {
			for _, r := range spec.Rules {
				if !r.Section.Denies() && u.Rule == fmt.Sprintf("%s %s[%d]", ref, r.Section, r.Index) {
					all = append(all, intent.UnusedRule{Policy: ref, Rule: r, Because: strings.Join(strings.Fields(u.Because), " ") + since})
				}
			}
		}
	}
	if err := folder.MarkUnused(all); err != nil {
		return apierr.FailedPrecondition("%v", err)
	}
	return nil
}
