// Package apisocket keeps the unix socket of the API open for the whole life of an agent.
package apisocket

import (
	"log/slog"
	"net"
	"sync"

	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/x/socket"
)

// Socket is the unix socket of the API. It opens at its first use, and stays open while the agent's parts
// start again. A client that connects meanwhile has to wait, but gets its answer.
type Socket struct {
	Path, Group, ReaderGroup string
	Logger                   *slog.Logger

	mu    sync.Mutex
	bound net.Listener // nil: not open
}

// Listen returns a listener for one server; closing it leaves the socket open. It fails if another agent
// answers on the socket.
func (s *Socket) Listen() (_ net.Listener, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bound == nil {
		s.bound, err = serving.Bind(s.Path, s.Group, s.ReaderGroup)
		if err != nil {
			return nil, err
		}
	}
	shared, err := serving.Share(s.bound)
	if err != nil {
		return nil, err
	}
	return socket.Keep(shared, s.Path, s.bindAgain, s.Logger), nil
}

// bindAgain replaces a socket whose file somebody has removed.
func (s *Socket) bindAgain() (net.Listener, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bound == nil {
		return nil, net.ErrClosed
	}
	next, err := serving.Bind(s.Path, s.Group, s.ReaderGroup)
	if err != nil {
		return nil, err
	}
	s.bound.(*net.UnixListener).SetUnlinkOnClose(false) // the path belongs to next
	s.bound.Close()
	s.bound = next
	return serving.Share(next)
}

// Close closes and removes the socket, if it is open.
func (s *Socket) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bound != nil {
		s.bound.Close()
		s.bound = nil
	}
}
