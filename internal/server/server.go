package server

import (
	"context"
	"crypto/x509"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/varve-net/varve/api/apilevel"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/clustermesh"
	"github.com/varve-net/varve/internal/events"
	"github.com/varve-net/varve/internal/events/logapi"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Server answers the API.
type Server struct {
	// Config may change until the first call of a method.
	Config
	wired func() *wiring
}

// wiring has all that a Server makes from its Config.
type wiring struct {
	api        *feature.API
	http       *http.Server
	handler    http.Handler // handles requests after the authentication
	endStreams context.CancelFunc
}

// New makes a server that is ready to Serve. That of a recorder needs no Projector, Endpoints, Kernel or Monitor.
func New(cfg Config) *Server {
	if cfg.Node == recorded.Node && !cfg.Archive {
		err := apierr.FailedPrecondition("%s", middleware.NoDatapath)
		cfg.Projector, cfg.Endpoints = NoProjector{View: cfg.Log.View}, NoEndpoints{Err: err}
		cfg.Kernel, cfg.Monitor = NoKernel{Err: err}, NoKernel{Err: err}
	}
	s := &Server{Config: cfg}
	s.wired = sync.OnceValue(func() *wiring {
		streams, endStreams := context.WithCancel(context.Background())
		w := &wiring{api: newAPI(s.Config, s.handlerFor), endStreams: endStreams}
		w.handler = routes(streams, w.api)
		w.http = serving.NewHTTP(w.handler, w.api.Access, s.Logger)
		return w
	})
	return s
}

// Provided returns the values that the features have provided.
func (s *Server) Provided() *feature.Shared { return s.wired().api.Shared }

// ServeJoins answers machines that want to join, clusters that want to connect, and BGP speakers, until ctx ends. l must accept the
// TLS connections that have negotiated the protocol port.Join.
func (s *Server) ServeJoins(ctx context.Context, l net.Listener) error {
	h := &http.Server{Handler: serving.LogPanics(s.wired().api.JoinMux, s.Logger), ReadHeaderTimeout: 10 * time.Second}
	return serving.ServeHTTP(ctx, h, middleware.HideTLS(l))
}

// ServeNATS answers NATS clients until ctx ends. l is the port's listener for them. Each request becomes a call in
// plain JSON with a reader's rights, so the API alone decides what a client sees (ADR 99).
func (s *Server) ServeNATS(ctx context.Context, l net.Listener) error {
	return events.ServeNATS(ctx, l, serving.ErrStopping, func(c net.Conn) events.NATSClient {
		p := &access.Peer{Certificate: access.CertificateOf(c), ReadOnly: true}
		return events.HTTPClient(p, s.wired().api.Access, s.handlerFor(p))
	})
}

// Serve answers calls until ctx ends.
func (s *Server) Serve(ctx context.Context) error {
	return serving.ServeHTTP(ctx, s.wired().http, s.Listener)
}

// Finish accepts no new calls, ends all streams, and waits a moment for the other running calls.
func (s *Server) Finish() {
	s.wired().endStreams()
	grace, cancel := context.WithTimeout(context.Background(), serving.ShutdownGrace)
	defer cancel()
	_ = s.wired().http.Shutdown(grace) // the remaining calls end with the context of Serve
}

// HandlerFor returns a handler of the API for a caller whom the agent itself has authenticated. It asks lookup at each
// request, and each second while a call runs.
func (s *Server) HandlerFor(lookup func() (Actor, error)) http.Handler {
	return s.handlerFor(&access.Peer{Lookup: lookup})
}

// handlerFor returns a handler that serves requests with the rights of p. If p has a certificate, the handler looks it up in
// the log at each request.
func (s *Server) handlerFor(p *access.Peer) http.Handler {
	h := serving.LogPanics(s.wired().api.Access.Authenticate(s.wired().handler), s.Logger)
	h = apilevel.Announce(h)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(access.WithPeer(r.Context(), p)))
	})
}

// ServeRemote answers calls over TCP until ctx ends. The connections of l must be *tls.Conn, on which the
// client has shown a valid certificate of the cluster.
func (s *Server) ServeRemote(ctx context.Context, l net.Listener) error {
	h := serving.NewHTTP(s.wired().handler, s.wired().api.Access, s.Logger)
	h.Protocols.SetHTTP2(true)
	return serving.ServeHTTP(ctx, h, l)
}

// ServeClusters answers nodes of other clusters, until ctx ends. l must accept the TLS connections that have
// negotiated the protocol port.Mesh.
func (s *Server) ServeClusters(ctx context.Context, l net.Listener) error {
	return s.wired().api.Use[*clustermesh.Exporter]().Serve(ctx, l)
}

// CheckCluster returns nil if the certificates belong to a node of a connected cluster.
func (s *Server) CheckCluster(shown []*x509.Certificate) error {
	return s.wired().api.Use[*clustermesh.Exporter]().CheckCluster(shown)
}

// RunChecks runs all checks, and stores the results for Health.
func (s *Server) RunChecks(ctx context.Context) { s.wired().api.Checker.Update(ctx) }

// WatchHealth calls RunChecks at regular intervals, until ctx ends.
func (s *Server) WatchHealth(ctx context.Context) { s.wired().api.Checker.Watch(ctx) }

// Health returns the last result of each check by name: nil or an error. It returns at once.
func (s *Server) Health() map[string]error { return s.wired().api.Checker.Results() }

// AwaitBackup waits until an operator confirms that the state directory is a restored backup. Until then, every other call
// gets the prompt's error.
// AwaitBackup uses only Listener, Logger and the groups of c, and it closes Listener.
func AwaitBackup(ctx context.Context, c Config, p epoch.Prompt) (epoch.Confirmation, error) {
	return logapi.AwaitBackup(ctx, c.Listener, localAccess(c), c.Logger, p)
}
