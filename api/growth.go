package api

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/x/socket"
)

// awaitGrowth repeats a change that the agent has put off, because its BPF maps must grow first. The agent starts its
// parts again for that.
func awaitGrowth(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		resp, err := next(ctx, request)
		if !isGrowing(err) {
			return resp, err
		}
		var p backoff
		for isRestarting(err) && p.wait(ctx, err) {
			resp, err = next(ctx, request)
		}
		return resp, err
	}
}

func isGrowing(err error) bool {
	ce, ok := errors.AsType[*connect.Error](err)
	return ok && ce.Meta().Get(socket.GrowingHeader) != ""
}

// isRestarting reports whether a call has failed as calls do while the maps grow.
func isRestarting(err error) bool {
	answered := connect.IsWireError(err) && !isStopping(err) && !isUntouched(err)
	return err != nil && !answered
}
