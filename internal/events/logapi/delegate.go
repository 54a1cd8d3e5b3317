package logapi

import (
	"context"
	"math"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// noSession is an id that no session has. Its events get OUTCOME_EXPIRED, so the client opens another session.
const noSession = math.MaxUint64

var sessionTable = slices.DeleteFunc(fsm.Tables(), func(t *fsm.Table) bool { return t.Kind != "session" })

// sessionFor returns the session for the events of a caller who names id. It keeps a delegate out of the sessions in
// which this node forwards the events of all callers: an event whose number is taken counts as a repeat, and is lost.
// The state checks all other owners, but cannot tell whether the node or its caller has numbered an event.
func (s *Service) sessionFor(ctx context.Context, id uint64) (uint64, error) {
	if id == 0 || !access.IsDelegate(ctx) {
		return id, nil
	}
	opened := log.Revision(id)
	if err := s.awaitPosition(ctx, opened); err != nil {
		return 0, err
	}
	view := s.Log.View()
	if opened > view.Revision() { // the node may open it before the event is applied
		return noSession, nil
	}
	for d := range fsm.Diff(fsm.View{}, view, sessionTable) {
		if d.Is.Revision != opened {
			continue
		}
		if x, ok := d.Is.Message().(*eventpb.SnapshotSession); !ok || x.Owner == "node/"+s.Node {
			return noSession, nil
		}
		break
	}
	return id, nil
}
