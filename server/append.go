package server

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// maxRequestIDBytes is the longest idempotency key, as in event.proto.
const maxRequestIDBytes = 64

func checkRequestID(id string) error {
	if len(id) > maxRequestIDBytes {
		return invalid("request_id: %d bytes; at most %d", len(id), maxRequestIDBytes)
	}
	return nil
}

// event adds actor, origin and stream to an event. It returns an error if the caller may not append it.
func (s *Server) event(ctx context.Context, e *eventpb.Event) (*eventpb.Event, error) {
	return s.eventOf(ActorFrom(ctx), e)
}

// eventOf is like event, for a given actor.
func (s *Server) eventOf(actor Actor, e *eventpb.Event) (*eventpb.Event, error) {
	if err := checkRequestID(e.RequestId); err != nil {
		return nil, err
	}
	e.Actor = actor.Proto()
	e.Origin = &eventpb.Origin{Cluster: s.Cluster, Node: s.Node}
	stream, err := log.StreamOf(e)
	if err != nil {
		return nil, connect.NewError(connect.CodeInvalidArgument, err)
	}
	e.Stream = stream
	if err := log.Authorize(e); err != nil {
		return nil, connect.NewError(connect.CodePermissionDenied, err)
	}
	if e.GetCredentialIssued().GetRole() == eventpb.Role_ROLE_RESTORER && !actor.MayRestore {
		return nil, connect.NewError(connect.CodePermissionDenied, errNoRestorer)
	}
	if (e.GetCaRotated() != nil || e.GetCaRetired() != nil) && !actor.rotates {
		return nil, invalid("payload: only `varve cluster rotate-ca` and `varve cluster retire-ca` append this event")
	}
	return e, checkCondition(e)
}

// append appends one event for a caller. It returns an error unless the event was applied, now or at an earlier
// attempt.
func (s *Server) append(ctx context.Context, e *eventpb.Event) (log.Result, error) {
	results, err := s.appendAs(ctx, ActorFrom(ctx), e)
	if err != nil {
		return log.Result{}, err
	}
	return results[0], nil
}

// appendAs is like append, for a given actor and a group of events. Either all of them are applied, or none.
func (s *Server) appendAs(ctx context.Context, actor Actor, group ...*eventpb.Event) ([]log.Result, error) {
	for _, e := range group {
		if _, err := s.eventOf(actor, e); err != nil {
			return nil, err
		}
	}
	results, err := s.Log.Append(ctx, group...)
	if err != nil {
		return nil, appendError(err)
	}
	for i, r := range results {
		if err := outcomeError(group[i].Stream, r); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// newestOf returns the highest revision in results.
func newestOf(results []log.Result) (revision log.Revision) {
	for _, r := range results {
		revision = max(revision, r.Revision)
	}
	return revision
}

// rejectedError is the result of a rejected event as an error.
type rejectedError log.Result

func (e rejectedError) Error() string { return e.Reason }

// outcomeError returns an error if an event was not applied. It returns nil if the event was applied now or at an
// earlier attempt. It also returns nil if only another event of the group has the error.
func outcomeError(stream string, r log.Result) error {
	switch r.Outcome {
	case log.OutcomeConflict, log.OutcomeExpired:
		return connect.NewError(connect.CodeAborted, fmt.Errorf("%s: conflict: %s", stream, r.Reason))
	case log.OutcomeRejected:
		if r.Revision == 0 { // as part of a group
			return failedPrecondition("%s: rejected, nothing was recorded: %w", stream, rejectedError(r))
		}
		return failedPrecondition("%s: rejected at revision %d: %w", stream, r.Revision, rejectedError(r))
	case log.OutcomeRepeat:
		if r.Reason != "" {
			return failedPrecondition("%s: the first attempt was rejected at revision %d: %s", stream, r.Revision, r.Reason)
		}
		return nil
	default:
		return nil
	}
}

// appendError converts an error of the log to an API error with a code.
func appendError(err error) error {
	if asConnect(err) != nil {
		return err
	}
	code := connect.CodeInternal
	switch {
	case errors.Is(err, log.ErrNoSpace):
		code = connect.CodeResourceExhausted
	case errors.Is(err, log.ErrTooLarge):
		code = connect.CodeOutOfRange
	case errors.Is(err, log.ErrInvalid):
		code = connect.CodeInvalidArgument
	case errors.Is(err, log.ErrForbidden):
		code = connect.CodePermissionDenied
	case errors.Is(err, log.ErrNotLeader), errors.Is(err, log.ErrUncertain), errors.Is(err, log.ErrClosed):
		code = connect.CodeUnavailable
	case errors.Is(err, log.ErrCompacted):
		code = connect.CodeOutOfRange
	case errors.Is(err, context.Canceled):
		code = connect.CodeCanceled
	case errors.Is(err, context.DeadlineExceeded):
		code = connect.CodeDeadlineExceeded
	}
	return connect.NewError(code, err)
}

// inForce waits until the kernel enforces a revision.
func (s *Server) inForce(ctx context.Context, revision log.Revision) error {
	if err := s.Projector.Wait(ctx, revision); err != nil {
		return connect.NewError(connect.CodeUnavailable, fmt.Errorf("recorded at revision %d, but not in force in the kernel: %w", revision, err))
	}
	return nil
}
