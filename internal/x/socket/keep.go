package socket

import (
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// checkEvery is how long a listener waits at most for a connection before it looks for its file.
const checkEvery = 500 * time.Millisecond

// Kept is a listener that binds its unix socket again if somebody removes the file. Only one goroutine may call Accept.
type Kept struct {
	path   string
	bind   func() (net.Listener, error)
	logger *slog.Logger
	warned bool // the last bind has failed

	mu       sync.Mutex
	listener *net.UnixListener
	closed   bool
}

// Keep takes over l, which listens at path. bind must return a *net.UnixListener for the same path, or net.ErrClosed if
// the socket is no longer wanted.
func Keep(l net.Listener, path string, bind func() (net.Listener, error), logger *slog.Logger) *Kept {
	return &Kept{path: path, bind: bind, logger: logger, listener: l.(*net.UnixListener)}
}

func (k *Kept) current() *net.UnixListener {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.listener
}

// Accept implements net.Listener.
func (k *Kept) Accept() (net.Conn, error) {
	for {
		l := k.current()
		if err := l.SetDeadline(time.Now().Add(timing.UntilTick(checkEvery))); err != nil {
			return nil, err
		}
		if c, err := l.Accept(); !errors.Is(err, os.ErrDeadlineExceeded) {
			return c, err
		}
		if _, err := os.Lstat(k.path); errors.Is(err, fs.ErrNotExist) && !strings.HasPrefix(k.path, "@") {
			k.bindAgain()
		}
	}
}

func (k *Kept) bindAgain() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closed {
		return
	}
	next, err := k.bind()
	switch {
	case err == nil:
		k.listener.SetUnlinkOnClose(false) // the path belongs to next
		k.listener.Close()
		k.listener = next.(*net.UnixListener)
		k.logger.Warn("somebody removed the socket; it is open again", "socket", k.path)
	case !k.warned && !errors.Is(err, net.ErrClosed):
		k.logger.Error("somebody removed the socket, and it could not be opened; it is tried again", "socket", k.path, "error", err)
	}
	k.warned = err != nil
}

// Addr implements net.Listener.
func (k *Kept) Addr() net.Addr { return k.current().Addr() }

// Close implements net.Listener.
func (k *Kept) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.closed = true
	return k.listener.Close()
}

// Release is Close, but leaves the path to another process.
func (k *Kept) Release() error {
	k.current().SetUnlinkOnClose(false)
	return k.Close()
}
