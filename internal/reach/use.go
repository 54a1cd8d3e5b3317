package reach

import (
	"cmp"
	"maps"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/verdict/finding"
)

// namedNodes is how many nodes a sentence names.
const namedNodes = 5

// uses has the connections of each row.
type uses []use

type use struct {
	connections, alsoElsewhere uint64
	firstNS, lastNS            int64
}

func newUses(rows int) uses { return make(uses, rows) }

func (u *use) add(more use) {
	u.connections += more.connections
	u.alsoElsewhere += more.alsoElsewhere
	u.firstNS, u.lastNS = min(cmp.Or(u.firstNS, more.firstNS), more.firstNS), max(u.lastNS, more.lastNS)
}

// used returns the rows that have flows, as a node sends them.
func (all uses) used() (out []*varvev1.NodeRowUse) {
	for i, u := range all {
		if u.lastNS != 0 {
			counts := &varvev1.ReachUse{Connections: u.connections, FirstUnixNs: u.firstNS, LastUnixNs: u.lastNS}
			out = append(out, &varvev1.NodeRowUse{Row: uint32(i), Use: counts, AlsoElsewhere: u.alsoElsewhere})
		}
	}
	return out
}

// merge adds the answer of a node.
func (all uses) merge(answer []*varvev1.NodeRowUse) {
	for _, u := range answer {
		if int(u.Row) < len(all) {
			all[u.Row].add(use{u.Use.GetConnections(), u.AlsoElsewhere, u.Use.GetFirstUnixNs(), u.Use.GetLastUnixNs()})
		}
	}
}

// fill gives each row of out its use. It returns a gap if that is incomplete for a reason that the coverage has no gap for.
func (all uses) fill(rows []*timeline.Row, out []*varvev1.ReachRow, covered *varvev1.Coverage) []finding.Gap {
	unsure := map[string]bool{}
	for i, r := range out {
		r.Use = &varvev1.ReachUse{
			Connections: max(all[i].connections, all[i].alsoElsewhere), // one end's record may be gone
			FirstUnixNs: all[i].firstNS,
			LastUnixNs:  all[i].lastNS,
			Complete:    !covered.Incomplete,
		}
		for _, n := range covered.Nodes {
			for _, g := range n.Gaps {
				// After a stop, the agent records what the kernel has kept, but under the revision of that time.
				missesClosing := g.Stopped && slices.Contains(rows[i].Nodes, n.Node) && r.Closed.GetTimeUnixNs() <= g.ToUnixNs
				mayHide := g.Gone || missesClosing || g.ToUnixNs >= covered.ToUnixNs
				if !mayHide || !mayHaveBeenOpen(r, g) {
					continue
				}
				r.Use.Complete = false
				if !g.Gone && n.Problem == "" && r.Use.LastUnixNs == 0 {
					unsure[n.Node] = true
				}
			}
		}
	}
	if len(unsure) == 0 {
		return nil
	}
	detail := "the flow record has gaps on " + phrase.List(slices.Sorted(maps.Keys(unsure)), namedNodes)
	return []finding.Gap{{Kind: finding.UseUnknown, Detail: detail}}
}

// mayHaveBeenOpen reports whether a row was open during a gap, if only on a node that lagged.
func mayHaveBeenOpen(r *varvev1.ReachRow, g *varvev1.FlowGap) bool {
	isLater := func(l *varvev1.LateNode) bool { return l.UntilUnixNs == notYet || g.FromUnixNs < l.UntilUnixNs }
	return wasOpen(r, g.FromUnixNs, g.ToUnixNs) || (r.Opened.GetTimeUnixNs() <= g.ToUnixNs && slices.ContainsFunc(r.Late, isLater))
}

// wasOpen reports whether a row was open at some time from one to another.
func wasOpen(r *varvev1.ReachRow, fromNS, toNS int64) bool {
	return r.Opened.GetTimeUnixNs() <= toNS && (r.Closed == nil || fromNS < r.Closed.TimeUnixNs)
}
