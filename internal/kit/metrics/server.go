package metrics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

const (
	// maxScrapes is how many scrapes run at once. Others get an error, and can try again.
	maxScrapes = 4
	// requestTimeout is how long reading or answering one request may take.
	requestTimeout = 10 * time.Second
	closeGrace     = time.Second
)

// Server answers /metrics, /healthz, /readyz and /livez over TCP, without authentication.
type Server struct {
	http  *http.Server
	addr  net.Addr
	ended chan struct{}
}

// Serve starts a server on an address such as 127.0.0.1:9962. The caller must call Close.
func (m *Metrics) Serve(config net.ListenConfig, addr string) (*Server, error) {
	return listenAndServe(config, addr, handler(m.registry, m.Health, m.readiness, m.logger), m.logger)
}

// Serve starts a server for any registry of metrics, and any health check.
func Serve(addr string, registry *prometheus.Registry, health func() error, logger *slog.Logger) (*Server, error) {
	return listenAndServe(net.ListenConfig{}, addr, handler(registry, health, health, logger), logger)
}

func listenAndServe(config net.ListenConfig, addr string, pages http.Handler, logger *slog.Logger) (*Server, error) {
	l, err := config.Listen(context.Background(), "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("prometheus-serve-addr %s: %w; choose an address of this host and a free port", addr, err)
	}
	errorLog := slog.NewLogLogger(logger.Handler(), slog.LevelWarn)
	s := &Server{
		http: &http.Server{
			Handler:     pages,
			ReadTimeout: requestTimeout, WriteTimeout: requestTimeout, IdleTimeout: 2 * time.Minute,
			ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
		},
		addr: l.Addr(), ended: make(chan struct{}),
	}
	go func() {
		defer close(s.ended)
		if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			errorLog.Printf("the server for metrics has failed: %v", err)
		}
	}()
	logger.Info("serving metrics without authentication", "address", s.addr.String())
	return s, nil
}

func handler(registry *prometheus.Registry, health, ready func() error, logger *slog.Logger) http.Handler {
	mux := http.NewServeMux()
	// If one metric cannot be read, the others are still sent.
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{
		ErrorLog:      slog.NewLogLogger(logger.Handler(), slog.LevelWarn),
		ErrorHandling: promhttp.ContinueOnError, Registry: registry,
		MaxRequestsInFlight: maxScrapes, Timeout: requestTimeout, EnableOpenMetrics: true,
	}))
	// For liveness probes. It does not look at the health, since a restart does not repair, for example, a
	// full disk.
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	for path, check := range map[string]func() error{"/healthz": health, "/readyz": ready} {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			if err := check(); err != nil {
				w.WriteHeader(http.StatusServiceUnavailable)
				fmt.Fprintln(w, err)
				return
			}
			fmt.Fprintln(w, "ok")
		})
	}
	return mux
}

// Addr is the address on which the server listens.
func (s *Server) Addr() net.Addr { return s.addr }

// Close stops the server. Requests that still run after a second are cut off.
func (s *Server) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeGrace)
	defer cancel()
	err := s.http.Shutdown(ctx)
	if err != nil {
		err = s.http.Close()
	}
	<-s.ended
	return err
}
