package changes

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/log/eventpb"
)

// NeedsRecord reports whether the log must get the id of a request that changes nothing. Otherwise its retry would undo
// later changes.
func NeedsRecord(view fsm.View, id string) bool {
	return IsChosen(id) && !recorded.Log(view)
}

// StagedManifest is a request that applies one.
type StagedManifest interface {
	GetManifest() string
	GetDryRun() bool
}

// Identify gives the events of a manifest their request ids. If there are none, and the id needs a record, it appends an
// apply without objects. It returns an error if another request has used the id.
func (a *StagedAppender) Identify(ctx context.Context, try Attempt, changed []*eventpb.Event, m StagedManifest) error {
	if len(changed) > 0 || !NeedsRecord(try.Now, try.ID) {
		return try.Number(changed)
	}
	name := fmt.Sprintf("unchanged-%.6x", sha256.Sum256(fmt.Appendf(nil, "%q %s", try.ID, m.GetManifest())))
	if try.Has(0) {
		return a.Writer.CheckRepeat(ctx, try, "restore/"+name)
	}
	if m.GetDryRun() {
		return nil
	}
	actor := access.ActorFrom(ctx)
	have, err := a.AwaitTurn(ctx, StagingTurn{Actor: actor, Name: name, View: a.Writer.Log.View})
	if err != nil {
		return err
	}
	empty := &eventpb.ObjectsRestored{Restore: name, Source: have.SnapshotSource(), Applied: &eventpb.Applied{Set: fsm.DefaultSet}}
	events := fsm.ObjectEvents(empty, PartBytes)
	events[0].RequestId = try.ID
	if _, err := a.Rehearse(actor, have, events); err != nil {
		return err
	}
	_, err = a.Append(ctx, actor, events)
	return err
}
