package flows

import (
	"context"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

const (
	// clockSlack is how far the clock of another node may be behind.
	clockSlack = int64(5 * time.Second)
	// firstStart is how long an agent may need from its join until it records.
	firstStart = int64(2 * time.Minute)
)

// doubt is a time without a record. Its flows are gone, unless the log shows that there were none.
type doubt struct {
	gap        *varvev1.FlowGap
	start, end moment
	// hostEnd is the last moment at which a policy for the node itself counts.
	hostEnd moment
	// onlyNew says that only a new endpoint counts. It proves that the agent ran again after the end of its copy.
	onlyNew bool
}

// markGone decides which gaps hide flows (ADR 131). askedNS is when the question began, and former has the nodes that
// have left. The error is that of ctx.
func (s *GatherNodes) markGone(ctx context.Context, c *varvev1.Coverage, askedNS int64, former map[string]int64) error {
	var doubts []doubt
	var moments []moment
	add := func(d doubt) {
		if d.start.ns <= d.end.ns {
			doubts = append(doubts, d)
			moments = append(moments, d.start, d.end, d.hostEnd)
		}
	}
	for _, n := range c.Nodes {
		_, left := former[n.Node]
		for _, g := range n.Gaps {
			g.Gone = g.Lost+g.Overflowed > 0 || g.Damaged != ""
			c.FlowsGone = c.FlowsGone || g.Gone
			isLast := !left && g.ToUnixNs >= c.ToUnixNs
			if g.Gone || (isLast && s.comesLater(n, g, askedNS)) {
				continue
			}
			d := doubtAbout(n, g)
			add(d)
			if left && g.Stopped && g.FromUnixNs >= n.SummariesUntilUnixNs {
				d.start.ns, d.onlyNew = g.FromUnixNs, true
				add(d)
			}
		}
	}
	at := s.activities.at(ctx, s.Records.Past, moments)
	for _, d := range doubts {
		start := at[d.start] // if the log lacks it, all endpoints that the node ever had count
		end, known := at[d.end]
		hadTraffic := start.hasEndpoints || start.hostPolicy || at[d.hostEnd].hostPolicy
		endpointsMayDiffer := !known || end.created != start.created
		if endpointsMayDiffer || (hadTraffic && !d.onlyNew) {
			d.gap.Gone = true
		}
		c.FlowsGone = c.FlowsGone || d.gap.Gone
	}
	return ctx.Err()
}

// comesLater reports whether the gap at the end of a member's record only lacks flows that are still to come.
func (s *GatherNodes) comesLater(n *varvev1.NodeCoverage, g *varvev1.FlowGap, askedNS int64) bool {
	switch {
	case n.Problem != "":
		return true // the node may have them, and the answer is incomplete anyway
	case g.ToUnixNs < askedNS-clockSlack:
		return false
	case s.Records.Archive: // the nodes of a cluster do not upload at the same moment
		return g.ToUnixNs-g.FromUnixNs <= int64(MaxPause)
	}
	return true
}

// doubtAbout returns the part of a gap that a restart does not explain. It may end before it starts.
func doubtAbout(n *varvev1.NodeCoverage, g *varvev1.FlowGap) doubt {
	d := doubt{
		gap:   g,
		start: moment{node: n.Node, ns: g.FromUnixNs, isStart: true},
		end:   moment{node: n.Node, ns: g.ToUnixNs - 1}, // the node may leave at the end
	}
	beforeRecord := g.ToUnixNs <= n.RecordedFromUnixNs
	if g.Stopped {
		d.start.ns += int64(MaxPause)
	}
	d.hostEnd = d.end
	if beforeRecord {
		d.hostEnd.ns = max(d.start.ns, d.end.ns-firstStart)
	}
	return d
}
