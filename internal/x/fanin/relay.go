package fanin

import (
	"context"

	"connectrpc.com/connect"
)

// Relay makes a call, and passes on its answers until they end.
func Relay[Q, T any](
	ctx context.Context, call func(context.Context, *connect.Request[Q]) (*connect.ServerStreamForClient[T], error),
	request *Q, send func(*T) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := call(ctx, connect.NewRequest(request))
	if err != nil {
		cancel()
		return err
	}
	defer func() { cancel(); _ = stream.Close() }() // without cancel, Close waits for the end of the answers
	for stream.Receive() {
		if err := send(stream.Msg()); err != nil {
			return err
		}
	}
	return stream.Err()
}
