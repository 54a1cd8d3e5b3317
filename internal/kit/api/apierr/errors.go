// Package apierr gives errors the codes of the API.
package apierr

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/kit/api/advice"
	"github.com/varve-net/varve/internal/kit/fit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// As returns the API error in the chain of err, or nil.
func As(err error) *connect.Error {
	var ce *connect.Error
	if errors.As(err, &ce) {
		return ce
	}
	return nil
}

// Message returns an error's text without the prefix that connect adds.
func Message(err error) string {
	if ce := As(err); ce != nil {
		return ce.Message()
	}
	return err.Error()
}

// WithHint adds a text to the end of an error, which keeps its code and details.
func WithHint(err error, hint string) error {
	ce := As(err)
	if ce == nil || hint == "" {
		return err
	}
	out := connect.NewError(ce.Code(), fmt.Errorf("%w%s", ce.Unwrap(), hint))
	for _, detail := range ce.Details() {
		out.AddDetail(detail)
	}
	return out
}

// NotFound returns an error with the code not_found.
func NotFound(format string, args ...any) error {
	return connect.NewError(connect.CodeNotFound, fmt.Errorf(format, args...))
}

// Invalid returns an error with the code invalid_argument.
func Invalid(format string, args ...any) error {
	return connect.NewError(connect.CodeInvalidArgument, fmt.Errorf(format, args...))
}

// FailedPrecondition returns an error with the code failed_precondition.
func FailedPrecondition(format string, args ...any) error {
	return connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf(format, args...))
}

// ChangedSince is the error for a request whose seen_revision is older than the last change of an object.
func ChangedSince(stream string, seen uint64) error {
	return connect.NewError(connect.CodeAborted,
		fmt.Errorf("%s has changed since revision %d, and stays as it is; look at it again", stream, seen))
}

// Internal marks an error as internal, unless it already has a code.
func Internal(err error) error {
	if err == nil || connect.CodeOf(err) != connect.CodeUnknown {
		return err
	}
	return connect.NewError(connect.CodeInternal, err)
}

// FromPolicy converts an error of policy.Parse, and adds each finding as a detail.
func FromPolicy(err error) error { return withDetails(err, advice.ErrorMessages(err)) }

// FromFiles is [FromPolicy] for the joined errors of files with objects of all kinds.
func FromFiles(err error) error { return withDetails(err, problemsIn(err)) }

func problemsIn(err error) (all []*varvev1.PolicyError) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range joined.Unwrap() {
			all = append(all, problemsIn(one)...)
		}
		return all
	}
	if inPolicy := advice.ErrorMessages(err); inPolicy != nil {
		return inPolicy
	}
	e := input.AsError(err)
	return append(all, &varvev1.PolicyError{Source: e.Source, Line: uint32(e.Line), Path: e.Path, Problem: e.Problem, Remedy: e.Remedy})
}

func withDetails(err error, problems []*varvev1.PolicyError) error {
	out := connect.NewError(connect.CodeInvalidArgument, err)
	for _, pe := range problems {
		if d, derr := connect.NewErrorDetail(pe); derr == nil {
			out.AddDetail(d)
		}
	}
	return out
}

// FromFit gives a code to the result of a fit.Checker.
func FromFit(err error) error {
	if errors.Is(err, fit.ErrGrowing) {
		out := connect.NewError(connect.CodeUnavailable, err)
		out.Meta().Set(socket.GrowingHeader, "1")
		out.Meta().Set(socket.UnchangedHeader, "1")
		return out
	}
	if errors.Is(err, datapath.ErrMapFull) || errors.Is(err, projections.ErrTooLarge) {
		return connect.NewError(connect.CodeFailedPrecondition, err)
	}
	return Internal(err)
}

// FromLog converts an error of the log to an API error with a code.
func FromLog(err error) error {
	if As(err) != nil {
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

// FromPast classifies the errors of packages past and audit.
func FromPast(ctx context.Context, err error) error {
	var corrupt *log.CorruptError
	code := connect.CodeInternal
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		code = connect.CodeCanceled
	case errors.Is(err, history.ErrNotFetched):
		code = connect.CodeUnavailable
	case errors.Is(err, past.ErrMoment), errors.Is(err, past.ErrQuery):
		code = connect.CodeInvalidArgument
	case errors.Is(err, past.ErrFuture), errors.Is(err, past.ErrClock), errors.Is(err, log.ErrCompacted):
		code = connect.CodeOutOfRange
	case errors.Is(err, projections.ErrUnknownNode), errors.Is(err, past.ErrAbsent), errors.Is(err, past.ErrNoRow):
		code = connect.CodeNotFound
	case errors.As(err, &corrupt):
		code = connect.CodeDataLoss
	case errors.As(err, new(*policy.SecretError)), errors.Is(err, projections.ErrTooLarge):
		code = connect.CodeFailedPrecondition
	}
	return connect.NewError(code, err)
}

// FromStream returns errors of the client's stream unchanged, and gives all others a code.
func FromStream(err error) error {
	if err == nil || As(err) != nil {
		return err
	}
	if errors.Is(err, history.ErrNotFetched) {
		return connect.NewError(connect.CodeUnavailable, err)
	}
	if errors.Is(err, log.ErrCorrupt) || errors.Is(err, log.ErrUpgradeNeeded) {
		return connect.NewError(connect.CodeDataLoss, err)
	}
	if errors.Is(err, projections.ErrTooLarge) {
		return FromFit(err)
	}
	return FromLog(err)
}
