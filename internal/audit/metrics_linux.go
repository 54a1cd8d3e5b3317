package audit

import (
	"context"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
)

const (
	// A count of outages asks all nodes. So it is kept for outagesAge, or for outagesCost times as long as it took.
	outagesAge  = 10 * time.Second
	outagesCost = 10
	// A scrape waits outagesWait for a new count, and else has the last one.
	outagesWait    = 3 * time.Second
	outagesTimeout = 2 * time.Minute
)

var (
	descOutages = metrics.Gauge("outages_open",
		"Entries of `varve audit outages` that last, by the namespace of each end. Only the leader has them.", "in_namespace", "kind")
	descOutagesComplete = metrics.Gauge("outages_complete",
		"1 if the leader has had the flows of all nodes for varve_outages_open; else 0.")
)

// outageCounts counts only when somebody scrapes.
type outageCounts struct {
	mu       sync.Mutex
	counts   map[[2]string]int // nil: this node does not count
	complete bool
	nextAt   time.Time
	running  chan struct{} // closed when the count is done; nil: none runs
}

func (a *agent) declareSeries(m *metrics.Metrics) {
	a.outages = new(outageCounts)
	m.Declare(descOutages, descOutagesComplete)
}

func (a *agent) scrape(n *node.Agent, s metrics.Scrape) {
	a.outages.collect(s, func(ctx context.Context) (map[[2]string]int, bool, error) {
		if n.Use[*flows.Store]() == nil || !n.Leads() {
			return nil, false, nil
		}
		return n.Served().Use[*OutageService]().Open(ctx)
	})
}

// outageCounter counts the open outages by namespace and kind. counts is nil on a node that leaves that to another.
type outageCounter func(context.Context) (counts map[[2]string]int, complete bool, err error)

func (o *outageCounts) collect(s metrics.Scrape, src outageCounter) {
	if done := o.start(src); done != nil {
		select {
		case <-done:
		case <-time.After(outagesWait):
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.counts == nil {
		return
	}
	for labels, n := range o.counts {
		s.Set(descOutages, float64(n), labels[:]...)
	}
	s.SetBool(descOutagesComplete, o.complete)
}

// start begins a count if one is due. It returns the channel of that one, or nil.
func (o *outageCounts) start(src outageCounter) <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.running != nil || time.Now().Before(o.nextAt) {
		return nil
	}
	o.running = make(chan struct{})
	go o.count(src)
	return o.running
}

func (o *outageCounts) count(src outageCounter) {
	ctx, cancel := context.WithTimeout(context.Background(), outagesTimeout)
	defer cancel()
	began := time.Now()
	counts, complete, err := src(ctx)
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil { // else the last count stays, so that no alert ends
		o.counts = counts
	} else if o.counts == nil {
		o.counts = map[[2]string]int{}
	}
	o.complete = complete && err == nil
	o.nextAt = began.Add(max(outagesAge, outagesCost*time.Since(began)))
	close(o.running)
	o.running = nil
}
