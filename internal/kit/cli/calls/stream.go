package calls

import (
	"context"
	"errors"
	"fmt"
	"io"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/output"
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

// PrintLine prints a message of a stream. In the table format it prints line, otherwise the whole message.
func PrintLine(out *output.Printer, m proto.Message, line string) error {
	if out.Format != output.Table {
		return out.PrintItem(m)
	}
	_, err := fmt.Fprintln(out.Stdout, line)
	return err
}

// ReadLog calls fn for each record that req selects.
func ReadLog(ctx context.Context, c *api.Client, req *varvev1.ReadRequest, fn func(*varvev1.Record) error) error {
	stream, err := c.Log.Read(ctx, connect.NewRequest(req))
	if err != nil {
		return err
	}
	return Receive(ctx, stream, false, fn)
}
