package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/timing"
)

// Relay receives the DNS questions of containers, forwards the allowed ones, and returns the answers.
type Relay struct {
	cfg Config
	// late sends the answers that a Learner releases.
	lateMu sync.Mutex
	late   *AnswerSender

	sessions      sessions
	waiting       atomic.Int64 // forwarded questions without an answer
	delayExtended atomic.Bool  // answers may wait for longer than MaxDelay
	// maxSockets is a client's share of sockets on each worker, maxSessions its share of TCP connections.
	maxSockets, maxSessions atomic.Int32

	port, ownPort uint16     // port of the common door, and of the endpoints' doors
	reserved      *socketSet // reserves ownPort while no endpoint has a door

	// socketSetsMu is held for reading while a door's socket is read, so that its descriptor stays valid.
	socketSetsMu sync.RWMutex
	socketSets   map[uint32]*socketSet // by endpoint
	workers      []*worker
	ctx          context.Context // of Run; nil before and after it
	accepts      sync.WaitGroup
}

// New opens the sockets. Questions wait there until Run.
func New(ctx context.Context, cfg Config) (_ *Relay, err error) {
	if cfg.Workers <= 0 {
		cfg.Workers = min(runtime.NumCPU(), 4)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Observe == nil {
		cfg.Observe = func(*Exchange) {}
	}
	if cfg.Exceeded == nil {
		cfg.Exceeded = func(netip.Addr, Share) {}
	}
	r := &Relay{cfg: cfg, socketSets: map[uint32]*socketSet{}}
	r.setFileLimits(0)
	defer func() {
		if err != nil {
			r.close()
		}
	}()
	if r.late, err = NewAnswerSender(cfg.Mark); err != nil {
		return nil, err
	}
	common, port, err := openWithPortRetry(ctx, 0, cfg.Port, cfg.Mark)
	if errors.Is(err, unix.EADDRINUSE) && cfg.Port != 0 {
		// Use another port instead of failing: the number does not matter, but DNS needs the proxy.
		cfg.Logger.Warn("another process uses the port in tofqdns-proxy-port; using a free one", "port", cfg.Port)
		common, port, err = openWithPortRetry(ctx, 0, 0, cfg.Mark)
	}
	if err != nil {
		return nil, err
	}
	r.socketSets[0], r.port = common, port
	r.reserved, r.ownPort, err = openWithPortRetry(ctx, noEndpoint, 0, cfg.Mark)
	return r, err
}

// Port returns the port for endpoints without separate sockets. OwnPort returns the port for all others, each
// at its abi.ProxyAddress.
func (r *Relay) Port() uint16    { return r.port }
func (r *Relay) OwnPort() uint16 { return r.ownPort }

// Run answers questions until ctx ends, and then closes the sockets. It may be called only once.
func (r *Relay) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	var workers []*worker
	defer func() {
		r.close()
		for _, w := range workers {
			w.close()
		}
	}()
	for range r.cfg.Workers {
		w, err := newWorker(r)
		if err != nil {
			return err
		}
		workers = append(workers, w)
	}
	r.socketSetsMu.Lock()
	r.ctx, r.workers = ctx, workers
	var errs []error
	for _, d := range r.socketSets {
		errs = append(errs, r.startReading(d))
	}
	r.socketSetsMu.Unlock()
	g.Go(func() error { return errors.Join(errs...) })
	for _, w := range workers {
		g.Go(w.run)
	}
	<-ctx.Done()
	r.socketSetsMu.Lock()
	r.ctx, r.workers = nil, nil
	for _, d := range r.socketSets {
		for _, l := range d.tcp {
			l.Close()
		}
	}
	r.socketSetsMu.Unlock()
	for _, w := range workers {
		w.wake()
	}
	err := g.Wait()
	r.accepts.Wait()
	r.sessions.wait()
	return err
}

// close closes the sockets.
func (r *Relay) close() {
	r.socketSetsMu.Lock()
	for _, d := range r.socketSets {
		d.close()
	}
	clear(r.socketSets)
	r.socketSetsMu.Unlock()
	if r.reserved != nil {
		r.reserved.close()
	}
	r.lateMu.Lock()
	defer r.lateMu.Unlock()
	if r.late != nil {
		r.late.Close()
		r.late = nil
	}
}

// Flush sends the answers that were released since the last Flush.
func (r *Relay) Flush() {
	r.lateMu.Lock()
	defer r.lateMu.Unlock()
	if r.late != nil {
		r.late.Flush()
	}
}

// maxDelay returns how long opening an answer's addresses may take.
func (r *Relay) maxDelay() time.Duration {
	if r.delayExtended.Load() {
		return r.cfg.Timeout
	}
	return r.cfg.MaxDelay
}

// ExtendMaxDelay raises the time that answers may wait from MaxDelay to Timeout. Call it at a handover, because the next
// proxy has to start first.
func (r *Relay) ExtendMaxDelay() { r.delayExtended.Store(true) }

// drainQuiet is how long there must be no question before the relay counts as drained. By then, packets that
// were sent before the next relay took over have arrived.
const drainQuiet = 200 * time.Millisecond

// Drain returns when every question is answered and no client is connected, or when ctx ends. It
// disconnects silent clients.
func (r *Relay) Drain(ctx context.Context) {
	const poll = 20 * time.Millisecond
	for quiet := time.Duration(0); quiet < drainQuiet; quiet += poll {
		// A client that waits for an answer is silent, too. So disconnect clients only when all questions are
		// answered.
		if r.waiting.Load() > 0 || r.sessions.closeIdle() > 0 {
			quiet = 0
		}
		if !timing.Sleep(ctx, poll) {
			return
		}
	}
}

// observe reports a finished question.
func (r *Relay) observe(e *Exchange) {
	if e.Verdict == Allowed {
		r.waiting.Add(-1)
	}
	e.Total = time.Since(e.Time)
	r.cfg.Observe(e)
}

func eventFD() (int, error) {
	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return -1, fmt.Errorf("eventfd: %w", err)
	}
	return fd, nil
}
