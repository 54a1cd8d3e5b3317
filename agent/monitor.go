package agent

import (
	"context"
	"sync"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/flows/explain"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
)

// monitorBuffer is how many events a listener may be behind before it loses events.
const monitorBuffer = 4096

// events explains the kernel's events, records them, and passes them to all listeners.
type events struct {
	monitor
	explainer *explain.Explainer
	inForce   func() (fsm.View, *projections.Tables)
	recorded  *flows.Store // nil: no flows are recorded
}

func newEvents(node string, inForce func() (fsm.View, *projections.Tables), recorded *flows.Store) *events {
	return &events{monitor: monitor{listeners: map[*listener]struct{}{}}, explainer: explain.New(node, inForce), inForce: inForce, recorded: recorded}
}

func (x *events) publish(e dataplane.Event) { x.dispatch(x.explainer.Explain(e), e.Ifindex) }

// dispatch records an event and passes it to all listeners. holder identifies the share of the flow record that the event
// uses (flows.Store.Observe).
func (x *events) dispatch(e *explain.Event, holder int) {
	if x.recorded != nil {
		if f, ok := e.Flow(); ok {
			x.recorded.Observe(f, holder)
		}
	}
	x.monitor.publish(e)
}

// monitor passes the events of the ring buffer to all listeners. It never waits for them: a listener that is
// too slow loses events, and gets their number.
type monitor struct {
	mu        sync.Mutex
	listeners map[*listener]struct{}
}

type listener struct {
	events chan *explain.Event
	lost   uint64 // guarded by monitor.mu
}

// publish passes one event to all listeners.
func (m *monitor) publish(e *explain.Event) {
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

// Subscribe implements server.Monitor.
func (m *monitor) Subscribe(ctx context.Context, fn func(*explain.Event, uint64) error) error {
	l := &listener{events: make(chan *explain.Event, monitorBuffer)}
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
