package report

import (
	"cmp"
	"context"
	"errors"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// update is a message U of a stream that ends with a result R.
type update[U, R any] interface {
	*U
	GetProgress() *varvev1.FlowProgress
	GetResult() *R
}

// AskWithProgress asks a question about flows, and draws a progress bar meanwhile.
func AskWithProgress[R, Q, U any, P update[U, R]](
	ctx context.Context, out *output.Printer, req *Q,
	streaming func(context.Context, *connect.Request[Q]) (*connect.ServerStreamForClient[U], error),
) (*connect.Response[R], error) {
	stream, err := streaming(ctx, connect.NewRequest(req))
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	bar := out.NewBar("")
	defer bar.Clear()
	for stream.Receive() {
		u := P(stream.Msg())
		if u.GetResult() != nil {
			return connect.NewResponse(u.GetResult()), nil
		}
		progress := u.GetProgress()
		bar.What = "nodes, " + human.Plural(int(progress.GetFlowsRead()), "flow") + " read here"
		bar.Set(int(progress.GetNodesDone()), int(progress.GetNodes()))
	}
	return nil, cmp.Or(stream.Err(), errors.New("the agent's answer has ended without a result"))
}
