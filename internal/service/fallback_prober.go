package service

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// leaderTime is how long a leader that is back may take to find a node dead. After that, the log counts.
	leaderTime = 30 * time.Second
	// probesAtOnce is how many machines are probed at the same time.
	probesAtOnce = 32
	// pausePerNode lengthens the pause between two rounds, so that a node gets at most 50 probes a second from all others.
	pausePerNode = 20 * time.Millisecond
)

// prober finds the dead machines among the nodes with backends, while no leader does.
type prober struct {
	*FallbackConfig

	mu     sync.Mutex
	dead   map[string]bool // as in [fsm.Probes]; replaced, never changed
	checks []*eventpb.BackendsChecked
}

func (p *prober) run(ctx context.Context) {
	lastWell, lastFailed := time.Now(), time.Now()
	if len(p.findings(true).Dead) > 0 {
		lastWell = time.Time{} // the agent has restarted without a leader
	}
	for pause := time.Second; timing.Sleep(ctx, pause); {
		leaderless := p.LogErr() != nil
		if leaderless {
			lastFailed = time.Now()
		} else {
			lastWell = time.Now()
		}
		var nodes []string
		switch {
		case leaderless && time.Since(lastWell) >= beginAfter:
			nodes = nodesWithBackends(p.View())
		case time.Since(lastFailed) < leaderTime:
			nodes = slices.Collect(maps.Keys(p.findings(false).Dead))
		}
		p.probe(ctx, nodes)
		pause = max(time.Second, time.Duration(len(nodes))*pausePerNode)
	}
}

// probe replaces the findings by those for some nodes.
func (p *prober) probe(ctx context.Context, nodes []string) {
	view, before := p.View(), p.findings(false).Dead
	next := map[string]bool{}
	var mu sync.Mutex
	var probes errgroup.Group
	probes.SetLimit(probesAtOnce)
	for _, name := range nodes {
		n, ok := view.Node(name)
		if !ok || n.Left || name == p.Overlay.node {
			continue
		}
		inLog := view.Condition(name).Dead
		wasDead, found := before[name]
		if !found {
			wasDead = inLog
		}
		probes.Go(func() error {
			dead := !p.ShowsLife(ctx, view, p.Overlay.node, n, wasDead)
			mu.Lock()
			defer mu.Unlock()
			if dead != inLog {
				next[name] = dead
			}
			return nil
		})
	}
	_ = probes.Wait() // no probe returns an error
	if ctx.Err() != nil {
		return // the probes were cut short
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dead = next
}

// findings returns what differs from the log. Health checks count only without a leader, since the log gets them at once.
func (p *prober) findings(leaderless bool) fsm.Probes {
	p.mu.Lock()
	defer p.mu.Unlock()
	if leaderless {
		return fsm.Probes{Dead: p.dead, Checks: p.checks}
	}
	return fsm.Probes{Dead: p.dead}
}

// SetUnrecordedChecks takes all results of this node's health checks that the log lacks.
func (f *Fallback) SetUnrecordedChecks(checks []*eventpb.BackendsChecked) {
	f.prober.mu.Lock()
	defer f.prober.mu.Unlock()
	f.prober.checks = checks
}

func nodesWithBackends(view fsm.View) []string {
	nodes := map[string]bool{}
	for l := range view.BackendLists() {
		for b := range view.BackendsIn(l.Ref) {
			nodes[view.MachineOf(l, b)] = true
		}
	}
	return slices.Sorted(maps.Keys(nodes))
}

// servicesOf returns the services whose backends some probes concern.
func servicesOf(view fsm.View, p fsm.Probes) (services []fsm.ServiceRef) {
	for _, results := range p.Checks {
		services = append(services, fsm.ServiceRef{Namespace: results.Service.GetNamespace(), Name: results.Service.GetName()})
	}
	for l := range view.BackendLists() {
		for b := range view.BackendsIn(l.Ref) {
			_, differs := p.Dead[view.MachineOf(l, b)]
			if differs {
				services = append(services, l.ServiceRef())
				break
			}
		}
	}
	return services
}
