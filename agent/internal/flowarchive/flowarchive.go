// Package flowarchive keeps summaries of a node's flows in the cluster's archive (docs/log/archive.md).
package flowarchive

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/archive"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/traffic"
)

// Config says whose flows are archived, and how the node reaches the archive.
type Config struct {
	Node string
	// Record is nil if the node records no flows. Recorded is closed when it has written its last ones.
	Record   *flows.Store
	Recorded <-chan struct{}
	// Writer copies the log. It is nil on a worker, which asks the voters in Peers.
	Writer           *archive.Writer
	Peers            *member.Peers
	View             func() fsm.View
	Log              traffic.Records
	Interval, MaxAge time.Duration
	Logger           *slog.Logger
}

// Part is the part.
type Part struct {
	// Store has the archived flows of all nodes.
	Store archive.FlowStore

	cfg    Config
	folder *archive.FlowFolder // nil on a worker
	sender *archive.FlowSender // nil without a record
}

// New returns the part.
func New(c Config) *Part {
	p := &Part{cfg: c, Store: voters{c.Peers}}
	if c.Writer != nil {
		p.folder = c.Writer.Archive.Flows()
		p.folder.MaxAge, p.folder.Changed, p.folder.Admit = c.MaxAge, PolicyChanged(c.Log), c.Writer.Admitted
		p.Store = p.folder
	}
	if c.Record != nil {
		p.sender = &archive.FlowSender{
			Store: p.Store, Node: c.Node, Record: c.Record, Recorded: c.Recorded, Changed: PolicyChanged(c.Log), Nodes: p.members,
			Interval: c.Interval, MaxAge: c.MaxAge, Logger: c.Logger,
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

func (p *Part) members() (count int) {
	for n := range p.cfg.View().Nodes() {
		if !n.Left {
			count++
		}
	}
	return count
}

// Run sends this node's flows. The leader also deletes and merges those of nodes that send nothing.
func (p *Part) Run(ctx context.Context) error {
	var running sync.WaitGroup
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

// ArchivedFrom returns when the archived flows with this node's name begin, or 0.
func (p *Part) ArchivedFrom() int64 {
	if p.sender == nil {
		return 0
	}
	return p.sender.ArchivedFrom()
}

// After returns a check that first asks another one, and then says how far this node's flows are archived.
func (p *Part) After(first func(context.Context) (string, error)) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		text, err := first(ctx)
		if err != nil || p.sender == nil {
			return text, err
		}
		more, err := p.sender.Check(ctx)
		return text + "; " + more, err
	}
}
