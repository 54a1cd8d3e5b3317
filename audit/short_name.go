package audit

import (
	"context"
	"fmt"
	"strings"

	"github.com/varve-net/varve/verdict"
)

// doubtShortName adds a caveat if a flip says only that a short name, such as db.shop, has become that of a service.
// Without the service, the name counts as one outside the cluster, although it may lead nowhere.
func (a *Auditor) doubtShortName(ctx context.Context, q Question, answer *verdict.Answer, flip *Flip) error {
	if flip == nil || flip.Before != Allowed || flip.After != Denied || answer.Service == nil || answer.Name == nil {
		return nil
	}
	q.TimeNS = 0
	before, err := a.Answer(ctx, q, flip.Revision-1)
	if err != nil || before.Service != nil || before.Name == nil || before.Name.Asked == answer.Name.Asked || len(before.Name.Known) > 0 {
		return ctx.Err() // the search has read this revision already
	}
	caveat := fmt.Sprintf("Revision %d has only given this name to a service, so the connection may never have worked. For what denies it, ask about %s.",
		flip.Revision, strings.TrimSuffix(answer.Name.Asked, "."))
	answer.Caveat = strings.TrimSpace(caveat + " " + answer.Caveat)
	return nil
}
