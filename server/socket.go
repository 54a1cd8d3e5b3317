package server

import (
	"context"
	"net"
	"net/http"

	"github.com/varve-net/varve/internal/feature/serving"
)

// Bind opens the unix socket at path, for its owner, for the members of group, and for those of readers, who
// may only read. Both groups may be "". It creates the directory if necessary. It replaces the socket of a
// dead agent, but fails if somebody answers on it. Clients can connect from now on, and wait until Serve is
// called.
func Bind(path, group, readers string) (net.Listener, error) {
	return serving.Bind(path, group, readers)
}

// Share makes another listener for a socket that Bind has opened. Closing it does not close the socket.
func Share(l net.Listener) (net.Listener, error) { return serving.Share(l) }

// ServeHTTP runs a server until ctx ends. Then it waits a moment for the calls to say why they end.
func ServeHTTP(ctx context.Context, h *http.Server, l net.Listener) error {
	return serving.ServeHTTP(ctx, h, l)
}
