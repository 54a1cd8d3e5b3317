//go:build linux

package proxy

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/projections"
)

// The code in monitor*.go explains the events of the kernel and the proxy, records them, and passes them to all listeners.

// monitorBuffer is how many events a listener may be behind before it loses events.
const monitorBuffer = 4096

// MonitorConfig says where a node's events come from, and where they are recorded.
type MonitorConfig struct {
	Node string
	// Kernel calls a function for each event of the BPF programs.
	Kernel func(context.Context, func(datapath.Event) error) error
	// Notice gets each of these events first, and must not block. It may be nil.
	Notice func(datapath.Event)
	// Reply asks conntrack what has come back for a connection. It may be nil.
	Reply func(context.Context, datapath.Opening) (datapath.Reply, error)
	// Dialled asks conntrack for the address of the Service that the client of a connection has dialled. It may be nil.
	Dialled func(datapath.Opening) (netip.AddrPort, error)
	// Readings calls a function with what connections have carried. It may be nil.
	Readings func(context.Context, func(datapath.Reading)) error
	// ProxyDir is the folder of the node's proxy; empty: it has none.
	ProxyDir string
	InForce  func() (fsm.View, *projections.Tables)
	// Earlier returns the state of a time, if one of two addresses has changed its owner since. It may be nil.
	Earlier func(unixNS int64, src, dst netip.Addr) (fsm.View, *projections.Tables, bool)
	// Newest returns the newest state of the log, which may not be in force yet.
	Newest func() fsm.View
	// Recorded is nil if no flows are recorded.
	Recorded *flows.Store
	Logger   *slog.Logger
}

// MonitorEvents is the part.
type MonitorEvents struct {
	monitor
	cfg       MonitorConfig
	explainer *flows.Explainer
	contexts  *flows.ContextTracker
	late      late
	probes    probes
	replies   *replies
	counter   atomic.Pointer[func(*flows.ExplainedEvent, flows.Flow)]

	dialledFailed atomic.Bool // that was logged
}

// NewMonitor returns Events without listeners.
func NewMonitor(c MonitorConfig) *MonitorEvents {
	return &MonitorEvents{
		monitor:   monitor{listeners: map[*listener]struct{}{}},
		cfg:       c,
		explainer: flows.NewExplainer(c.Node, c.InForce),
		contexts:  flows.NewContextTracker(c.Node),
		probes:    probes{newest: c.Newest},
		replies:   newReplies(c),
	}
}

// Run reads the events of the kernel and of the proxy.
func (x *MonitorEvents) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { x.replies.run(ctx); return nil })
	if x.cfg.ProxyDir != "" {
		g.Go(func() error { x.followRequests(ctx); return nil })
		g.Go(func() error { newQuestions(x).follow(ctx); return nil })
	}
	if x.cfg.Readings != nil && x.cfg.Recorded != nil {
		g.Go(func() error { return x.cfg.Readings(ctx, x.takeReading) })
	}
	g.Go(func() error {
		if err := x.cfg.Kernel(ctx, x.takeFromKernel); ctx.Err() == nil {
			return err
		}
		return nil
	})
	return g.Wait()
}

func (x *MonitorEvents) takeFromKernel(e datapath.Event) error {
	if x.cfg.Notice != nil {
		x.cfg.Notice(e)
	}
	x.Publish(e)
	return nil
}

// Publish explains an event, records it, and passes it to all listeners.
func (x *MonitorEvents) Publish(e datapath.Event) {
	now := x.explainer.Explain(e)
	again := func(with *flows.Explainer, _ *projections.Tables) *flows.ExplainedEvent { return with.Explain(e) }
	x.dispatch(x.asOf(now.TimeNS, now, again), e.Ifindex)
}

// dispatch records an event and passes it to all listeners. holder identifies the share of the flow record that the event
// uses (flows.Store.Observe). varve's own probes are no flows. Listeners get only their drops, which explain a failed check.
func (x *MonitorEvents) dispatch(e *flows.ExplainedEvent, holder int) {
	if x.probes.has(e) {
		if e.Type == abi.EventDrop {
			x.publish(e)
		}
		return
	}
	if x.counts() {
		if f, ok := e.Flow(); ok {
			x.count(e, &f, holder)
		}
	}
	x.publish(e)
}

// count passes a flow to the record and to the metrics.
func (x *MonitorEvents) count(e *flows.ExplainedEvent, f *flows.Flow, holder int) {
	if x.cfg.Recorded != nil {
		x.record(e, f, holder)
	}
	if count := x.counter.Load(); count != nil {
		(*count)(e, *f)
	}
}

// describe sets the fields of a flow that only the record needs.
func (x *MonitorEvents) describe(e *flows.ExplainedEvent, f *flows.Flow) {
	x.contexts.Describe(f, e.View, e.Source.Endpoint, e.Dest.Endpoint)
	f.Replies.AtServer = f.Verdict != flows.Dropped && e.Source.Endpoint != nil && e.Source.Endpoint.Node != x.cfg.Node
}

func (x *MonitorEvents) record(e *flows.ExplainedEvent, f *flows.Flow, holder int) {
	x.describe(e, f)
	allowed := f.Verdict != flows.Dropped
	if allowed && e.Request != nil {
		setReply(f, replyTo(&f.Request))
	}
	x.cfg.Recorded.Observe(*f, holder)
	if allowed && e.Request == nil {
		x.replies.add(e, f, holder)
	}
}

// counts reports whether anybody takes flows.
func (x *MonitorEvents) counts() bool { return x.cfg.Recorded != nil || x.counter.Load() != nil }

// CountWith makes x call a function for each flow with its event, from several goroutines at once. Unlike a
// listener, it loses none, so it must not block.
func (x *MonitorEvents) CountWith(count func(*flows.ExplainedEvent, flows.Flow)) {
	x.counter.Store(&count)
}

// monitor passes the events of the ring buffer to all listeners. It never waits for them: a listener that is
// too slow loses events, and gets their number.
type monitor struct {
	mu        sync.Mutex
	listeners map[*listener]struct{}
}

type listener struct {
	events chan *flows.ExplainedEvent
	lost   uint64 // guarded by monitor.mu
}

// publish passes one event to all listeners.
func (m *monitor) publish(e *flows.ExplainedEvent) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for l := range m.listeners {
		select {
		case l.events <- e:
		default:
			l.lost++
		}
	}
}

func (m *monitor) hasListeners() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.listeners) > 0
}

// lose tells all listeners that they miss an event.
func (m *monitor) lose() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for l := range m.listeners {
		l.lost++
	}
}

// Subscribe implements server.Monitor.
func (m *monitor) Subscribe(ctx context.Context, fn func(*flows.ExplainedEvent, uint64) error) error {
	l := &listener{events: make(chan *flows.ExplainedEvent, monitorBuffer)}
	m.mu.Lock()
	m.listeners[l] = struct{}{}
	m.mu.Unlock()
	defer func() {
		m.mu.Lock()
		delete(m.listeners, l)
		m.mu.Unlock()
	}()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case e := <-l.events:
			m.mu.Lock()
			lost := l.lost
			l.lost = 0
			m.mu.Unlock()
			if err := fn(e, lost); err != nil {
				return err
			}
		}
	}
}
