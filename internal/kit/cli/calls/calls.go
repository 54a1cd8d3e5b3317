// Package calls has the ways to call the API that commands share: requests and streams.
package calls

import (
	"context"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/kit/catchup"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// BeforeChange makes the request of a read from which a command computes a change. The node answers it only when it has
// caught up with the leader.
func BeforeChange[T any](message *T) *connect.Request[T] { return BeforeChangeIf(true, message) }

// BeforeChangeIf is BeforeChange if change is true, and else makes an ordinary request.
func BeforeChangeIf[T any](change bool, message *T) *connect.Request[T] {
	r := connect.NewRequest(message)
	if change {
		r.Header().Set(api.LinearizableHeader, catchup.BeforeChange)
	}
	return r
}

// AndPrint calls a method of the API, and prints the response.
func AndPrint[Q, R any, M interface {
	*R
	proto.Message
}](
	out *output.Printer, cmd *cobra.Command,
	method func(context.Context, *connect.Request[Q]) (*connect.Response[R], error), request *Q, human func(M),
) error {
	resp, err := method(cmd.Context(), connect.NewRequest(request))
	if err != nil {
		return err
	}
	return out.Print(M(resp.Msg), func() { human(resp.Msg) })
}

// LastAnswerTimeout is how long a command waits for an agent that may hang: `doctor`, and `status --wait` after its time
// is up.
const LastAnswerTimeout = 15 * time.Second
