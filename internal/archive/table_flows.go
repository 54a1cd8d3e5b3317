package archive

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/sqltable"
)

// maxPartFlows is the number of summaries' rows at which a part ends.
const maxPartFlows = 1_000_000

// flowParts has the parts for the flows of one day.
type flowParts struct {
	parts []batchPart
	flows int // in the last part
}

func (d *flowParts) add(s nodeSpan, flows int) {
	if len(d.parts) == 0 || d.flows >= maxPartFlows {
		d.parts = append(d.parts, batchPart{})
		d.flows = 0
	}
	d.flows += flows
	p := &d.parts[len(d.parts)-1]
	if n := len(p.Flows); n > 0 && p.Flows[n-1].Node == s.Node {
		p.Flows[n-1].ToNS = s.ToNS
	} else {
		p.Flows = append(p.Flows, s)
	}
}

// planFlows adds the summaries that begin before the cut, and that the tables lack. Their age does not matter.
func (b *batch) planFlows(ctx context.Context, from *FlowFolder, previous *batch) error {
	nodes, err := from.Nodes(ctx)
	if err != nil {
		return err
	}
	days := map[int64]flowParts{}
	for _, node := range nodes {
		objects, _, err := listFlows(ctx, from, node)
		if err != nil {
			return err
		}
		for _, o := range objects {
			writtenNS := cmp.Or(b.FlowsNS[node], previous.FlowsNS[node], o.FromNS)
			if o.ToNS > writtenNS && o.FromNS < b.CutNS {
				d := days[o.in(day)]
				d.add(nodeSpan{node, writtenNS, o.ToNS}, o.flows)
				days[o.in(day)] = d
				writtenNS = o.ToNS
			}
			b.FlowsNS[node] = writtenNS
		}
	}
	// A node whose folder was deleted sends its flows again, unless they are too old.
	for node, ns := range previous.FlowsNS {
		if ns > b.CutNS-int64(from.MaxAge) {
			b.FlowsNS[node] = max(b.FlowsNS[node], ns)
		}
	}
	for _, number := range slices.Sorted(maps.Keys(days)) {
		b.Parts = append(b.Parts, days[number].parts...)
	}
	return nil
}

// writeFlows adds the rows of a node's summaries, and their coverage.
func writeFlows(ctx context.Context, from FlowStore, s nodeSpan, to *sqltable.Writer) error {
	objects, _, err := listFlows(ctx, from, s.Node)
	if err != nil {
		return err
	}
	c := &flowConverter{nodeSpan: s, hours: sqltable.Hours{Node: s.Node, Emit: to.AddFlows}}
	summaries := func(yield func(*flows.Summary, error) bool) {
		for i, o := range objects {
			// The summary before a gap says whether the agent had stopped.
			beforeGap := o.ToNS == s.FromNS && i+1 < len(objects) && objects[i+1].FromNS > o.ToNS
			overlaps := o.ToNS > s.FromNS && o.FromNS < s.ToNS
			if (beforeGap || overlaps) && !yield(c.convert(ctx, from, o)) {
				return
			}
		}
	}
	err = flows.ReadSummaries(summaries, s.FromNS, s.ToNS, func(*flows.Flow) error { return nil }, func(g flows.Gap) error {
		c.gaps = append(c.gaps, g)
		return nil
	})
	if err != nil {
		return err
	}
	if err := c.hours.Flush(); err != nil {
		return err
	}
	return to.CoverFlows(sqltable.Period(s), c.gaps)
}

// flowConverter turns the summaries of a nodeSpan into rows.
type flowConverter struct {
	nodeSpan
	hours sqltable.Hours
	gaps  []flows.Gap
}

// convert adds all flows of an object. Only a voter without tables merges objects across an end of the span. Then a
// flow belongs to the span in which it begins, and the rest of an earlier one is a gap.
func (c *flowConverter) convert(ctx context.Context, from FlowStore, o flowObject) (*flows.Summary, error) {
	data, err := from.Get(ctx, c.Node, o.name())
	if err != nil {
		return nil, err
	}
	summary, err := o.decode(c.Node, data)
	if err != nil || o.ToNS <= c.FromNS {
		return summary, err
	}
	mixed := flows.Gap{FromNS: c.FromNS, Damaged: "a voter without --archive-parquet has merged some of these flows with earlier ones"}
	only := func(yield func(*flows.Summary, error) bool) { yield(summary, nil) }
	err = flows.ReadSummariesWithLate(only, 0, math.MaxInt64, func(f *flows.Flow) error {
		switch {
		case o.FromNS < c.FromNS && f.FirstNS <= c.FromNS:
			mixed.ToNS = max(mixed.ToNS, f.LastNS)
			return nil
		case o.ToNS > c.ToNS && f.FirstNS > c.ToNS:
			return nil
		}
		return c.hours.Add(f)
	}, nil)
	if mixed.ToNS > mixed.FromNS {
		c.gaps = append(c.gaps, mixed)
	}
	return summary, err
}

// mergeable is like flowsToMerge, but joins no flows that the tables have with others that they lack. It leaves alone
// what a plan may take now. A nil TableWriter allows all.
func (w *TableWriter) mergeable(node string, objects []flowObject, now time.Time) []flowObject {
	if w == nil {
		return flowsToMerge(objects, now)
	}
	writtenNS := w.current().written.FlowsNS[node]
	written := slices.DeleteFunc(slices.Clone(objects), func(o flowObject) bool { return o.ToNS > writtenNS })
	if parts := flowsToMerge(written, now); parts != nil {
		return parts
	}
	openNS := max(writtenNS, now.Truncate(w.period()).UnixNano())
	return flowsToMerge(slices.DeleteFunc(slices.Clone(objects), func(o flowObject) bool { return o.FromNS < openNS }), now)
}
