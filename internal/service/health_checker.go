package service

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// HealthLog is where the Checker reads the services.
type HealthLog interface {
	View() fsm.View
	// Changed returns a channel that is closed at the next change of the View.
	Changed() <-chan struct{}
}

const (
	// appendRetry is the pause before the Checker retries an event that the log refused.
	appendRetry = time.Second
	// missingInterval is how often the Checker looks for missing nodes.
	missingInterval = time.Second
)

// HealthChecker checks the backends for which this node is responsible.
type HealthChecker struct {
	Node string
	Log  HealthLog
	// Append appends a fact of this node to the log.
	Append func(context.Context, *eventpb.Event) error
	// Unrecorded, if set, gets all results that the log lacks, before they are appended.
	Unrecorded func([]*eventpb.BackendsChecked)
	Logger     *slog.Logger
	// Probe checks a backend; nil means the function Probe.
	Probe func(context.Context, HealthTarget) error
	// Missing returns the nodes and other clusters that do not answer, both sorted. This node then checks their
	// backends, too. If Missing is nil, it checks only its own.
	Missing func() (nodes, clusters []string)

	probes  sync.WaitGroup
	running map[HealthTarget]context.CancelFunc
	results chan result
	// healthy says for each checked target whether it answers.
	healthy map[HealthTarget]bool
	// lists has the lists of backends that each target comes from.
	lists map[HealthTarget][]fsm.BackendsRef
	// checked finds the services that have a health check.
	checked *index.Index[fsm.Service]
}

// HealthTarget is a backend to check.
type HealthTarget struct {
	Service fsm.ServiceRef
	Addr    netip.AddrPort
	inPlace bool // another node is responsible, but missing
	check
}

// check is a health check with all defaults filled in.
type check struct {
	path, host         string // no path: TCP
	interval, timeout  time.Duration
	unhealthy, healthy int // how many results in a row change the state
}

type result struct {
	target  HealthTarget
	answers bool
}

// Run checks backends until ctx ends.
func (c *HealthChecker) Run(ctx context.Context) {
	c.running, c.healthy, c.results = map[HealthTarget]context.CancelFunc{}, map[HealthTarget]bool{}, make(chan result)
	c.checked = index.Services(func(x *fsm.Service) bool { return x.Set.HealthCheck != nil })
	defer c.probes.Wait()
	var seen fsm.View
	var missing missing
	var look <-chan time.Time
	if c.Missing != nil {
		t := time.NewTicker(missingInterval)
		defer t.Stop()
		look = t.C
	}
	// Appends run beside the loop, because a log without a leader lets them wait.
	var appended chan struct{} // nil unless they run
	for {
		changed, view := c.Log.Changed(), c.Log.View()
		if mayChangeTargets(seen, view) {
			c.updateTargets(ctx, view, missing)
		}
		seen = view
		news := c.unrecorded(view)
		if c.Unrecorded != nil {
			c.Unrecorded(news)
		}
		if appended == nil && len(news) > 0 {
			done := make(chan struct{})
			appended = done
			c.probes.Go(func() {
				defer close(done)
				c.report(ctx, news, changed)
			})
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-appended:
			appended = nil
		case <-look:
			nodes, clusters := c.Missing()
			if !slices.Equal(nodes, missing.nodes) || !slices.Equal(clusters, missing.clusters) {
				missing.nodes, missing.clusters, seen = nodes, clusters, fsm.View{} // other targets may follow
			}
		case r := <-c.results:
			if _, runs := c.running[r.target]; runs {
				c.healthy[r.target] = r.answers
			}
		}
	}
}

// missing is the last result of Checker.Missing.
type missing struct{ nodes, clusters []string }

// mayChangeTargets reports whether a later View may have other targets.
func mayChangeTargets(seen, view fsm.View) bool {
	return view.MayDiffer(seen, fsm.ChangeService, fsm.ChangeBackend, fsm.ChangeNode)
}

// updateTargets starts and stops checks. Afterwards, the Checker checks the backends for which this node is responsible, and
// those of missing nodes.
func (c *HealthChecker) updateTargets(ctx context.Context, view fsm.View, missing missing) {
	targets := map[HealthTarget]bool{} // with the state that the log has for each
	c.lists = map[HealthTarget][]fsm.BackendsRef{}
	for _, x := range c.checked.In(view) {
		for l, b := range view.BackendsOf(x.Ref) {
			checker := view.Checker(b)
			// This node cannot ask for a private address that other nodes still serve.
			inPlace := slices.Contains(missing.nodes, checker) && len(b.AlsoOn) == 0 || slices.Contains(missing.clusters, l.Cluster())
			if port := x.CheckPort(l, b); port != 0 && (checker == c.Node || inPlace) {
				t := HealthTarget{x.Ref, netip.AddrPortFrom(b.Addr, port), inPlace, checkOf(x.Set.HealthCheck)}
				if inPlace {
					t.unhealthy = 1 // the node is missing, so one failure is enough
				}
				targets[t], c.lists[t] = b.FailedBy == "", append(c.lists[t], l.Ref)
			}
		}
	}
	for t, end := range c.running {
		if _, stays := targets[t]; !stays {
			end()
			delete(c.running, t)
			delete(c.healthy, t)
		}
	}
	for t, answers := range targets {
		if _, runs := c.running[t]; !runs {
			probing, end := context.WithCancel(ctx)
			c.running[t], c.healthy[t] = end, answers
			c.probes.Go(func() { c.watch(probing, t, answers) })
		}
	}
}

