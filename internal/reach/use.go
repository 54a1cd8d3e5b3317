package reach

import (
	"cmp"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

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

// fill gives each row its use.
func (all uses) fill(rows []*varvev1.ReachRow, covered *varvev1.Coverage) {
	var gone []*varvev1.FlowGap
	for _, n := range covered.Nodes {
		gone = append(gone, slices.DeleteFunc(slices.Clone(n.Gaps), func(g *varvev1.FlowGap) bool { return !g.Gone })...)
	}
	for i, r := range rows {
		hidesFlows := func(g *varvev1.FlowGap) bool { return wasOpen(r, g.FromUnixNs, g.ToUnixNs) }
		r.Use = &varvev1.ReachUse{
			Connections: max(all[i].connections, all[i].alsoElsewhere), // one end's record may be gone
			FirstUnixNs: all[i].firstNS,
			LastUnixNs:  all[i].lastNS,
			Complete:    !covered.Incomplete && !slices.ContainsFunc(gone, hidesFlows),
		}
	}
}

// wasOpen reports whether a row was open at some time from one to another.
func wasOpen(r *varvev1.ReachRow, fromNS, toNS int64) bool {
	return r.Opened.GetTimeUnixNs() <= toNS && (r.Closed == nil || fromNS < r.Closed.TimeUnixNs)
}
