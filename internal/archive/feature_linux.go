package archive

import (
	"cmp"
	"context"
	"time"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/log/eventpb"
)

// Agent registers the settings of the archive, the parts that copy events and flows to it, and their metric.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    a.checkSettings,
		Metrics:  func(m *metrics.Metrics) { m.Declare(descBehind) },
		Scrape:   scrape,
		Steps:    node.Steps{Observe: a.open},
		Recorder: node.Steps{Observe: a.open},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	flowsMaxAge time.Duration // how long the archive keeps summaries of flows; 0: it gets none
	parquet     bool
}

// The names of the checks of the archive, and of its Parquet tables.
const (
	checkArchive = "archive"
	checkParquet = "parquet"
)

// open adds the parts with which a voter copies the log to the archive while it leads, and each node its flows.
func (a *agent) open(_ context.Context, n *node.Agent) (err error) {
	if n.Archive == "" {
		a.keepFlows(n, nil)
		return nil
	}
	n.AboutOthers = append(n.AboutOthers, checkArchive, checkParquet)
	var writer *Writer
	check := func(context.Context) (string, error) {
		return "the voters copy the log; `varve cluster status` shows their problems", nil
	}
	if n.Votes {
		writer, err = openWriter(n)
		if err != nil {
			return err
		}
		guard := &Guard{StateDir: n.StateDir, Writer: writer}
		check = guard.Before(writer.Check)
		n.Components.Go(func(ctx context.Context) {
			if guard.Await(ctx) {
				writer.Run(ctx)
			}
		})
	}
	summaries := a.keepFlows(n, writer)
	if a.flowsMaxAge > 0 {
		check = summaries.After(check)
	}
	n.Components.Add(component.Status(checkArchive, check))
	if a.parquet && n.Votes {
		tables := NewTableWriter(writer, summaries.Folder())
		n.Components.Go(tables.Run)
		n.Components.Add(component.Status(checkParquet, tables.Check))
	}
	return nil
}

func openWriter(n *node.Agent) (*Writer, error) {
	opened, err := Open(n.Archive)
	if err != nil {
		return nil, err
	}
	writer := &Writer{
		Archive:  opened,
		Node:     n.Node,
		Past:     n.Past,
		View:     n.Log.View,
		Head:     n.API.Signer.Head,
		Interval: n.ArchiveInterval,
		Leads:    n.Leads,
		Logger:   n.Logger,
	}
	writer.AppendEvent = func(ctx context.Context) error {
		note := &eventpb.Note{Stream: "varve/archive", Json: `"the archive needs a record, and retention has deleted all"`}
		_, err := n.Author().AsAdmin(ctx, &eventpb.Event{Payload: &eventpb.Event_Note{Note: note}})
		return err
	}
	n.HoldHistory(writer.Copied)
	n.CredentialFiles = append(n.CredentialFiles, opened.CredentialsErr)
	n.Provide(writer)
	return writer, nil
}

// keepFlows adds the part that lets summaries of flows outlive their node. writer is nil if this node writes no archive.
func (a *agent) keepFlows(n *node.Agent, writer *Writer) *FlowArchivePart {
	toArchive := n.Archive != "" && a.flowsMaxAge > 0
	maxAge := flows.SummaryAge(cmp.Or(n.FlowStoreMaxAge, flows.DefaultMaxAge))
	if toArchive {
		maxAge = a.flowsMaxAge
	}
	summaries := NewFlowArchive(FlowArchiveConfig{
		Node:      n.Node,
		StateDir:  n.StateDir,
		Votes:     n.Votes,
		ToArchive: toArchive,
		Record:    n.Use[*flows.Store](),
		Recorded:  n.FlowsWritten,
		Writer:    writer,
		Peers:     n.Peers,
		View:      n.Log.View,
		Log:       n.Past.Log,
		Interval:  n.ArchiveInterval,
		MaxAge:    maxAge,
		Logger:    n.Logger,
	})
	n.Components.Add(summaries)
	n.API.Provide(summaries.Store)
	n.API.ArchivedFrom, n.API.SendLastFlows = summaries.ArchivedFrom, summaries.SendLast
	if !toArchive {
		n.AddStatusLine("copies", summaries.CopiesStatus)
	}
	return summaries
}

var (
	descBehind = metrics.Gauge("archive_behind_seconds",
		"Age of the oldest event that this voter has not seen in the archive; 0 if there is none.")
)

func scrape(n *node.Agent, s metrics.Scrape) {
	if writer, ok := n.Find[*Writer](); ok {
		s.Set(descBehind, writer.Behind().Seconds())
	}
}
