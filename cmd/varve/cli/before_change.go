package cli

import (
	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/feature/catchup"
)

// beforeChange makes the request of a read from which a command computes a change. The node answers it only when it has
// caught up with the leader.
func beforeChange[T any](message *T) *connect.Request[T] { return beforeChangeIf(true, message) }

// beforeChangeIf is beforeChange if change is true, and else makes an ordinary request.
func beforeChangeIf[T any](change bool, message *T) *connect.Request[T] {
	r := connect.NewRequest(message)
	if change {
		r.Header().Set(api.LinearizableHeader, catchup.BeforeChange)
	}
	return r
}
