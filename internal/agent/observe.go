package agent

import (
	"context"
	"path/filepath"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/internal/witnesses"
)

// observers has the parts that watch a node, and that its API reads.
type observers struct {
	flows  *flows.Store // nil: no flows are recorded
	events *proxy.MonitorEvents
	names  *proxy.ClientNames // nil: there is no DNS proxy
	shares *endpoint.QuotaWatcher
	drift  *reconcile.DriftWatcher
	heads  *witnesses.Signer
}

// observe makes the observers of a node that enforces policy.
func (n agent) observe(ctx context.Context, e *enforcer) (_ *observers, err error) {
	o := new(observers)
	recorded := make(chan struct{})
	o.flows, err = n.openFlows(e.kernel, recorded)
	if err != nil {
		return nil, err
	}
	var remote link.Proxy
	var proxyDir string
	var repairNames func(context.Context) (int, []datapath.Difference, error)
	if e.dns != nil {
		o.names = e.dns.Names(e.loop.Current)
		remote, proxyDir, repairNames = e.dns.Proxy(), proxy.ClientDir(n.StateDir), o.names.Repair
	}
	o.events = proxy.NewMonitor(proxy.MonitorConfig{
		Node:     n.Node,
		Kernel:   e.kernel.Events,
		Notice:   n.env.Use[*nodes.PortGuard]().Notice,
		Reply:    e.kernel.Reply,
		Dialled:  e.kernel.Dialled,
		Readings: e.kernel.Readings,
		ProxyDir: proxyDir,
		InForce:  e.loop.InForce,
		Earlier:  e.loop.Earlier,
		Newest:   n.log.View,
		Recorded: o.flows,
		Logger:   n.Logger,
	})
	if watch, err := e.kernel.WatchNetfilter(); err != nil {
		n.Logger.Warn("what the node's nftables or iptables drop will look like connections without a reply", "error", err)
	} else {
		n.parts.OnClose(watch.Close)
	}
	o.shares = endpoint.NewQuotaWatcher(endpoint.QuotaConfig{
		Kernel: e.kernel, Endpoints: e.endpoints, Proxy: proxy.Overuses(remote), Publish: o.events.Publish, Logger: n.Logger,
	})
	o.drift = &reconcile.DriftWatcher{
		Kernel: e.kernel, Endpoints: e.endpoints, Parts: n.parts, Every: n.DriftInterval, Current: e.loop.Current, Names: repairNames,
		Publish: o.events.Publish, Repaired: n.met.MapDriftRepaired, Validated: n.met.DatapathValidated, Logger: n.Logger,
	}
	o.heads = &witnesses.Signer{
		SigningKeys: e.keys,
		Hold:        e.loop.Hold,
		Sync:        n.log.History().SyncTo,
		Witnesses:   n.witnesses,
		Announce:    e.announcer.Announce,
	}
	n.parts.Add(o.events, o.shares, o.drift, o.heads)
	n.env.Provide(o.events, o.shares)
	return o, n.observeFeatures(ctx, o, recorded)
}

// observeFeatures takes the step Observe. written is closed after the last flows are in the record.
func (n agent) observeFeatures(ctx context.Context, o *observers, written <-chan struct{}) error {
	n.env.FlowsWritten, n.env.API.Signer = written, o.heads
	n.env.Provide(o.flows)
	return n.callFeatures(ctx, observeStep)
}

// openFlows opens the node's flow record. It returns nil if the record is off. Else it closes recorded after the last flows are written.
func (n agent) openFlows(kernel *dataplane.Dataplane, recorded chan<- struct{}) (*flows.Store, error) {
	if n.FlowStoreMaxBytes == 0 {
		if err := flows.NoteUnrecorded(filepath.Join(n.StateDir, "flows")); err != nil {
			n.Logger.Warn("the old flow record will take this time for a stop of the agent", "error", err)
		}
		return nil, nil
	}
	config := n.flowsConfig()
	config.Lost = func() (uint64, error) { _, lost, err := kernel.Counters(); return lost, err }
	config.AddNames = func(all []flows.Flow) { flows.AddNames(context.Background(), n.past, n.Node, all) }
	store, err := flows.Open(config)
	if err != nil {
		return nil, err
	}
	n.parts.OnClose(store.Close)
	n.parts.Go(func(ctx context.Context) { store.Run(ctx); close(recorded) })
	return store, nil
}

func (n agent) flowsConfig() flows.Config {
	return flows.Config{
		Dir: filepath.Join(n.StateDir, "flows"), MaxBytes: n.FlowStoreMaxBytes, MaxAge: n.FlowStoreMaxAge, Logger: n.Logger,
		SummaryEvery: archive.SummaryEvery(n.ArchiveInterval),
		Changed:      archive.PolicyChanged(n.past.Log),
	}
}
