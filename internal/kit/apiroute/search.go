package apiroute

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// patience is how long a route may be silent before others are tried, and the pause between two probes of an address.
	patience = 2 * time.Second
	// stagger is the lead of each address over the next one.
	stagger = 500 * time.Millisecond
	// searchTimeout leaves the last of maxSeen addresses some seconds.
	searchTimeout = 12 * time.Second
)

// answer is the result of a probe.
type answer struct {
	route   *route
	servers []netip.AddrPort
	err     error
}

// startSearch starts a search unless one runs. The channel is closed when that search has ended.
func (r *Router) startSearch() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.searching == nil {
		r.searching = make(chan struct{})
		r.searched = time.Now()
		current := r.current
		targets := r.targets()
		go func() { r.finishSearch(r.search(current, targets)) }()
	}
	return r.searching
}

// finishSearch retires routes under the lock, so that a request that fails by this finds the new route when it is repeated.
func (r *Router) finishSearch(a answer, tried []*route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.lostAt = r.searched
	}
	r.err = a.err
	r.current = a.route
	for _, other := range tried {
		if other != a.route {
			other.retire()
		}
	}
	r.seen = newestFirst(a.servers, r.seen)
	close(r.searching)
	r.searching = nil
}

// search returns the first route that answers, and all that it has tried. current may be nil. If it answers in time,
// nothing else is tried. Otherwise its address gets a new route too, since only the connection may be dead.
// If none answers, the result has an error, and current or the first target: that server may only be slow.
func (r *Router) search(current *route, targets []target) (answer, []*route) {
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), searchTimeout)
	defer cancel()
	answers := make(chan answer)
	failures := map[*route]error{}
	var routes []*route
	next := time.NewTimer(0)
	defer next.Stop()
	start := func(to *route, lead time.Duration) {
		routes = append(routes, to)
		probes.Go(func() { keepProbing(ctx, to, answers) })
		next.Reset(lead)
	}
	if current != nil {
		start(current, patience)
	}
	for ctx.Err() == nil && (len(targets) > 0 || len(failures) < len(routes)) {
		select {
		case <-ctx.Done():
		case <-next.C:
			if len(targets) == 0 {
				continue
			}
			to, err := newRoute(r.config, targets[0])
			if err != nil {
				return answer{route: current, err: err}, routes
			}
			targets = targets[1:]
			start(to, stagger)
		case a := <-answers:
			if a.err == nil {
				return a, routes
			}
			failures[a.route] = a.err
			next.Reset(0)
		}
	}
	if len(routes) == 0 { // the process was suspended
		return answer{err: ctx.Err()}, nil
	}
	return answer{route: routes[0], err: summarise(routes, failures)}, routes
}

// keepProbing repeats a probe, since a server may start while the search waits for a silent address.
func keepProbing(ctx context.Context, to *route, answers chan<- answer) {
	for range timing.Every(ctx, patience) {
		servers, err := to.probe(ctx)
		if ctx.Err() != nil {
			return
		}
		select {
		case answers <- answer{route: to, servers: servers, err: err}:
		case <-ctx.Done():
		}
	}
}

// summarise returns an error of one line that names each address once.
func summarise(routes []*route, failures map[*route]error) error {
	byHost := map[string]string{}
	for _, to := range routes {
		byHost[to.host] = to.host + ": no answer"
		if err := failures[to]; err != nil {
			byHost[to.host] = fmt.Sprintf("%s: %v", to.host, err)
		}
	}
	return errors.New(strings.Join(slices.Sorted(maps.Values(byHost)), "; "))
}
