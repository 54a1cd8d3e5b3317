//go:build linux

package proxy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/proxy/l7"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// The code in process*.go is the process with a node's proxies: for DNS, and for HTTP requests and TLS. It has their
// unix socket for the agent and for users, and their metrics.

// StateDir is the proxy's directory in the agent's state directory.
const StateDir = "dns"

// RequestsDir is the directory of the log of requests, in StateDir.
const RequestsDir = "requests"

// ProcessConfig has the settings of the process.
type ProcessConfig struct {
	dns.Config
	// Socket is the path of the proxy's unix socket. Only root may use it, because calls there can change
	// which addresses are open. For other users, the agent forwards calls.
	Socket string
	// PrometheusServeAddr is the TCP address of /metrics and /healthz. Empty: none.
	PrometheusServeAddr string
	// Ready, if set, is closed when the proxy answers questions.
	Ready chan<- struct{}
	// Linger is for a supervisor that runs the old and the new proxy side by side, and restarts each one that ends. If it
	// is not 0, the proxy stands by after a handover. When it is told to stop, it serves for at most this long.
	Linger time.Duration
}

// RunProcess runs the proxies until ctx ends or a part fails. Open addresses stay in the kernel in any case.
func RunProcess(ctx context.Context, cfg ProcessConfig) error {
	defer tuneGC(ctx)()
	if cfg.Linger > 0 {
		return linger(ctx, cfg)
	}
	return run(ctx, cfg, make(chan struct{}))
}

// run closes over when it has handed over to another proxy, and returns when its last connection has ended.
func run(ctx context.Context, cfg ProcessConfig, over chan struct{}) (err error) {
	defer func() {
		if err != nil {
			err = errors.Join(err, link.NoteFailure(cfg.StateDir, err))
		}
	}()
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	started, err := LockStartup(ctx, cfg.StateDir)
	if err != nil {
		return err
	}
	defer started()
	before, err := findOldProxy(ctx, &cfg)
	if err != nil {
		return err
	}
	bind := serving.Bind
	if before != nil {
		cfg.TakeOver, bind = before.takeOver, serving.Replace
	}
	proxy, err := dns.Open(ctx, cfg.Config, registry)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, proxy.Close()) }()
	requests, web, err := openRequests(ctx, &cfg, registry)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, web.Close(), requests.Close()) }()
	proxyMap, err := pins.MapID(cfg.PinDir, "proxy")
	if err != nil {
		return err
	}
	bound, err := bind(cfg.Socket, "", "")
	if err != nil {
		return err
	}
	listener := socket.Keep(bound, cfg.Socket, func() (net.Listener, error) { return bindAgain(&cfg) }, cfg.Logger)
	defer listener.Close()
	// The agent may have written new rules after the proxy read them, and could not report it before the
	// socket was open.
	if err := proxy.Load(ctx); err != nil {
		cfg.Logger.Debug("there are no rules yet; they are read when the agent has written them", "error", err)
	}
	started() // from now on, the next proxy can find this one at the socket
	closeMetrics := func() error { return nil }
	if cfg.PrometheusServeAddr != "" {
		srv, err := metrics.Serve(cfg.PrometheusServeAddr, registry, proxy.Health, cfg.Logger)
		if err != nil {
			return err
		}
		closeMetrics = sync.OnceValue(srv.Close)
		defer func() { err = errors.Join(err, closeMetrics()) }()
	}
	if err := link.NoteFailure(cfg.StateDir, nil); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	served := &proxyServer{Proxy: proxy, web: web, next: NewLinkClient(cfg.Socket), release: func() {
		close(over)
		requests.Share()
		// The next proxy has its own socket at this path.
		_ = errors.Join(listener.Release(), closeMetrics())
	}}
	mux := processHandler(served, requests)
	if cfg.Linger > 0 {
		mux.HandleFunc(lingersPath, func(http.ResponseWriter, *http.Request) {})
	}
	srv := serving.NewHTTP(mux, access.Authenticator{UID: uint32(os.Geteuid())}, cfg.Logger)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return proxy.Run(ctx) })
	g.Go(func() error { return web.Run(ctx) })
	g.Go(func() error { return requests.Run(ctx) })
	g.Go(func() error {
		err := serving.ServeHTTP(ctx, srv, listener)
		if errors.Is(err, net.ErrClosed) {
			err = nil
		}
		return err
	})
	g.Go(func() error { return watchLosses(ctx, &cfg, proxyMap, proxy.Health) })
	g.Go(func() error { return watchDir(ctx, cfg.StateDir) })
	g.Go(func() error { return watchDir(ctx, filepath.Join(cfg.StateDir, lockFile)) }) // a mount of the directory would move with it
	g.Go(func() error {
		select {
		case <-ctx.Done():
			return nil
		case <-over:
		}
		cfg.Logger.Info("another process is taking over; this one ends when it has answered its open questions")
		if cfg.Linger > 0 { // the supervisor will not wait for the last connection
			g.Go(func() error { web.Drain(ctx); return nil })
		}
		drained, cancel := context.WithTimeout(ctx, drainLimit)
		defer cancel()
		proxy.Drain(drained)
		defer stop()
		return web.HandOver(ctx)
	})
	if cfg.Ready != nil {
		close(cfg.Ready)
	}
	return g.Wait()
}

// drainLimit is longer than any question waits for its server.
const drainLimit = 15 * time.Second

// watchEvery is how often the proxy checks its state directory.
const watchEvery = 2 * time.Second

// watchDir returns an error when the state directory is removed, or replaced by another one. Then varve was removed
// from the machine, or the machine has joined another cluster. Without this check, the proxy might run for ever.
func watchDir(ctx context.Context, dir string) error {
	held, err := os.Open(dir) // while it is open, no new directory gets its inode number
	if err != nil {
		return err
	}
	defer held.Close()
	own, err := held.Stat()
	if err != nil {
		return err
	}
	for timing.Tick(ctx, watchEvery) {
		if now, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(own, now) {
			return fmt.Errorf("state directory %s was removed or replaced", dir)
		}
	}
	return nil
}

// processHandler returns the handler for all calls on the socket.
func processHandler(proxy *proxyServer, requests *dns.Log) *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle(NewHandler(proxy))
	mux.Handle(varvev1connect.NewFQDNServiceHandler(service{proxy.Proxy}, connect.WithCodec(api.Codec())))
	mux.Handle(varvev1connect.NewHTTPServiceHandler(requestService{requests}, connect.WithCodec(api.Codec())))
	return mux
}

// openRequests opens the proxy for HTTP requests and TLS, and its log.
func openRequests(ctx context.Context, cfg *ProcessConfig, registry prometheus.Registerer) (*dns.Log, *l7.Proxy, error) {
	bytes := cfg.LogBytes
	if bytes == 0 {
		bytes = dns.DefaultLogBytes
	}
	log, err := dns.OpenLog(filepath.Join(cfg.StateDir, RequestsDir), bytes)
	if err != nil {
		return nil, nil, err
	}
	rules := cfg.Rules
	if rules == "" {
		rules = filepath.Join(cfg.StateDir, "rules")
	}
	counts := l7.NewMetrics(registry)
	web, err := l7.Open(ctx, l7.Config{
		Rules: rules, Secrets: link.SecretsPath(cfg.Socket), PinDir: cfg.PinDir, Logger: cfg.Logger,
		Observe: func(e *l7.Entry) {
			counts.Observe(e)
			log.Add(e.Endpoint, e.AppendJSON)
		},
	})
	if err != nil {
		return nil, nil, errors.Join(err, log.Close())
	}
	return log, web, nil
}
