package cluster

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/timing"
)

// loadPace is the time between two appends of a node, and between two packets of a flow.
const loadPace = 50 * time.Millisecond

// upgradeLoad appends at all nodes of a cluster, and sends packets between containers, until finish is called.
type upgradeLoad struct {
	w        *testCluster
	ctx      context.Context
	stop     func() // returns when all goroutines have ended
	running  sync.WaitGroup
	counters []*counter
	flows    map[string]*atomic.Int64 // how many packets each flow has sent, by its name
}

func (w *testCluster) startLoad() *upgradeLoad { return w.startLoadAt(w.nodes) }

func (w *testCluster) startLoadAt(nodes []*testcluster.Machine) *upgradeLoad {
	ctx, cancel := context.WithCancel(w.Context())
	l := &upgradeLoad{w: w, ctx: ctx, flows: map[string]*atomic.Int64{}}
	l.stop = func() { cancel(); l.running.Wait() }
	w.Cleanup(l.stop)
	for _, m := range nodes {
		c := &counter{stream: "test/" + m.Name, rest: loadPace}
		l.counters = append(l.counters, c)
		l.running.Go(func() { c.run(ctx, w.TB.(*testing.T), m) })
	}
	return l
}

// flow opens a connection to port 80, and calls send with it again and again. An error fails the test.
func (l *upgradeLoad) flow(
	name string, dial func(context.Context, netip.AddrPort) (net.Conn, error), to netip.Addr, send func(net.Conn) error,
) {
	l.w.Helper()
	c, err := dial(l.ctx, netip.AddrPortFrom(to, 80))
	if err != nil {
		l.w.Fatal(err)
	}
	context.AfterFunc(l.ctx, func() { c.Close() })
	name += " to " + to.String()
	sent := new(atomic.Int64)
	l.flows[name] = sent
	l.running.Go(func() {
		for range timing.Every(l.ctx, loadPace) {
			if err := send(c); err != nil {
				if l.ctx.Err() == nil {
					l.w.Errorf("%s, after %d packets: %v", name, sent.Load(), err)
				}
				return
			}
			sent.Add(1)
		}
	})
}

// allowed keeps a TCP and a UDP connection busy. Every message must come back, so UDP shows each lost packet.
func (l *upgradeLoad) allowed(from *container, to netip.Addr) {
	l.w.Helper()
	echo := func(c net.Conn) error { return testns.RoundTrip(c, "still there?", patience/2) }
	l.flow("TCP from "+from.name, from.DialTCP, to, echo)
	l.flow("UDP from "+from.name, from.DialUDP, to, echo)
}

// denied sends UDP packets that must never get an answer. A late answer is read after the next packet.
func (l *upgradeLoad) denied(from *container, to netip.Addr) {
	l.w.Helper()
	l.flow("denied UDP from "+from.name, from.DialUDP, to, func(c net.Conn) error {
		if testns.RoundTrip(c, "let me in", loadPace) == nil {
			return fmt.Errorf("%s answers", to)
		}
		return nil
	})
}

// goesOn waits until each flow has completed an exchange that began after this call.
func (l *upgradeLoad) goesOn() {
	l.w.Helper()
	want := map[string]int64{}
	for name, sent := range l.flows {
		want[name] = sent.Load() + 2
	}
	l.w.Eventually("traffic", func(context.Context) error {
		for name, sent := range l.flows {
			if sent.Load() < want[name] && !l.w.Failed() {
				return fmt.Errorf("%s has stopped", name)
			}
		}
		return nil
	})
}

// finish ends the load. All nodes must then be equal, and the log must have each acknowledged append once.
func (l *upgradeLoad) finish() {
	l.w.Helper()
	l.stop()
	l.w.equal()
	l.w.verified()
	for _, c := range l.counters {
		if c.check(l.w); len(c.acked) == 0 {
			l.w.Errorf("%s: no append was acknowledged", c.stream)
		}
	}
}
