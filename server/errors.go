package server

import (
	"errors"
	"fmt"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/server/findings"
)

func asConnect(err error) *connect.Error {
	var ce *connect.Error
	if errors.As(err, &ce) {
		return ce
	}
	return nil
}

// message returns an error's text without the prefix that connect adds.
func message(err error) string {
	if ce := asConnect(err); ce != nil {
		return ce.Message()
	}
	return err.Error()
}

// withHint adds a text to the end of an error, which keeps its code and details.
func withHint(err error, hint string) error {
	ce := asConnect(err)
	if ce == nil || hint == "" {
		return err
	}
	out := connect.NewError(ce.Code(), fmt.Errorf("%w%s", ce.Unwrap(), hint))
	for _, detail := range ce.Details() {
		out.AddDetail(detail)
	}
	return out
}

func notFound(format string, args ...any) error {
	return connect.NewError(connect.CodeNotFound, fmt.Errorf(format, args...))
}

func invalid(format string, args ...any) error {
	return connect.NewError(connect.CodeInvalidArgument, fmt.Errorf(format, args...))
}

func denied(format string, args ...any) error {
	return connect.NewError(connect.CodePermissionDenied, fmt.Errorf(format, args...))
}

func failedPrecondition(format string, args ...any) error {
	return connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf(format, args...))
}

// internal marks an error as internal, unless it already has a code.
func internal(err error) error {
	if err == nil || connect.CodeOf(err) != connect.CodeUnknown {
		return err
	}
	return connect.NewError(connect.CodeInternal, err)
}

// policyError converts an error of policy.Parse, and adds each finding as a detail.
func policyError(err error) error {
	code := connect.CodeInvalidArgument
	out := connect.NewError(code, err)
	for _, pe := range findings.Errors(err) {
		if d, derr := connect.NewErrorDetail(pe); derr == nil {
			out.AddDetail(d)
		}
	}
	return out
}