func checkOf(h *eventpb.HealthCheck) check {
	return check{
		path: h.HttpPath, host: h.HttpHost,
		interval: time.Duration(cmp.Or(h.IntervalMs, 5000)) * time.Millisecond, timeout: time.Duration(cmp.Or(h.TimeoutMs, 2000)) * time.Millisecond,
		unhealthy: int(cmp.Or(h.UnhealthyThreshold, 3)), healthy: int(cmp.Or(h.HealthyThreshold, 1)),
	}
}

// watch checks a backend at regular intervals. It reports a change after as many equal results in a
// row as the check demands.
func (c *HealthChecker) watch(ctx context.Context, t HealthTarget, answers bool) {
	probe := c.Probe
	if probe == nil {
		probe = HealthProbe
	}
	others := 0 // results in a row that differ from answers
	// Wait a random time first, so that checks which start together do not run together.
	wait := time.Duration(rand.Int64N(int64(t.interval)/4 + 1))
	if t.inPlace {
		wait = 0
	}
	for {
		if !timing.Sleep(ctx, wait) {
			return
		}
		wait = t.interval
		asking, end := context.WithTimeout(ctx, t.timeout)
		err := probe(asking, t)
		end()
		if ctx.Err() != nil {
			return
		}
		if (err == nil) == answers {
			others = 0
			continue
		}
		others++
		if answers && others < t.unhealthy || !answers && others < t.healthy {
			continue
		}
		answers, others = !answers, 0
		if answers {
			c.Logger.Info("a backend answers again", "service", t.Service, "backend", t.Addr)
		} else {
			c.Logger.Warn("a backend does not answer; new connections go to others", "service", t.Service, "backend", t.Addr, "error", err)
		}
		select {
		case c.results <- result{t, answers}:
		case <-ctx.Done():
			return
		}
	}
}

// serviceAddress is what an event can report about: an address of a service's backends.
type serviceAddress struct {
	service fsm.ServiceRef
	addr    netip.Addr
}

// probeResult combines the results of all targets at a serviceAddress.
type probeResult struct {
	failed, inPlace bool // for any of them
	lists           []fsm.BackendsRef
}

func (c *HealthChecker) findings() map[serviceAddress]probeResult {
	all := make(map[serviceAddress]probeResult, len(c.healthy))
	for t, answers := range c.healthy {
		at := serviceAddress{t.Service, t.Addr.Addr()}
		f := all[at]
		all[at] = probeResult{f.failed || !answers, f.inPlace || t.inPlace, append(f.lists, c.lists[t]...)}
	}
	return all
}

// unrecorded returns the results that a View lacks, in one event for each service.
func (c *HealthChecker) unrecorded(view fsm.View) []*eventpb.BackendsChecked {
	news := map[fsm.ServiceRef]*eventpb.BackendsChecked{}
	for at, found := range c.findings() {
		if !slices.ContainsFunc(found.lists, func(list fsm.BackendsRef) bool {
			b, ok := view.Backend(list, at.addr)
			return ok && found.failed != (b.FailedBy != "")
		}) {
			continue
		}
		p := news[at.service]
		if p == nil {
			p = &eventpb.BackendsChecked{Node: c.Node, Service: &eventpb.ServiceRef{Namespace: at.service.Namespace, Name: at.service.Name}}
			news[at.service] = p
		}
		p.InPlace = p.InPlace || found.inPlace
		if found.failed {
			p.Failed = append(p.Failed, at.addr.AsSlice())
		} else {
			p.Recovered = append(p.Recovered, at.addr.AsSlice())
		}
	}
	var sorted []*eventpb.BackendsChecked
	for _, ref := range slices.SortedFunc(maps.Keys(news), func(a, b fsm.ServiceRef) int { return strings.Compare(a.String(), b.String()) }) {
		p := news[ref]
		sortAddresses(p.Failed)
		sortAddresses(p.Recovered)
		sorted = append(sorted, p)
	}
	return sorted
}

// report appends results to the log. It returns when the View has changed, or when it is time to try again.
func (c *HealthChecker) report(ctx context.Context, news []*eventpb.BackendsChecked, changed <-chan struct{}) {
	for _, p := range news {
		err := c.Append(ctx, &eventpb.Event{Payload: &eventpb.Event_BackendsChecked{BackendsChecked: p}})
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			ref := fsm.ServiceRef{Namespace: p.Service.Namespace, Name: p.Service.Name}
			c.Logger.Warn("the log refused the results of health checks; trying again soon", "service", ref, "error", err)
		}
	}
	select {
	case <-ctx.Done():
	case <-changed:
	case <-time.After(appendRetry):
	}
}
