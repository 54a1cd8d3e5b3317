package redact

import (
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/internal/feature/serving/access"
	"github.com/varve-net/varve/internal/feature/tenant"
	"github.com/varve-net/varve/server/internal/apierr"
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
	s, code, text := present(l), connect.CodeOf(err), apierr.Message(err)
	var asked []string
	if ends, ok := req.(connectionRequest); ok {
		asked = []string{bareName(ends.GetFrom()), bareName(ends.GetTo())}
		if code == connect.CodeNotFound && !slices.ContainsFunc(asked, s.owns) {
			return errForeign(l)
		}
	}
	if absent, ok := errors.AsType[*audit.AbsentError](err); ok && (absent.LastSeen != 0 || !s.clean(text, asked...)) {
		text = absence(s, absent, asked)
	}
	switch code {
	case connect.CodeUnknown, connect.CodeInternal, connect.CodeDataLoss:
		text = "the agent has failed to answer; an admin who asks the same sees why"
	case connect.CodeInvalidArgument:
		if _, isReplay := req.(*varvev1.AuditReplayRequest); isReplay { // it is about the caller's own files
			return err
		}
		fallthrough
	default:
		if !s.clean(text, asked...) {
			text = "there is no answer, for a reason outside your namespaces; an admin who asks the same sees it"
		}
	}
	return connect.NewError(code, errors.New(text))
}

// absence words an AbsentError without its event and without suggestions.
func absence(s sight, absent *audit.AbsentError, asked []string) string {
	text := absent.Err.Error()
	if !s.clean(text, asked...) {
		text = fmt.Sprintf("an end or the port does not exist at revision %d", absent.At)
	}
	if absent.LastSeen == 0 {
		return text
	}
	return fmt.Sprintf("%s; ask with --at %d", text, absent.LastSeen)
}
