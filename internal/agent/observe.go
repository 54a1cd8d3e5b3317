package agent

import (
	"cmp"
	"context"
	"path/filepath"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/archive/flowarchive"
	"github.com/varve-net/varve/internal/endpoint/quota"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/flows/flowcontext"
	"github.com/varve-net/varve/internal/hubble/flowmetrics"
	"github.com/varve-net/varve/internal/jetstream"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/nodes/join"
	"github.com/varve-net/varve/internal/proxy/dnsclient"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/proxy/monitor"
	"github.com/varve-net/varve/internal/reconcile/drift"
	"github.com/varve-net/varve/internal/status/reach"
	"github.com/varve-net/varve/internal/witnesses/signer"
	"github.com/varve-net/varve/log/eventpb"
)

// observers has the parts that watch a node, and that its API reads.
type observers struct {
	flows   *flows.Store // nil: no flows are recorded
	events  *monitor.Events
	names   *dnsclient.Names // nil: there is no DNS proxy
	shares  *quota.Watcher
	reach   *reach.Prober
	drift   *drift.Watcher
	heads   *signer.Signer
	archive *archive.Writer // nil: there is none, or this node does not vote
	// archivedFlows has the flows in the archive, or else the voters' copies.
	archivedFlows *flowarchive.Part
	feed          *jetstream.Feed // nil: there is none, or this node does not vote
}

// observe makes the observers of a node that enforces policy.
func (n node) observe(e *enforcer) (_ *observers, err error) {
	o := new(observers)
	recorded := make(chan struct{})
	o.flows, err = n.openFlows(e.kernel, recorded)
	if err != nil {
		return nil, err
	}
	e.setup.Flows = o.flows
	var proxy link.Proxy
	var proxyDir string
	var repairNames func(context.Context) (int, []datapath.Difference, error)
	if e.dns != nil {
		o.names = e.dns.Names(e.loop.Current)
		proxy, proxyDir, repairNames = e.dns.Proxy(), dnsclient.Dir(n.StateDir), o.names.Repair
	}
	o.events = monitor.New(monitor.Config{
		Node:     n.Node,
		Kernel:   e.kernel.Events,
		Notice:   e.portGuard.Notice,
		Reply:    e.kernel.Reply,
		ProxyDir: proxyDir,
		InForce:  e.loop.InForce,
		Earlier:  e.loop.Earlier,
		Newest:   n.log.View,
		Recorded: o.flows,
		Logger:   n.Logger,
	})
	o.shares = quota.New(quota.Config{
		Kernel: e.kernel, Endpoints: e.endpoints, Proxy: dnsclient.Overuses(proxy), Publish: o.events.Publish, Logger: n.Logger,
	})
	o.reach = reach.New(reach.Config{
		Node: n.Node, EnableIPv4: n.EnableIPv4, EnableIPv6: n.EnableIPv6, IPv4Range: n.IPv4Range, IPv6Range: n.IPv6Range,
		TunnelPort: n.TunnelPort, Native: n.Native, Encrypted: n.Encryption != nil, IPVLAN: n.IPVLANMaster != "",
		View: n.log.View, MTU: e.mtu.Get, Blocked: e.kernel.Blocked(), Observe: n.met.ObserveReach, Logger: n.Logger,
	})
	o.drift = &drift.Watcher{
		Kernel: e.kernel, Endpoints: e.endpoints, Parts: n.parts, Every: n.DriftInterval, Current: e.loop.Current, Names: repairNames,
		Publish: o.events.Publish, Repaired: n.met.MapDriftRepaired, Validated: n.met.DatapathValidated, Logger: n.Logger,
	}
	o.heads = &signer.Signer{
		Keys:      e.keys,
		Hold:      e.loop.Hold,
		Sync:      n.log.History().SyncTo,
		Witnesses: n.witnesses,
		Announce:  e.announcer.Announce,
	}
	n.parts.Add(part.If(len(n.HubbleMetrics) > 0, flowmetrics.New(flowmetrics.Config{
		Metrics:  n.HubbleMetrics,
		Registry: n.met.Registry(),
		Flows:    o.events.CountWith,
		View:     n.log.View,
	})))
	n.parts.Add(o.events, o.shares, o.reach, o.drift, o.heads)
	if err := n.openArchive(o, recorded); err != nil {
		return nil, err
	}
	o.feed = n.openFeed()
	return o, nil
}

