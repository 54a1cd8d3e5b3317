// Package serving opens the unix socket of an API, and runs its HTTP server. The agent and the DNS proxy both use it.
package serving

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/apilevel"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// ShutdownGrace is how long unary calls may still run when the server stops.
const ShutdownGrace = 2 * time.Second

// maxStreams is how many calls of one connection can run at the same time.
const maxStreams = 1000

// NewHTTP makes a server for the listener of Bind. Only callers whom auth lets in reach h. It supports HTTP/1 and HTTP/2
// without TLS.
func NewHTTP(h http.Handler, auth access.Authenticator, logger *slog.Logger) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:           countCalls(apilevel.Announce(LogPanics(auth.Authenticate(h), logger))),
		ConnContext:       auth.Identify,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		Protocols:         protocols,
		ReadHeaderTimeout: 10 * time.Second,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
}

// LogPanics logs a panic of a handler. The panic ends only this call.
func LogPanics(h http.Handler, logger *slog.Logger) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if p := recover(); p != nil {
				if p != http.ErrAbortHandler { //nolint:errorlint // package http compares it in the same way
					logger.Error("a call failed because of a bug in varve; please report it",
						"call", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
				}
				panic(http.ErrAbortHandler)
			}
		}()
		h.ServeHTTP(w, r)
	})
}

// ServeHTTP runs a server of NewHTTP until ctx ends. Then it waits a moment for the calls to say why they end.
func ServeHTTP(ctx context.Context, h *http.Server, l net.Listener) error {
	return serveHTTP(ctx, h, l, ShutdownGrace)
}

func serveHTTP(ctx context.Context, h *http.Server, l net.Listener, wait time.Duration) error {
	// With this cause, handlers can distinguish a stopping server from a disconnected client.
	serving, end := context.WithCancelCause(context.WithoutCancel(ctx))
	defer end(ErrStopping)
	stop := context.AfterFunc(ctx, func() {
		end(ErrStopping)
		grace, cancel := context.WithTimeout(context.Background(), wait)
		defer cancel()
		if err := h.Shutdown(grace); err != nil {
			// Streams never end by themselves.
			h.Close()
		}
	})
	defer stop()
	calls := new(runningCalls)
	h.BaseContext = func(net.Listener) context.Context { return calls.in(serving) }
	if err := h.Serve(l); err != nil && !errors.Is(err, http.ErrServerClosed) {
		h.SetKeepAlivesEnabled(false) // clients must connect again, to whoever listens now
		return fmt.Errorf("api: %w", err)
	}
	<-ctx.Done() // after Finish, the running calls need their context
	calls.wait(wait)
	return nil
}

// ErrStopping is the error for open calls when the server stops. An append that gets this error may or
// may not have been recorded.
var ErrStopping = connect.NewError(connect.CodeUnavailable, errors.New(socket.Stopping))

// runningCalls counts the calls of an HTTP server. http.Server.Shutdown cannot tell when they have ended: it also waits
// a second for each idle connection with HTTP/2.
type runningCalls struct{ n atomic.Int64 }

type runningCallsKey struct{}

// in returns a context for the server in which countCalls finds c.
func (c *runningCalls) in(ctx context.Context) context.Context {
	return context.WithValue(ctx, runningCallsKey{}, c)
}

// wait returns when no call runs, or after limit.
func (c *runningCalls) wait(limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	for c.n.Load() > 0 {
		if !timing.Sleep(ctx, time.Millisecond) {
			return
		}
	}
}

func countCalls(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, ok := r.Context().Value(runningCallsKey{}).(*runningCalls); ok {
			c.n.Add(1)
			defer c.n.Add(-1)
		}
		h.ServeHTTP(w, r)
	})
}
