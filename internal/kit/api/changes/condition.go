package changes

import (
	"slices"

	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Unconditional are the kinds of events that leave the revision of their stream as it is. Two such events could
// expect the same revision, and both be applied.
var Unconditional = []log.Kind{
	log.KindWorkloadSet, log.KindWorkloadDeleted, log.KindNodeLabelled, log.KindNodeAssessed, log.KindBackendsChecked,
	log.KindDNSCollected, log.KindDNSChanged, log.KindObjectsRestored, log.KindSnapshotRestored, log.KindSessionOpened,
}

// checkCondition returns an error if the event has an expected revision that could not protect it.
func checkCondition(e *eventpb.Event) error {
	if e.ExpectedRevision == nil {
		return nil
	}
	if kind, _ := log.KindOf(e); slices.Contains(Unconditional, kind) { // the append refuses an event without a kind
		return apierr.Invalid("expected_revision: the state does not keep the revision of %s, so it cannot check this field; leave it out", kind)
	}
	return nil
}
