package states

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// namedChanges is how many policies of other CNIs an answer names with their last change.
const namedChanges = 3

// foreign returns a gap if a policy of another CNI may apply to one of some answers, and then the last changes of such policies.
func foreign(ctx context.Context, p *past.Past, view fsm.View, answers []*verdict.Answer) []finding.Finding {
	var gap finding.Finding
	var changes []finding.Foreign
	for n := range recorded.ForeignPolicies(view) {
		isNear := func(a *verdict.Answer) bool { return isInReach(n.ForeignRef, a) }
		if !slices.ContainsFunc(answers, isNear) {
			continue
		}
		var note recorded.Foreign
		e, timeNS := noteAt(ctx, p, n.Revision, &note)
		manifest := note.Manifest
		if n.Deleted {
			var last recorded.Foreign
			noteAt(ctx, p, view.StreamRevision("note/"+n.Stream(recorded.ForeignSet)), &last)
			manifest = last.Manifest
		}
		if !slices.ContainsFunc(answers, func(a *verdict.Answer) bool { return isNear(a) && mayApply(view, n.ForeignRef, manifest, a) }) {
			continue
		}
		if !n.Deleted && gap == nil {
			gap = finding.Gap{Kind: finding.Unjudged, Detail: n.String()}
		}
		change := finding.Foreign{
			Kind:     finding.ForeignChange,
			Verb:     "changed",
			Object:   n.String(),
			Revision: n.Revision,
			Author:   author.Text(e.GetActor().GetName()),
			TimeNS:   timeNS,
			Diff:     note.Diff,
		}
		if n.Deleted {
			change.Verb = "deleted"
		}
		if listed := e.GetListed(); listed != nil || e.GetEarliestUnixNs() == recorded.BeforeTheLog {
			change.Kind, change.Diff = finding.ForeignListed, ""
			change.Author, change.TimeNS = listed.GetManager(), listed.GetWrittenUnixNs()
		}
		if e != nil {
			changes = append(changes, change)
		}
	}
	if gap == nil {
		return nil
	}
	slices.SortStableFunc(changes, func(a, b finding.Foreign) int { return cmp.Compare(b.TimeNS, a.TimeNS) })
	return append(finding.Of(changes[:min(len(changes), namedChanges)]...), gap)
}

// mayApply is false only if a manifest plainly excludes both ends of an answer.
func mayApply(view fsm.View, ref recorded.ForeignRef, manifest json.RawMessage, a *verdict.Answer) bool {
	var object struct {
		Spec foreignSpec `json:"spec"`
	}
	if json.Unmarshal(manifest, &object) != nil {
		return true
	}
	return object.Spec.mayApply(view, ref, a)
}
