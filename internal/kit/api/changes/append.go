// Package changes appends events for the API's callers: it adds the actor, checks the rights, recognises retries, and waits until
// the kernel enforces the result.
package changes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/guardnote"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Log is the part of server.Log that this package calls.
type Log interface {
	View() fsm.View
	Append(ctx context.Context, group ...*eventpb.Event) ([]log.Result, error)
}

// Projector is the part of server.Projector that this package calls.
type Projector interface {
	Wait(ctx context.Context, revision log.Revision) error
}

// Writer appends events in the name of the API's callers.
type Writer struct {
	Cluster   string
	Node      string
	Log       Log
	Past      *past.Past
	Projector Projector

	checked bool // see AppendChecked
}

// MaxRequestIDBytes is the longest idempotency key, as in event.proto.
const MaxRequestIDBytes = 64

func checkRequestID(id string) error {
	if len(id) > MaxRequestIDBytes {
		return apierr.Invalid("request_id: %d bytes; at most %d", len(id), MaxRequestIDBytes)
	}
	return nil
}

// Event adds actor, origin and stream to an event. It returns an error if the caller may not append it.
func (wr *Writer) Event(ctx context.Context, e *eventpb.Event) (*eventpb.Event, error) {
	return wr.EventOf(access.ActorFrom(ctx), e)
}

// EventOf is like Event, for a given actor.
func (wr *Writer) EventOf(actor access.Actor, e *eventpb.Event) (*eventpb.Event, error) {
	if err := checkRequestID(e.RequestId); err != nil {
		return nil, err
	}
	e.Actor = actor.Proto()
	e.Origin = &eventpb.Origin{Cluster: wr.Cluster, Node: wr.Node}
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
	if (e.GetCaRotated() != nil || e.GetCaRetired() != nil) && !wr.checked {
		return nil, apierr.Invalid("payload: only `varve cluster rotate-ca` and `varve cluster retire-ca` append this event")
	}
	ofApply := e.GetSnapshotStaged() != nil || e.GetObjectsRestored() != nil
	if ofApply && actor.Role == eventpb.Role_ROLE_DELEGATE && !wr.checked {
		return nil, access.Denied("payload: only `varve apply` appends this event for a team")
	}
	if name := e.GetNote().GetStream(); guardnote.IsReserved(name) || lagnote.IsReserved(name) {
		return nil, apierr.Invalid("note.stream: only agents write to %s, %s and below; choose another name", guardnote.Streams, lagnote.Streams)
	}
	if e.Listed != nil {
		return nil, apierr.Invalid("listed: only a follower of Kubernetes sets it; leave it out")
	}
	if e.Edit != nil {
		return nil, apierr.Invalid("edit: only a follower of Kubernetes sets it; leave it out")
	}
	if e.EarliestUnixNs != nil {
		return nil, apierr.Invalid("earliest_unix_ns: only a recorder sets it; leave it out")
	}
	if wr.Node == recorded.Node && isCopied(stream) {
		return nil, apierr.FailedPrecondition("%s: this is a recorder, whose state is a copy of the cluster; make the change with kubectl",
			stream)
	}
	if e.GetUpgradeFinished() != nil && !wr.checked {
		return nil, apierr.Invalid("payload: only `varve cluster upgrade finish` appends this event")
	}
	return e, checkCondition(e)
}

// isCopied reports whether a recorder takes the events of a stream only from Kubernetes.
func isCopied(stream string) bool {
	kind, _, _ := strings.Cut(stream, "/")
	return slices.Contains([]string{
		"policy", "namespace", "service", "backends", "workload", "endpoint", "node", "dns", "edge", "export", "restore",
	}, kind) ||
		stream == "note/"+recorded.NoteUnjudged || stream == "note/"+recorded.NoteAllJudged
}

// Append appends one event for a caller. It returns an error unless the event was applied, now or at an earlier
// attempt.
func (wr *Writer) Append(ctx context.Context, e *eventpb.Event) (log.Result, error) {
	results, err := wr.AppendAs(ctx, access.ActorFrom(ctx), e)
	if err != nil {
		return log.Result{}, err
	}
	return results[0], nil
}

// AppendAs is like Append, for a given actor and a group of events. Either all of them are applied, or none.
func (wr *Writer) AppendAs(ctx context.Context, actor access.Actor, group ...*eventpb.Event) ([]log.Result, error) {
	for _, e := range group {
		if _, err := wr.EventOf(actor, e); err != nil {
			return nil, err
		}
	}
	return wr.appendGroup(ctx, group)
}

// appendGroup appends events that are complete.
func (wr *Writer) appendGroup(ctx context.Context, group []*eventpb.Event) ([]log.Result, error) {
	results, err := wr.Log.Append(ctx, group...)
	if err != nil {
		return nil, apierr.FromLog(err)
	}
	for i, r := range results {
		if err := outcomeError(group[i].Stream, r); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// AppendChecked is like Append, for an event that only its own call may append, after its checks.
func (wr *Writer) AppendChecked(ctx context.Context, e *eventpb.Event) (log.Result, error) {
	allowed := *wr
	allowed.checked = true
	return allowed.Append(ctx, e)
}

// CompleteChecked is like EventOf, for an event that only its own call may append, after its checks.
func (wr *Writer) CompleteChecked(actor access.Actor, e *eventpb.Event) error {
	allowed := *wr
	allowed.checked = true
	_, err := allowed.EventOf(actor, e)
	return err
}

// NewestOf returns the highest revision in results.
func NewestOf(results []log.Result) (revision log.Revision) {
	for _, r := range results {
		revision = max(revision, r.Revision)
	}
	return revision
}

// RejectedError is the result of a rejected event as an error.
type RejectedError log.Result

func (e RejectedError) Error() string { return e.Reason }

// outcomeError returns an error if an event was not applied. It returns nil if the event was applied now or at an
// earlier attempt. It also returns nil if only another event of the group has the error.
func outcomeError(stream string, r log.Result) error {
	switch r.Outcome {
	case log.OutcomeConflict, log.OutcomeExpired:
		return connect.NewError(connect.CodeAborted, fmt.Errorf("%s: conflict: %s", stream, r.Reason))
	case log.OutcomeRejected:
		if r.Revision == 0 { // as part of a group
			return apierr.FailedPrecondition("%s: rejected, nothing was recorded: %w", stream, RejectedError(r))
		}
		return apierr.FailedPrecondition("%s: rejected at revision %d: %w", stream, r.Revision, RejectedError(r))
	case log.OutcomeRepeat:
		if r.Reason != "" {
			return apierr.FailedPrecondition("%s: the first attempt was rejected at revision %d: %w", stream, r.Revision, RejectedError(r))
		}
		return nil
	default:
		return nil
	}
}

// Enforced waits until the kernel enforces a revision.
func (wr *Writer) Enforced(ctx context.Context, revision log.Revision) error {
	if err := wr.Projector.Wait(ctx, revision); err != nil {
		return connect.NewError(connect.CodeUnavailable, fmt.Errorf("recorded at revision %d, but not in force in the kernel: %w", revision, err))
	}
	return nil
}

var errNoRestorer = errors.New(
	"role: only somebody who may restore snapshots can give this right to others; run as root, or ask a restorer",
)
