package changes

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Attempt is a call whose events depend on the state, such as one that applies a manifest. A retry gets the state that
// the first attempt has changed. So it computes the same events and the same answer, whatever has happened since.
type Attempt struct {
	ID   string   // of the request; may be empty
	View fsm.View // to compute the events from
	Now  fsm.View
	// first is the revision of the first event of an earlier attempt; 0 if the log knows none.
	first log.Revision
}

// Begin begins a call with a request id. If the state before the first attempt is no longer kept, a retry gets the
// current one.
func (wr *Writer) Begin(ctx context.Context, id string) (Attempt, error) {
	if err := checkRequestID(id); err != nil {
		return Attempt{}, err
	}
	now := wr.Log.View()
	a := Attempt{ID: id, View: now, Now: now, first: now.RequestRevision(id)}
	if a.first == 0 {
		return a, nil
	}
	var err error
	a.View, err = wr.viewOrNewest(ctx, a.first-1)
	return a, err
}

// RefusesMissing reports whether the deletion of a missing object ends with "not found", and is not recorded. Otherwise
// the log decides, so that each retry gets the first answer. An id that the client has made by itself asks for that only
// if the log knows it.
func RefusesMissing(view fsm.View, id string) bool {
	return id == "" || (strings.HasPrefix(id, socket.GeneratedID) && view.RequestRevision(id) == 0)
}

// Delete appends the deletion of an object with some further events. absent is nil if the attempt's state has the object.
// Otherwise it is the answer, also to each retry.
func (wr *Writer) Delete(ctx context.Context, a Attempt, absent error, events ...*eventpb.Event) (log.Revision, error) {
	if absent != nil && RefusesMissing(a.Now, a.ID) {
		return 0, absent
	}
	if err := a.Number(events); err != nil {
		return 0, err
	}
	results, err := wr.AppendAs(ctx, access.ActorFrom(ctx), events...)
	if absent != nil && errors.As(err, new(RejectedError)) { // the log has the id, with a rejection
		return 0, absent
	}
	if err != nil {
		return 0, err
	}
	revision := NewestOf(results)
	return revision, wr.Enforced(ctx, revision)
}

// IsChosen reports whether the caller has chosen a request id. A client repeats its own only at once.
func IsChosen(id string) bool { return id != "" && !strings.HasPrefix(id, socket.GeneratedID) }

// CheckRepeat is for a retry that finds nothing to change. It returns nil if the first attempt has appended its event to a
// stream, or if this node no longer has that record.
func (wr *Writer) CheckRepeat(ctx context.Context, a Attempt, stream string) error {
	record, err := wr.Past.Record(ctx, a.first)
	switch {
	case errors.Is(err, log.ErrCompacted):
		return nil
	case err != nil:
		return apierr.FromPast(ctx, err)
	case string(log.PeekStream(record.Event)) == stream:
		return nil
	}
	return a.Number(nil)
}

// ViewAfter returns the state that an answer describes: the current one, or for a retry that after the first attempt.
func (wr *Writer) ViewAfter(ctx context.Context, r log.Result) (fsm.View, error) {
	if r.Outcome != log.OutcomeRepeat {
		return wr.Log.View(), nil
	}
	return wr.viewOrNewest(ctx, r.Revision)
}

// viewOrNewest returns the state at a revision, or the current one if the history no longer has that.
func (wr *Writer) viewOrNewest(ctx context.Context, revision log.Revision) (fsm.View, error) {
	view, err := wr.Past.View(ctx, revision)
	if errors.Is(err, log.ErrCompacted) {
		return wr.Log.View(), nil
	}
	return view, apierr.FromPast(ctx, err)
}

// Number gives the events their request ids. For a retry, it returns an error if the first attempt had more or fewer
// events. The log compares their content.
func (a Attempt) Number(events []*eventpb.Event) error {
	for i, e := range events {
		e.RequestId = subRequestID(a.ID, i)
	}
	exact := a.View.Revision() < a.first
	if a.first == 0 || (!exact && len(events) == 0) {
		return nil
	}
	// The first attempt may have ended after the first of several groups.
	if len(events) > 0 && a.Has(len(firstGroup(events))-1) && !a.Has(len(events)) {
		return nil
	}
	if !exact {
		return apierr.FailedPrecondition("request_id %q: revision %d has it, but this node no longer has the state before that, "+
			"and cannot compare the two requests; nothing was changed; use a new id to make the change again", a.ID, a.first)
	}
	return connect.NewError(connect.CodeAborted,
		fmt.Errorf("conflict: request_id %q: another request has used it at revision %d; give each request its own id", a.ID, a.first))
}

// Has reports whether an earlier attempt has appended the i-th event.
func (a Attempt) Has(i int) bool {
	return a.first != 0 && a.Now.RequestRevision(subRequestID(a.ID, i)) >= a.first
}

// subRequestID returns the request id of the i-th event of a request: ID, ID/1, ID/2 and so on. If that is too long,
// a hash stands for the id.
func subRequestID(id string, i int) string {
	if id == "" || i == 0 {
		return id
	}
	suffix := "/" + strconv.Itoa(i)
	if len(id)+len(suffix) > MaxRequestIDBytes {
		sum := sha256.Sum256([]byte(id))
		id = base64.RawURLEncoding.EncodeToString(sum[:])
	}
	return id + suffix
}
