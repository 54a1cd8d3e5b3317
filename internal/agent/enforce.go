package agent

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/ipam"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/log/raftlog"
)

// enforcer has the loop from the log to the kernel, and what it works with.
type enforcer struct {
	host
	journal
	dns       *proxy.Client // nil: there is no DNS proxy
	state     logWithOverlay
	fallback  *service.Fallback // nil until the node is a member
	digests   *reconcile.Digests
	gaps      *reconcile.Gaps
	loop      *reconcile.Loop
	grower    *reconcile.Grower
	endpoints *endpoint.Manager
	foreign   *ipam.Foreign
	written   dataplane.Stats // what the first round wrote
}

// logWithFacts is the log, but its state also has the events of this node that still wait for the log
// (cluster.Facts).
type logWithFacts struct {
	*raftlog.Log
	facts *cluster.Facts
}

func (l logWithFacts) View() fsm.View { return l.facts.State() }

// enforce starts the features of the host, and writes the tables of the newest revision to the kernel.
func (n agent) enforce(ctx context.Context, h host, j journal) (*enforcer, error) {
	if err := n.stateChecked(); err != nil {
		return nil, err
	}
	n.met.NotReady("the tables are being written")
	var reading sync.WaitGroup
	reading.Go(func() { h.kernel.ReadAhead(ctx) })
	defer reading.Wait()
	e, err := n.newEnforcer(h, j)
	if err != nil {
		return nil, err
	}
	n.env.Loop, n.env.State, n.env.Containers = e.loop, e.state, e.endpoints.Local
	n.env.Provide(e.endpoints, e.foreign, e.dns)
	n.parts.Add(e.loop, e.grower, n.shipFacts(e))
	if err := n.parts.Start(ctx, n.featureParts(hostStep)...); err != nil {
		return nil, err
	}
	// Traffic goes on during the start. So find the interfaces first, then correct the rows, and remove
	// unused rows last.
	if err := e.endpoints.Adopt(ctx); err != nil {
		return nil, err
	}
	e.written, err = e.loop.Round(ctx)
	if err != nil && e.loop.Stalled() && !errors.Is(err, reconcile.ErrRulesUnsaved) {
		if larger := e.grower.Needed(); len(larger) > 0 {
			return nil, larger
		}
		return nil, err
	}
	n.met.Bootstrapped(phaseMaps, time.Since(n.began))
	e.endpoints.Recover(ctx)
	if err := h.kernel.RetireMaps(ctx); err != nil { // only now do IPVLAN slaves have the new programs
		return nil, err
	}
	return e, nil
}

func (n agent) newEnforcer(h host, j journal) (e *enforcer, err error) {
	e = &enforcer{host: h, journal: j, state: n.openOverlay(j)}
	var rules reconcile.Rules
	if n.DNSProxy != node.DNSProxyOff {
		e.dns, err = proxy.NewClient(proxy.ClientConfig{
			Cluster: n.Cluster, Node: n.Node, Version: n.Version, StateDir: n.StateDir, BPFRoot: n.BPFRoot, Socket: n.DNSSocket,
			Child: n.DNSProxy == node.DNSProxyChild, Args: n.DNSProxyArgs, Log: n.log, Logger: n.Logger,
			Behind: func() bool { waiting, _, _ := j.facts.Waiting(); return waiting > 0 }, // the error says why they wait
		})
		if err != nil {
			return nil, err
		}
		n.parts.Add(e.dns)
		rules = e.dns.Rules()
	}
	e.digests, err = reconcile.OpenDigests(n.StateDir, n.Logger)
	if err != nil {
		return nil, err
	}
	n.parts.OnClose(e.digests.Close)
	e.gaps = reconcile.OpenGaps(n.StateDir, n.Node, n.Logger)
	n.parts.OnClose(e.gaps.Close)
	bindings := endpoint.NewBindings(n.Node)
	e.grower = &reconcile.Grower{
		Capacities: h.kernel.Capacities, Configured: node.MapSizes(&n.Config), HandOver: n.log.HandOver,
		ProxyFollows: func(ctx context.Context) error { return proxy.CheckFollowsMaps(ctx, n.DNSSocket) },
	}
	e.loop = reconcile.New(reconcile.Config{
		Node: n.Node, Log: e.state, Kernel: h.kernel, Interfaces: bindings.Of, Rules: rules, Parts: n.parts,
		Observe: n.met.ObserveRound, Record: e.digests.Record, Gaps: e.gaps, Logger: n.Logger,
		Room: reconcile.Room{
			Capacities: h.kernel.Capacities, KernelTables: h.kernel.KernelTables, Grows: e.grower.Grows, MaxRows: e.grower.MaxRows(),
		},
	})
	e.grower.Loop = e.loop
	e.foreign = ipam.NewForeign(n.env)
	c := endpoint.Config{
		Cluster:          n.Cluster,
		Node:             n.Node,
		IPv4Range:        n.IPv4Range,
		IPv6Range:        n.IPv6Range,
		MoreAddresses:    n.ranges(n.log).More,
		AdoptBehind:      n.AdoptBehind,
		ForeignAddresses: e.foreign.Addresses,
		ForeignRoute:     hostnet.RoutedApart,
		IsHostAddress:    hostnet.IsLocal,
		MTU:              h.mtu,
		IPv4BigTCP:       n.IPv4BigTCP,
		IPv6BigTCP:       n.IPv6BigTCP,
		View:             j.facts.State,
		Facts:            j.facts,
		Tables:           e.loop,
		Links:            h.kernel,
		Bindings:         bindings,
		Logger:           n.Logger,
	}
	if e.dns != nil {
		c.Facts = e.dns.NamesFirst(j.facts)
	}
	if n.IPVLANMaster != "" {
		c.MAC = h.kernel.MasterMAC // all slaves have the MAC of their master
	}
	if n.Orchestrator != nil {
		c.Workloads = n.workloads(e)
	}
	e.endpoints = endpoint.New(c)
	return e, nil
}

// shipFacts returns the part that appends the events that wait for the log, and updates the kernel.
func (n agent) shipFacts(e *enforcer) component.Component {
	resync := func(ctx context.Context) {
		if err := e.loop.Resync(ctx); err != nil && ctx.Err() == nil {
			n.Logger.Warn("the tables do not follow the log yet; it is tried again", "error", err)
		}
	}
	return component.Task(func(ctx context.Context) {
		var shipping sync.WaitGroup
		defer shipping.Wait()
		shipping.Go(func() { e.facts.Ship(ctx, e.endpoints.UndoRefused, resync) })
		for {
			select {
			case <-ctx.Done():
				return
			case <-e.announcer.Queued():
				resync(ctx)
			}
		}
	}, component.Check{Name: "facts", Run: func(context.Context) (string, error) { return waitingFacts(e.facts) }})
}
