package redact

import (
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/verdict"
)

// errForeign is the same for all foreign connections, so that it does not tell which ends exist.
func errForeign(l *tenant.Limit) error {
	return access.Denied("you see only %s, and no end of this connection was there at that time; name one as NAMESPACE/NAME", l)
}

// connectionRequest is a request about one connection.
type connectionRequest interface {
	GetFrom() string
	GetTo() string
}

// failure returns what the reader may see of a handler's error. It has no details.
func failure(l *tenant.Limit, req any, err error) error {
	code, text := connect.CodeOf(err), apierr.Message(err)
	ownFrom, ownTo := false, false
	_, isReach := req.(*varvev1.ListReachRequest) // its handler refuses foreign ends
	if ends, ok := req.(connectionRequest); ok && !isReach {
		ownFrom, ownTo = present(l).mayOwn(ends.GetFrom()), present(l).mayOwn(ends.GetTo())
		if code == connect.CodeNotFound && !ownFrom && !ownTo {
			return errForeign(l)
		}
	}
	absent, isAbsent := errors.AsType[*audit.AbsentError](err)
	_, isReplay := req.(*varvev1.AuditReplayRequest)
	switch {
	case isAbsent:
		text = absence(absent, text, ownFrom && ownTo)
	case code == connect.CodeInvalidArgument && isReplay: // it is about the caller's own files
		return err
	case code == connect.CodeUnavailable:
		text = "the agent cannot answer now, so try again; an admin who asks the same sees why"
	case !slices.Contains(aboutTheRequest, code):
		text = "the agent has failed to answer; an admin who asks the same sees why"
	}
	return connect.NewError(code, errors.New(text))
}

// aboutTheRequest are the codes of errors that name only what the caller has given, nodes, and revisions.
var aboutTheRequest = []connect.Code{
	connect.CodeInvalidArgument, connect.CodeNotFound, connect.CodeOutOfRange, connect.CodeFailedPrecondition, connect.CodeResourceExhausted,
	connect.CodeCanceled, connect.CodeDeadlineExceeded, connect.CodePermissionDenied, connect.CodeUnimplemented,
}

// absence words an AbsentError without its event. whole is its text, whose suggestions the handler has limited.
func absence(absent *audit.AbsentError, whole string, ownEnds bool) string {
	text := absent.Err.Error()
	// A missing party has the name that was asked for. A missing port or family has that of a pod.
	if !errors.Is(absent, verdict.ErrParty) && !ownEnds {
		text = fmt.Sprintf("an end or the port does not exist at revision %d", absent.At)
		whole = text
	}
	if absent.LastSeen == 0 {
		return whole
	}
	return fmt.Sprintf("%s; ask with --at %d", text, absent.LastSeen)
}
