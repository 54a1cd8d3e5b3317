// Package apiroute sends requests for Kubernetes' API server to one of its addresses that answers (ADR 129).
package apiroute

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"
)

// Config says how a Router connects.
type Config struct {
	// Host is the host and port in the pod's environment.
	Host string
	// Dial opens a TCP connection. Its dialer should use [Control].
	Dial DialFunc
	// Transport returns a new transport that connects with dial, and adds credentials to requests that have none. It must
	// verify the server's certificate for serverName, or for the request's host if serverName is empty.
	Transport func(serverName string, dial DialFunc) (http.RoundTripper, error)
}

// DialFunc is the type of [net.Dialer.DialContext].
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// Router is a transport that replaces the host of each request. It never repeats a request. A request that fails or
// is slow starts a search for another address. All methods are safe for concurrent use.
type Router struct {
	config Config

	mu        sync.Mutex
	hosts     []string         // from the user
	seen      []netip.AddrPort // the newest first
	file      string           // stores seen; empty: nothing is stored
	current   *route           // nil until the first search has ended
	searching chan struct{}    // closed when the running search ends; nil: none runs
	searched  time.Time        // when the last search began
	err       error            // of the last search
	lostAt    time.Time        // when the first of the failed searches in a row began
}

var _ http.RoundTripper = (*Router)(nil)

// New returns a Router. It connects at the first request.
func New(config Config) *Router { return &Router{config: config} }

// RoundTrip implements [http.RoundTripper].
func (r *Router) RoundTrip(request *http.Request) (*http.Response, error) {
	current, err := r.route(request.Context())
	if err != nil {
		if request.Body != nil {
			request.Body.Close()
		}
		return nil, err
	}
	slow := time.AfterFunc(patience, r.suspect)
	defer slow.Stop()
	request = request.Clone(request.Context())
	request.URL.Host = current.host
	request.Host = ""
	response, err := current.transport.RoundTrip(request)
	if err != nil || isFailure(response.StatusCode) {
		r.suspect()
	}
	return response, err
}

// route returns the route in use. Only the first search makes it wait.
func (r *Router) route(ctx context.Context) (*route, error) {
	r.mu.Lock()
	current := r.current
	r.mu.Unlock()
	if current != nil {
		return current, nil
	}
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-r.startSearch():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil {
		return nil, r.err
	}
	return r.current, nil
}

// suspect starts a search, unless one has just begun.
func (r *Router) suspect() {
	r.mu.Lock()
	due := time.Since(r.searched) >= patience
	r.mu.Unlock()
	if due {
		r.startSearch()
	}
}
