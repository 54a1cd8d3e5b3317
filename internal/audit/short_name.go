package audit

import (
	"context"
	"strings"

	"github.com/varve-net/varve/verdict/finding"
)

// checkShortName adds a caveat if a flip says only that a short name, such as db.shop, has become that of a service.
// Without the service, the name counts as one outside the cluster, although it may lead nowhere.
func (a *Auditor) checkShortName(ctx context.Context, w *Why) error {
	q, answer, flip := w.Query, w.Answer, w.Flip
	becameDenied := flip != nil && flip.Before == Allowed && flip.After == Denied
	if !becameDenied || answer.Service == nil || answer.Name == nil {
		return nil
	}
	q.TimeNS = 0
	before, err := a.Answer(ctx, q, flip.Revision-1)
	wasOutside := err == nil && before.Service == nil && before.Name != nil
	if !wasOutside || before.Name.Asked == answer.Name.Asked || len(before.Name.Known) > 0 {
		return ctx.Err() // the search has read this revision already
	}
	w.assumeFirst(finding.ShortName{
		Revision: flip.Revision,
		Name:     strings.TrimSuffix(answer.Name.Asked, "."),
	})
	return nil
}
