package calls

import (
	"context"
	"errors"
	"io"

	"connectrpc.com/connect"
	"github.com/varve-net/varve/internal/x/progress"
)

// WriteStream writes the pieces of a file as they arrive, and closes the stream.
func WriteStream[T any, M interface {
	*T
	GetData() []byte
}](w io.Writer, stream *connect.ServerStreamForClient[T]) error {
	defer func() { _ = stream.Close() }()
	for written := 0; stream.Receive(); {
		n, err := w.Write(M(stream.Msg()).GetData())
		if err != nil {
			return err
		}
		written += n
		progress.Report("KiB received", written>>10, 0)
	}
	return stream.Err()
}

// Receive calls fn for each message of a stream, and closes the stream. If follows is set, an end of the stream is an
// error, unless the user has ended the command.
func Receive[T any](ctx context.Context, stream *connect.ServerStreamForClient[T], follows bool, fn func(*T) error) error {
	defer func() { _ = stream.Close() }()
	for stream.Receive() {
		if err := fn(stream.Msg()); err != nil {
			return err
		}
	}
	if follows {
		return StreamEnd(ctx, stream.Err())
	}
	return stream.Err()
}

// StreamEnd returns the error for an endless stream that has ended. It returns nil after Ctrl-C.
func StreamEnd(ctx context.Context, err error) error {
	select {
	case <-ctx.Done():
		return nil
	default:
	}
	if err == nil {
		return errors.New("the agent ended the stream; it is stopping")
	}
	return err
}