// openFlows opens the node's flow record. It returns nil if the record is off. Else it closes recorded after the last flows are written.
func (n node) openFlows(kernel *dataplane.Dataplane, recorded chan<- struct{}) (*flows.Store, error) {
	if n.FlowStoreMaxBytes == 0 {
		if err := flows.NoteUnrecorded(filepath.Join(n.StateDir, "flows")); err != nil {
			n.Logger.Warn("the old flow record will take this time for a stop of the agent", "error", err)
		}
		return nil, nil
	}
	config := n.flowsConfig()
	config.Lost = func() (uint64, error) { _, lost, err := kernel.Counters(); return lost, err }
	config.AddNames = func(all []flows.Flow) { flowcontext.AddNames(context.Background(), n.past, n.Node, all) }
	store, err := flows.Open(config)
	if err != nil {
		return nil, err
	}
	n.parts.OnClose(store.Close)
	n.parts.Go(func(ctx context.Context) { store.Run(ctx); close(recorded) })
	return store, nil
}

func (n node) flowsConfig() flows.Config {
	return flows.Config{
		Dir: filepath.Join(n.StateDir, "flows"), MaxBytes: n.FlowStoreMaxBytes, MaxAge: n.FlowStoreMaxAge, Logger: n.Logger,
		SummaryEvery: archive.SummaryEvery(n.ArchiveInterval),
		Changed:      flowarchive.PolicyChanged(n.past.Log),
	}
}

// checkArchive is the name of the archive's check.
const checkArchive = "archive"

// checkParquet is the name of the check of the archive's Parquet tables.
const checkParquet = "parquet"

// openArchive adds the parts with which a voter copies the log to the archive while it leads, and each node its flows.
func (n node) openArchive(o *observers, recorded <-chan struct{}) error {
	if n.Archive == "" {
		n.keepFlows(o, recorded)
		return nil
	}
	check := func(context.Context) (string, error) {
		return "the voters copy the log; `varve cluster status` shows their problems", nil
	}
	if n.votes {
		a, err := archive.Open(n.Archive)
		if err != nil {
			return err
		}
		o.archive = &archive.Writer{
			Archive:  a,
			Node:     n.Node,
			Past:     n.past,
			View:     n.log.View,
			Head:     o.heads.Head,
			Interval: n.ArchiveInterval,
			Leads:    n.leads,
			Logger:   n.Logger,
		}
		o.archive.AppendEvent = func(ctx context.Context) error {
			note := &eventpb.Note{Stream: "varve/archive", Json: `"the archive needs a record, and retention has deleted all"`}
			_, err := n.author(n.log).AsAdmin(ctx, &eventpb.Event{Payload: &eventpb.Event_Note{Note: note}})
			return err
		}
		guard := &join.ArchiveGuard{StateDir: n.StateDir, Writer: o.archive}
		n.keeper.Archived, check = o.archive.Copied, guard.Before(o.archive.Check)
		n.parts.Go(func(ctx context.Context) {
			if guard.Await(ctx) {
				o.archive.Run(ctx)
			}
		})
	}
	n.keepFlows(o, recorded)
	if n.ArchivesFlows() {
		check = o.archivedFlows.After(check)
	}
	n.parts.Add(part.Status(checkArchive, check))
	if n.ArchiveParquet && n.votes {
		tables := archive.NewTableWriter(o.archive, o.archivedFlows.Folder())
		n.parts.Go(tables.Run)
		n.parts.Add(part.Status(checkParquet, tables.Check))
	}
	return nil
}

// keepFlows adds the part that lets summaries of flows outlive their node.
func (n node) keepFlows(o *observers, recorded <-chan struct{}) {
	maxAge := flows.SummaryAge(cmp.Or(n.FlowStoreMaxAge, flows.DefaultMaxAge))
	if n.ArchivesFlows() {
		maxAge = n.ArchiveFlowsMaxAge
	}
	o.archivedFlows = flowarchive.New(flowarchive.Config{
		Node:      n.Node,
		StateDir:  n.StateDir,
		Votes:     n.votes,
		ToArchive: n.ArchivesFlows(),
		Record:    o.flows,
		Recorded:  recorded,
		Writer:    o.archive,
		Peers:     n.peers,
		View:      n.log.View,
		Log:       n.past.Log,
		Interval:  cmp.Or(n.ArchiveInterval, archive.DefaultInterval),
		MaxAge:    maxAge,
		Logger:    n.Logger,
	})
	n.parts.Add(o.archivedFlows)
}
