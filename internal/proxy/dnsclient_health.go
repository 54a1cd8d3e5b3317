package proxy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/internal/x/version"
)

const (
	// healthEvery is how often the agent asks the DNS proxy for its status.
	healthEvery = time.Second
	// compareEvery is how often the same proxy is asked which calls it knows, if it knew all.
	compareEvery = 30 * time.Second
	// unhealthyAfter is how long the proxy may be silent. It is longer than a proxy takes to start.
	unhealthyAfter = 5 * time.Second
	// If a proxy ends healthEnds times within healthWindow, the check fails.
	healthEnds   = 3
	healthWindow = time.Minute
)

// dnsHealth checks whether the node's DNS proxy answers, and if not, why.
type dnsHealth struct {
	dir   string // of the proxy's files
	proxy link.Proxy
	now   func() time.Time
	// socket is where the proxy is asked which calls it knows; empty: it is not asked.
	socket string
	child  bool // the agent starts the proxy

	comparePause time.Duration // only run and ask use these three
	compared     proxyProcess
	comparedAt   time.Time // when it knew all calls; zero: it did not

	mu       sync.Mutex
	answered time.Time // time of the last answer; before the first one, time of the first question
	silent   error     // why it does not answer
	refuses  string    // why it refuses new answers
	mismatch error     // which calls it does not know
	matched  time.Time // when it last knew all calls, or the agent started
	ends     []time.Time
	last     error // why it ended the last time
}

// proxyProcess tells one proxy from the next.
type proxyProcess struct {
	pid     int
	version string
}

func newDNSHealth(dir string, proxy link.Proxy) *dnsHealth {
	return &dnsHealth{dir: dir, proxy: proxy, now: time.Now, answered: time.Now(), matched: time.Now()}
}

// Err returns what is wrong with the proxy, or nil.
func (h *dnsHealth) Err() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.now()
	h.ends = slices.DeleteFunc(h.ends, func(t time.Time) bool { return now.Sub(t) > healthWindow })
	switch {
	case len(h.ends) >= healthEnds:
		return fmt.Errorf("the DNS proxy keeps ending, %d times within %s: %w", len(h.ends), healthWindow, h.last)
	case h.mismatch != nil && (!h.child || now.Sub(h.matched) > unhealthyAfter): // the agent replaces its own proxy
		return h.mismatch
	case h.silent != nil && now.Sub(h.answered) > unhealthyAfter:
		return fmt.Errorf("the DNS proxy has not answered for %s: %w", now.Sub(h.answered).Round(time.Second), h.silent)
	case h.refuses != "":
		return fmt.Errorf("the DNS proxy refuses new answers: %s", h.refuses)
	}
	return nil
}

// run asks the proxy until ctx ends.
func (h *dnsHealth) run(ctx context.Context) {
	h.comparePause = compareEvery
	for range timing.Ticks(ctx, healthEvery) {
		h.ask(ctx)
	}
}

func (h *dnsHealth) ask(ctx context.Context) {
	wait, cancel := context.WithTimeout(ctx, unhealthyAfter)
	defer cancel()
	s, err := h.proxy.Status(wait)
	if err != nil {
		err = h.exitReason(err)
	}
	var mismatch error
	if is := (proxyProcess{s.PID, s.Version}); err != nil || is != h.compared || h.now().Sub(h.comparedAt) >= h.comparePause {
		h.compared, h.comparedAt = is, time.Time{}
		var known bool
		if known, mismatch = h.compareCalls(wait, s.Version); known && err == nil {
			h.comparedAt = h.now()
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.silent = err; err == nil {
		h.answered, h.refuses = h.now(), s.Err
	}
	if h.mismatch = mismatch; mismatch == nil {
		h.matched = h.now()
	}
}

// compareCalls returns an error if the proxy does not know a call of the agent, or is too old. A silent proxy is no
// error here. known is true if the proxy fits.
func (h *dnsHealth) compareCalls(ctx context.Context, proxyVersion string) (known bool, _ error) {
	if h.socket == "" {
		return false, nil
	}
	unknown, pid, err := unknownCalls(ctx, h.socket)
	fits := len(unknown) == 0 && !version.IsBeforeLastRelease(proxyVersion)
	if err != nil || fits {
		return err == nil, nil
	}
	return false, &proxyMismatch{unknown: unknown, pid: pid, version: proxyVersion, restartAgent: h.child || binaryReplaced()}
}

// ended records that the proxy has ended.
func (h *dnsHealth) ended(err error) {
	err = h.exitReason(err)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ends, h.last = append(h.ends, h.now()), err
}

// exitReason returns the error that the proxy itself wrote before it ended, or else err.
func (h *dnsHealth) exitReason(err error) error {
	if reason := link.Failure(h.dir); reason != "" {
		return errors.New(reason)
	}
	return err
}
