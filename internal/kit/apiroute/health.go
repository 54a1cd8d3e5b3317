package apiroute

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// CheckName is the name of [Router.Check] in `varve status`.
const CheckName = "apiserver"

const (
	// probeEvery is also how often a kubelet renews its Lease.
	probeEvery = 10 * time.Second
	// lostAfter lets an API server restart without a failed check.
	lostAfter = 20 * time.Second
)

// Run probes the API server until ctx ends, so that a dead connection with only watches is noticed too.
// known returns the addresses that other nodes have seen.
func (r *Router) Run(ctx context.Context, known func() []netip.AddrPort, logger *slog.Logger) {
	var storing sync.WaitGroup // a disk that hangs must not stop the probes
	defer storing.Wait()
	probed := make(chan struct{}, 1)
	storing.Go(func() { r.keepFile(ctx, probed, logger) })
	for range timing.Ticks(ctx, probeEvery) {
		for r.searchWith(ctx, known()) != nil && timing.Sleep(ctx, patience) {
		}
		timing.Wake(probed)
	}
}

// searchWith adds some addresses, and returns the result of a search.
func (r *Router) searchWith(ctx context.Context, servers []netip.AddrPort) error {
	r.mu.Lock()
	r.seen = newestFirst(servers, r.seen)
	r.mu.Unlock()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-r.startSearch():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Check names the address in use, or says why none answers. It makes no request.
func (r *Router) Check(context.Context) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	lost := time.Since(r.lostAt)
	switch {
	case r.err != nil && lost >= lostAfter:
		return "", fmt.Errorf("the API server has not answered for %s: %w; if it has moved, set the Helm value k8s.apiServerURLs",
			lost.Round(time.Second), r.err)
	case r.err != nil || r.current == nil:
		return "looking for the API server", nil
	}
	return "the API server answers at " + r.current.host, nil
}
