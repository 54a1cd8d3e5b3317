package agent

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/agent/gc"
	"github.com/varve-net/varve/internal/ipam"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/log"
)

// run starts the parts of an agent, and runs them until ctx ends or one of them returns an error. Each step returns
// what it makes. Where the order has another reason, a comment gives it. restart ends ctx.
func run(ctx context.Context, cfg node.Config, p process, restart func(error)) (err error) {
	s := start{process: p, parts: new(component.Set), began: time.Now(), listen: cfg.ListenOptions()}
	defer func() { err = errors.Join(err, s.parts.Close()) }()
	s.parts.Go(gc.Start())
	settings, stored, err := s.enforceStored(ctx, cfg)
	if err != nil {
		return err
	}
	s.met, err = openMetrics(cfg, s.parts)
	if err != nil {
		return err
	}
	m, err := s.join(ctx, cfg, settings, stored)
	if err != nil {
		return err
	}
	network, err := m.openNetwork(ctx)
	if err != nil {
		return err
	}
	watcher, err := m.watchEpoch(ctx, network, restart) // before the steps that wait for a leader
	if err != nil {
		return err
	}
	var loadedKernel func() (*dataplane.Dataplane, error)
	if !ipam.ChoosesFamilies(&m.Config, m.podFamilies) {
		loadedKernel = m.loadKernel() // it loads while the log is read
	}
	replica, err := m.openLog(ctx, network)
	if err != nil {
		return err
	}
	if recorded.Log(replica.log.View()) {
		return errRecordersLog
	}
	trusted, err := m.checkPast(ctx, replica)
	if err != nil {
		return err
	}
	n, err := m.readOwnRecord(ctx, network, trusted, watcher)
	if err != nil {
		return err
	}
	if loadedKernel == nil {
		loadedKernel = n.loadKernel()
	}
	listener, err := n.bindSocket() // before anything in the kernel changes, because this fails if another agent runs
	if err != nil {
		return err
	}
	k, err := n.openKernel(ctx, loadedKernel)
	if err != nil {
		return err
	}
	j, err := n.openJournal(ctx, k)
	if err != nil {
		return err
	}
	e, err := n.enforce(ctx, k, j)
	if err != nil {
		return err
	}
	o, err := n.observe(ctx, e)
	if err != nil {
		return err
	}
	c, err := n.openMembership(o, e.announcer.PeerAddress(), e.kernel.Capacities())
	if err != nil {
		return err
	}
	e.fallback = n.backendFallback(e)
	n.env.Provide(e.fallback)
	s.parts.Add(e.fallback)
	if err := s.parts.Start(ctx, n.featureParts(memberStep)...); err != nil {
		return err
	}
	api, err := n.openServer(ctx, listener, e, o, c) // after all parts that have checks
	if err != nil {
		return err
	}
	if err := n.serveOthers(c, api); err != nil {
		return err
	}
	n.followOrchestrator(e, c, api)
	return n.serve(ctx, c)
}

// start has what all steps of one start share.
type start struct {
	process
	parts  *component.Set
	met    *metrics.Metrics
	began  time.Time
	listen net.ListenConfig // for all addresses in the settings
}

// machine is a host that knows its cluster. Its Config has the orchestrator's answers.
type machine struct {
	node.Config
	start
	description
	id       cluster.Identity
	votes    bool // this node replicates the log with Raft; if false, it follows the voters
	epoch    epoch.File
	decision nodes.BootDecision
	enforced log.Revision // see [nodes.BootDirectory.Enforced]
	chooser  *hostnet.Chooser
}

// agent is a machine that has its log. Its Config is complete.
type agent struct {
	machine
	*network
	trustedReplica
	watcher *nodes.JoinWatcher // nil without a registry
	env     *node.Agent        // what features see of it
}

// serve runs the parts.
func (n agent) serve(ctx context.Context, c *membership) error {
	// First another voter becomes the leader, while this node still answers. So appends on other nodes wait
	// only for the election, not for the end of this agent.
	working, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	defer context.AfterFunc(ctx, func() {
		if _, restarts := errors.AsType[*nodes.EndpointChange](context.Cause(ctx)); !restarts {
			n.parts.Finish(working)
		}
		n.log.HandOver()
		stop()
	})()
	return n.parts.Run(working, func() {
		if n.watcher != nil {
			n.watcher.Started(nodes.Member{Author: n.author(n.log), LeaderErr: c.reporter.Err, Token: c.leaderToken})
		}
		n.ready()
	})
}

// inBackground starts f. The result waits for it, and may be called several times.
func inBackground[T any](f func() (T, error)) func() (T, error) {
	wait := sync.OnceValues(f)
	go wait() //nolint:errcheck // the caller gets the error
	return wait
}
