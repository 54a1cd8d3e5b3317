//go:build linux

package archive

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/traffic"
	"github.com/varve-net/varve/log"
)

// The code in flowarchive*.go keeps summaries of a node's flows in the cluster's archive (ADR 80), or else on the voters (ADR 131).

// FlowArchiveConfig says whose flows are archived, and how the node reaches the archive.
type FlowArchiveConfig struct {
	Node     string
	StateDir string
	Votes    bool
	// ToArchive says that the cluster has an archive for flows.
	ToArchive bool
	// Record is nil if the node records no flows. Recorded is closed when it has written its last ones.
	Record   *flows.Store
	Recorded <-chan struct{}
	// Writer copies the log. It is nil on a worker, which asks the voters in Peers.
	Writer           *Writer
	Peers            *member.Peers
	View             func() fsm.View
	Log              traffic.Records
	Interval, MaxAge time.Duration
	Logger           *slog.Logger
}

// FlowArchivePart is the part.
type FlowArchivePart struct {
	// Store has the archived flows of all nodes.
	Store FlowStore

	cfg    FlowArchiveConfig
	folder *FlowFolder // nil on a worker, and without an archive
	keeper *keeper
	sender *FlowSender // nil without a record
}

// NewFlowArchive returns the part.
func NewFlowArchive(c FlowArchiveConfig) *FlowArchivePart {
	p := &FlowArchivePart{cfg: c, Store: voters{c.Peers}}
	p.keeper = newKeeper(&p.cfg)
	switch {
	case !c.ToArchive && c.Votes:
		p.Store = &VoterFlows{Holders: p.keeper.holders, Own: p.keeper.copies}
	case !c.ToArchive:
		p.Store = &VoterFlows{Holders: p.keeper.others}
	case c.Writer != nil:
		p.folder = c.Writer.Archive.Flows()
		p.folder.MaxAge, p.folder.Changed, p.folder.Admit = c.MaxAge, PolicyChanged(c.Log), c.Writer.Admitted
		p.Store = p.folder
	}
	if c.Record != nil {
		p.sender = &FlowSender{
			Store: p.Store, Node: c.Node, Record: c.Record, Recorded: c.Recorded, Changed: PolicyChanged(c.Log), Nodes: p.members,
			Interval: c.Interval, MaxAge: c.MaxAge, Logger: c.Logger,
			OldFormat: func() bool { return c.ToArchive && c.View().FinishedUpgrade().Revision == 0 },
		}
	}
	return p
}

// PolicyChanged looks for changes in a log. What it cannot read may have one.
func PolicyChanged(l traffic.Records) flows.PolicyChanged {
	changes := &traffic.Changes{Log: l}
	return func(after, upTo log.Revision) bool {
		found, err := changes.Between(context.Background(), after+1, upTo)
		return err != nil || len(found) > 0
	}
}

func (p *FlowArchivePart) members() int { return recorded.Present.Len(p.cfg.View()) }

// Run sends this node's flows. The leader also deletes and merges those of nodes that send nothing.
func (p *FlowArchivePart) Run(ctx context.Context) error {
	var running sync.WaitGroup
	running.Go(func() { p.keeper.tidy(ctx) })
	if p.keeper.fetches() {
		running.Go(func() { p.keeper.fetch(ctx) })
	}
	if p.sender != nil {
		running.Go(func() { p.sender.Run(ctx) })
	}
	if p.folder != nil {
		p.folder.SweepWhile(ctx, p.cfg.Writer.Leads, func(err error) {
			p.cfg.Logger.Error("old flows stay in the archive; the leader tries again in an hour", "error", err)
		})
	}
	running.Wait()
	return nil
}

// Folder returns the flows in the archive. It is nil on a worker, and if the archive gets no flows.
func (p *FlowArchivePart) Folder() *FlowFolder { return p.folder }

// ArchivedFrom returns when the archived flows with this node's name begin, or 0.
func (p *FlowArchivePart) ArchivedFrom() int64 {
	if p.sender == nil {
		return 0
	}
	return p.sender.ArchivedFrom()
}

// SendLast sends all flows until now, because the node is about to be removed.
func (p *FlowArchivePart) SendLast(ctx context.Context) error {
	if p.sender == nil {
		return nil
	}
	if err := p.cfg.Record.PrepareStop(ctx); err != nil {
		return err
	}
	return p.sender.SendAll(ctx)
}

// CopiesStatus says how far the voters have this node's flows. It never fails: the node still has them, and other checks
// report silent voters and full disks.
func (p *FlowArchivePart) CopiesStatus(ctx context.Context) (text string, err error) {
	text = "this node records no flows"
	if p.sender != nil {
		text, err = p.sender.Check(ctx)
	}
	if err != nil {
		text = err.Error()
	}
	if p.keeper.fetching.Load() {
		text += "; this voter is still fetching the copies of other voters"
	}
	return text, nil
}

// After returns a check that first asks another one, and then says how far this node's flows are archived.
func (p *FlowArchivePart) After(first func(context.Context) (string, error)) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		text, err := first(ctx)
		if err != nil || p.sender == nil {
			return text, err
		}
		more, err := p.sender.Check(ctx)
		return text + "; " + more, err
	}
}
