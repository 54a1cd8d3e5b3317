package api

import (
	"errors"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api/apilevel"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/socket"
)

// OldAgentError says that an agent is older than the last release. See [WithReleaseCheck].
type OldAgentError = apilevel.OldAgentError

// isOldAgent reports whether err has an OldAgentError.
func isOldAgent(err error) bool { return errors.As(err, new(*OldAgentError)) }

// isStopping returns whether err says that the agent stops or restarts.
func isStopping(err error) bool {
	var ce *connect.Error
	return errors.As(err, &ce) && connect.IsWireError(err) && ce.Message() == socket.Stopping
}

// PolicyErrors returns the errors in policies that Apply or Append refused, in the order of the manifest. It
// returns none for other kinds of errors.
func PolicyErrors(err error) []*varvev1.PolicyError {
	var out []*varvev1.PolicyError
	for _, d := range details(err) {
		if pe, ok := d.(*varvev1.PolicyError); ok {
			out = append(out, pe)
		}
	}
	return out
}

// details returns the additional messages in an error, except for types that this version does not know.
func details(err error) []proto.Message {
	var ce *connect.Error
	if !errors.As(err, &ce) {
		return nil
	}
	var out []proto.Message
	for _, d := range ce.Details() {
		if m, err := d.Value(); err == nil {
			out = append(out, m)
		}
	}
	return out
}
