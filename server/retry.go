package server

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// attempt is a call whose events depend on the state, such as one that applies a manifest. A retry gets the state that
// the first attempt has changed. So it computes the same events and the same answer, whatever has happened since.
type attempt struct {
	id   string   // of the request; may be empty
	view fsm.View // to compute the events from
	now  fsm.View
	// first is the revision of the first event of an earlier attempt; 0 if the log knows none.
	first log.Revision
}

// attempt begins a call with a request id. If the state before the first attempt is no longer kept, a retry gets the
// current one.
func (s *Server) attempt(ctx context.Context, id string) (attempt, error) {
	if err := checkRequestID(id); err != nil {
		return attempt{}, err
	}
	now := s.Log.View()
	a := attempt{id: id, view: now, now: now, first: now.RequestRevision(id)}
	if a.first == 0 {
		return a, nil
	}
	var err error
	a.view, err = s.viewOrNewest(ctx, a.first-1)
	return a, err
}

// viewAfter returns the state that an answer describes: the current one, or for a retry that after the first attempt.
func (s *Server) viewAfter(ctx context.Context, r log.Result) (fsm.View, error) {
	if r.Outcome != log.OutcomeRepeat {
		return s.Log.View(), nil
	}
	return s.viewOrNewest(ctx, r.Revision)
}

// viewOrNewest returns the state at a revision, or the current one if the history no longer has that.
func (s *Server) viewOrNewest(ctx context.Context, revision log.Revision) (fsm.View, error) {
	view, err := s.Past.View(ctx, revision)
	if errors.Is(err, log.ErrCompacted) {
		return s.Log.View(), nil
	}
	return view, pastError(ctx, err)
}

// number gives the events their request ids. For a retry, it returns an error if the first attempt had more or fewer
// events. The log compares their content.
func (a attempt) number(events []*eventpb.Event) error {
	for i, e := range events {
		e.RequestId = subRequestID(a.id, i)
	}
	exact := a.view.Revision() < a.first
	if a.first == 0 || !exact && len(events) == 0 {
		return nil
	}
	// The first attempt may have ended after the first of several groups.
	if len(events) > 0 && a.has(len(firstGroup(events))-1) && !a.has(len(events)) {
		return nil
	}
	if !exact {
		return failedPrecondition("request_id %q: revision %d has it, but this node no longer has the state before that, and cannot compare the two requests; nothing was changed; use a new id to make the change again", a.id, a.first)
	}
	return connect.NewError(connect.CodeAborted, fmt.Errorf("conflict: request_id %q: another request has used it at revision %d; give each request its own id", a.id, a.first))
}

// has reports whether an earlier attempt has appended the i-th event.
func (a attempt) has(i int) bool {
	return a.first != 0 && a.now.RequestRevision(subRequestID(a.id, i)) >= a.first
}

// subRequestID returns the request id of the i-th event of a request: ID, ID/1, ID/2 and so on. If that is too long,
// a hash stands for the id.
func subRequestID(id string, i int) string {
	if id == "" || i == 0 {
		return id
	}
	suffix := "/" + strconv.Itoa(i)
	if len(id)+len(suffix) > maxRequestIDBytes {
		sum := sha256.Sum256([]byte(id))
		id = base64.RawURLEncoding.EncodeToString(sum[:])
	}
	return id + suffix
}

// checkRepeats corrects the results of events that have repeated a number in their session. One with other content
// gets a conflict, and a rejected one the first reason.
func (s *Server) checkRepeats(ctx context.Context, events []*eventpb.Event, results []log.Result) {
	for i := range results {
		e, r := events[i], &results[i]
		if r.Outcome != log.OutcomeRepeat || e.Session == 0 {
			continue
		}
		switch reason, err := s.compareRepeat(ctx, e, r.Revision); {
		case err != nil:
			*r = log.Result{Outcome: log.OutcomeConflict, Revision: s.Log.View().StreamRevision(e.Stream), Head: r.Head, Reason: err.Error()}
		case reason != "":
			r.Reason = reason
		}
	}
}

// checkNumbers returns an error if a group begins or ends with a number that another event has used. The log would
// take that event for a repeat, and apply only the rest of the group.
func (s *Server) checkNumbers(ctx context.Context, events []*eventpb.Event) error {
	if len(events) < 2 || events[0].Session == 0 {
		return nil
	}
	for _, i := range [...]int{0, len(events) - 1} {
		e := events[i]
		if revision := s.Log.View().SessionRevision(e); revision != 0 {
			if _, err := s.compareRepeat(ctx, e, revision); err != nil {
				return connect.NewError(connect.CodeAborted, fmt.Errorf("events[%d]: nothing was recorded: %w", i, err))
			}
		}
	}
	return nil
}

// compareRepeat returns an error if the record of a revision has the number of an event, but other content. Otherwise
// it returns why that record was rejected, if it was. The state has only the revision of each number, so a node that
// lacks the record cannot tell, and returns neither.
func (s *Server) compareRepeat(ctx context.Context, e *eventpb.Event, revision log.Revision) (reason string, err error) {
	record, readErr := s.Past.Record(ctx, revision)
	first, decodeErr := log.Unmarshal(record.Event)
	again, encodeErr := log.Marshal(e)
	known := errors.Join(readErr, decodeErr, encodeErr) == nil
	if known && log.Fingerprint(again, e) != log.Fingerprint(record.Event, first) {
		return "", fmt.Errorf("session_seq %d: another event has used it at revision %d; give each event its own number", e.SessionSeq, revision)
	}
	return record.Reason, nil
}
