package agent

import (
	"net"
	"sync"

	"github.com/varve-net/varve/server"
)

// apiSocket is the unix socket of the API. It opens at its first use, and stays open while the agent's parts
// start again. A client that connects meanwhile has to wait, but gets its answer.
type apiSocket struct {
	path, group, readers string

	mu    sync.Mutex
	bound net.Listener // nil: not open
}

// listen returns a listener for one server; closing it leaves the socket open. It fails if another agent
// answers on the socket.
func (s *apiSocket) listen() (_ net.Listener, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bound == nil {
		if s.bound, err = server.Bind(s.path, s.group, s.readers); err != nil {
			return nil, err
		}
	}
	return server.Share(s.bound)
}

// close closes and removes the socket, if it is open.
func (s *apiSocket) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bound != nil {
		s.bound.Close()
		s.bound = nil
	}
}
