package kubernetes

import (
	"context"
	"io"
	"net"
)

// tunnel is a connection whose other end a function serves. If that function fails, reads and writes return its error.
type tunnel struct {
	net.Conn
	cancel context.CancelFunc
	failed chan struct{} // closed after err is set
	err    error
}

// newTunnel starts serve, whose context ends only when the tunnel is closed.
func newTunnel(ctx context.Context, serve func(context.Context, io.ReadWriter) error) net.Conn {
	local, remote := net.Pipe()
	t := &tunnel{Conn: local, failed: make(chan struct{})}
	ctx, t.cancel = context.WithCancel(context.WithoutCancel(ctx))
	go func() {
		defer remote.Close()
		t.err = serve(ctx, remote)
		if t.err != nil {
			close(t.failed)
		}
	}()
	return t
}

func (t *tunnel) Read(p []byte) (int, error) {
	n, err := t.Conn.Read(p)
	return n, t.explain(err)
}

func (t *tunnel) Write(p []byte) (int, error) {
	n, err := t.Conn.Write(p)
	return n, t.explain(err)
}

func (t *tunnel) Close() error {
	t.cancel()
	return t.Conn.Close()
}

func (t *tunnel) explain(err error) error {
	select {
	case <-t.failed:
		if err != nil {
			return t.err
		}
	default:
	}
	return err
}
