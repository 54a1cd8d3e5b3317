package logcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/internal/sqltable"
)

// exportTables writes events, flows and their coverage into a folder, as Parquet.
func exportTables(ctx context.Context, c *api.Client, out *output.Printer, req *varvev1.ReadRequest, dir string, force bool) (err error) {
	tables, err := sqltable.BeginExport(dir)
	if err != nil {
		return fmt.Errorf("-f: %w", err)
	}
	defer func() { err = cmp.Or(err, tables.Release()) }()
	if err := exportEvents(ctx, c, out.NewBar("events"), req, tables.Writer); err != nil {
		return err
	}
	end, err := exportFlows(ctx, c, out.NewBar("nodes"), req, tables.Writer)
	if err != nil {
		return err
	}
	if err := exportCoverage(end, tables.Writer); err != nil {
		return err
	}
	if !force && tables.HasEarlier(end.Cluster) {
		return exit.Nof("%s: has an earlier export of cluster %s; choose another folder, or give --force to replace it", dir, end.Cluster)
	}
	replaced, err := tables.Commit(end.Cluster)
	if err != nil {
		return err
	}
	fmt.Fprintf(out.Stdout, "Wrote %s and %s of flows to %s\n",
		human.Plural(tables.EventRows(), "event"), human.Plural(tables.FlowRows(), "row"), dir)
	if replaced {
		fmt.Fprintf(out.Stdout, "They replace the earlier export of cluster %s\n", end.Cluster)
	}
	answer := coverage.Report(end.Coverage)
	report.Write(out, out.Stdout, answer)
	return report.Exit(answer)
}

func exportEvents(ctx context.Context, c *api.Client, bar *output.Bar, req *varvev1.ReadRequest, to *sqltable.Writer) error {
	defer bar.Clear()
	var first, last uint64
	newest := proto.CloneOf(req)
	newest.Tail = 1
	err := calls.ReadLog(ctx, c, newest, func(r *varvev1.Record) error {
		last = r.Revision
		return nil
	})
	if err != nil {
		return err
	}
	err = calls.ReadLog(ctx, c, req, func(r *varvev1.Record) error {
		first = cmp.Or(first, r.Revision)
		last = max(last, r.Revision)
		bar.Set(int(r.Revision-first+1), int(last-first+1))
		return to.AddEvent(r)
	})
	if err != nil || first == 0 {
		return err
	}
	return to.CoverEvents(first, last, proto.Size(req.Filter) > 0, 0)
}

// exportFlows returns the last message, which has the coverage.
func exportFlows(
	ctx context.Context, c *api.Client, bar *output.Bar, req *varvev1.ReadRequest, to *sqltable.Writer,
) (end *varvev1.FlowRows, err error) {
	defer bar.Clear()
	limits := &varvev1.ReadFlowRowsRequest{First: req.First, Last: req.Last, Since: req.Since, Until: req.Until}
	stream, err := c.Tables.ReadFlowRows(ctx, connect.NewRequest(limits))
	if err != nil {
		return nil, err
	}
	done, nodes := 0, 1
	err = calls.Receive(ctx, stream, false, func(m *varvev1.FlowRows) error {
		end = m
		done = max(done, int(m.NodesDone))
		nodes = max(nodes, done, int(m.Nodes))
		bar.What = fmt.Sprintf("nodes, %d rows", to.FlowRows())
		bar.Set(done, nodes)
		if len(m.Parquet) == 0 {
			return nil
		}
		rows, err := sqltable.Decode(m.Node, m.Parquet)
		if err != nil {
			return err
		}
		return to.AddFlows(rows)
	})
	if err == nil && end.GetCoverage() == nil {
		err = errors.New("the agent stopped before it had sent all flows; export again")
	}
	return end, err
}

func exportCoverage(end *varvev1.FlowRows, to *sqltable.Writer) error {
	for _, n := range end.Coverage.Nodes {
		var gaps []flows.Gap
		for _, g := range n.Gaps {
			gaps = append(gaps, flows.Gap{
				FromNS:     g.FromUnixNs,
				ToNS:       g.ToUnixNs,
				Lost:       g.Lost,
				Overflowed: g.Overflowed,
				Damaged:    g.Damaged,
				Stopped:    g.Stopped,
			})
		}
		read := end.Periods[n.Node]
		err := to.CoverFlows(sqltable.Period{Node: n.Node, FromNS: read.GetFromUnixNs(), ToNS: read.GetToUnixNs()}, gaps)
		if err == nil && n.Problem != "" {
			err = to.CoverUnanswered(sqltable.Period{Node: n.Node, FromNS: end.Coverage.FromUnixNs, ToNS: end.Coverage.ToUnixNs}, n.Problem)
		}
		if err != nil {
			return err
		}
	}
	return to.CreateEmpty(end.Coverage.ToUnixNs)
}
