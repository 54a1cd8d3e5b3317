// Package exit has the exit codes, and turns an error into a message and an exit code.
package exit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
)

// Exit codes. Package report gives those of an answer, and it alone gives 4.
const (
	Yes     = 0
	No      = 1
	Usage   = 2
	Failure = 3
)

// Error ends the command with this exit code. err is printed, unless it is nil.
type Error struct {
	Code int
	Err  error
}

func (e *Error) Error() string {
	if e.Err == nil {
		return ""
	}
	return e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }

// Nof returns the answer no, with a message.
func Nof(format string, args ...any) error {
	return &Error{Code: No, Err: fmt.Errorf(format, args...)}
}

// Usagef returns an error for a mistake in the command line.
func Usagef(format string, args ...any) error {
	return &Error{Code: Usage, Err: fmt.Errorf(format, args...)}
}

// joinedError is what errors.Join returns.
type joinedError interface{ Unwrap() []error }

// Explain returns the message for the user about an error, and the exit code. Only this function decides how
// the agent's errors are reported.
func Explain(ctx context.Context, err error) (string, int) {
	if joined, ok := err.(joinedError); ok {
		return explainAll(ctx, joined.Unwrap())
	}
	var exit *Error
	var servers *api.ServersError
	var old *api.OldAgentError
	var dial *api.DialError
	var ce *connect.Error
	switch {
	case errors.As(err, &exit):
		return exit.Error(), exit.Code
	case ctx.Err() != nil:
		return "interrupted", Failure
	case errors.As(err, &servers):
		causes, _ := explainAll(ctx, servers.Causes)
		return causes + "\n" + servers.Summary(), Failure
	case errors.As(err, &old):
		return old.Error(), Failure
	case errors.As(err, &dial):
		return explainDial(dial, runtime.GOOS), Failure
	case errors.As(err, &ce):
		return explainCall(err, ce)
	default:
		return err.Error(), Failure
	}
}

// explainAll explains several errors, and returns the highest exit code.
func explainAll(ctx context.Context, errs []error) (string, int) {
	var lines []string
	worst := Yes
	for _, err := range errs {
		message, code := Explain(ctx, err)
		if message != "" {
			lines = append(lines, message)
		}
		worst = max(worst, code)
	}
	return strings.Join(lines, "\n"), worst
}

func explainDial(e *api.DialError, goos string) string {
	if e.Remote {
		if errors.As(e, new(syscall.Errno)) || errors.Is(e, context.DeadlineExceeded) {
			return fmt.Sprintf("%v; does an agent run there, and do firewalls let its port through?", e)
		}
		if errors.Is(e, trust.ErrOtherAuthority) {
			return fmt.Sprintf("%v; check --server, or ask an admin for a new certificate if the cluster has another CA now", e)
		}
		return e.Error() // the server has a wrong certificate, or its name is unknown
	}
	if goos != "linux" {
		return fmt.Sprintf("%v; agents run only on Linux, so give --server, --context or --log", e)
	}
	if errors.Is(e, fs.ErrPermission) {
		return fmt.Sprintf("%v; run as root or as a member of the group varve", e)
	}
	return fmt.Sprintf("%v; is the agent running? start it with `varve agent` or give --socket", e)
}

func explainCall(err error, ce *connect.Error) (string, int) {
	if pes := api.PolicyErrors(err); len(pes) > 0 {
		slices.SortStableFunc(pes, func(x, y *varvev1.PolicyError) int { return cmp.Compare(x.Line, y.Line) })
		var lines []string
		for _, pe := range pes {
			lines = append(lines, PolicyErrorLine(pe))
		}
		return strings.Join(lines, "\n"), No
	}
	// The wrapping error has the context, such as the name of a policy. Keep it.
	message := ce.Message()
	if before, ok := strings.CutSuffix(err.Error(), ce.Error()); ok {
		message = before + message
	}
	if ce.Code() == connect.CodeUnavailable && !connect.IsWireError(err) {
		return "the agent hangs or has ended (" + message + "); its log tells more. If you sent a change, it may still take effect", Failure
	}
	switch ce.Code() {
	case connect.CodeNotFound, connect.CodeAlreadyExists, connect.CodeAborted, connect.CodeFailedPrecondition:
		return message, No
	case connect.CodeInvalidArgument, connect.CodeOutOfRange:
		return message, Usage
	case connect.CodePermissionDenied, connect.CodeUnauthenticated:
		// The agent's message already says who may use the socket, or who may append what.
		return message, Failure
	case connect.CodeUnimplemented:
		return message + "; is the agent of another version? compare `varve version` with `varve status`", Failure
	case connect.CodeUnavailable:
		return message + "; `varve status` and the agent's log tell more", Failure
	default:
		return message, Failure
	}
}

// PolicyErrorLine returns "file:line: path: problem; remedy", in the format of policy.FieldError.
func PolicyErrorLine(e *varvev1.PolicyError) string {
	return FindingLine(e.GetSource(), e.GetLine(), e.GetPath(), e.GetProblem(), e.GetRemedy())
}

// FindingLine is like PolicyErrorLine for any finding in a file. It leaves out the parts that are empty.
func FindingLine(source string, line uint32, path, problem, remedy string) string {
	var b strings.Builder
	if source != "" {
		b.WriteString(source)
		if line > 0 {
			fmt.Fprintf(&b, ":%d", line)
		}
		b.WriteString(": ")
	} else if line > 0 {
		fmt.Fprintf(&b, "line %d: ", line)
	}
	if path != "" {
		b.WriteString(path + ": ")
	}
	b.WriteString(problem)
	if remedy != "" {
		b.WriteString("; " + remedy)
	}
	return b.String()
}
