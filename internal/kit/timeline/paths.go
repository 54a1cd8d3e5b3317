package timeline

import (
	"cmp"
	"maps"
	"slices"
)

// Path is a chain of rows, from a source through workloads to a destination. All were open in its period.
type Path struct {
	Rows []*Row
	Period
}

// isRouted reports whether the path begins at a pod's own address, to which the source may have no route.
func (p Path) isRouted() bool { return p.Rows[0].Via.Kind == Route }

// Follow replays one period for some queries, and returns their rows.
type Follow func(...Query) ([]Result, error)

// Paths returns the shortest paths of a query at each time, with at most some hops. Those that need a route to a pod count
// only beside longer ones, or none. Paths that begin with the same row at the same time have one continuation.
func Paths(q Query, hops int, follow Follow) ([]Path, error) {
	var found []Path
	// The search goes backwards. tails lead from the servers of the next queries to the destination.
	var tails map[string][]Path
	known := map[string][]Period{} // when each workload has a path
	for hop := 1; hop <= hops; hop++ {
		queries := []Query{q}
		if hop < hops {
			queries = append(queries, Query{From: End{Kind: OfSelector}, To: q.To, Ports: q.Ports})
		}
		results, err := follow(queries...)
		if err != nil {
			return nil, err
		}
		found = append(found, withoutNeedless(extend(results[0].Rows, tails), found)...)
		if hop == hops {
			break
		}
		tails = newTails(extend(results[1].Rows, tails), known)
		if len(tails) == 0 {
			break
		}
		q.To, q.Ports = Workloads(slices.Collect(maps.Keys(tails))...), nil
	}
	slices.SortStableFunc(found, func(a, b Path) int { return cmp.Compare(a.From.Revision, b.From.Revision) })
	return found, nil
}

// extend puts each row before the tails that begin at its server. If tails is nil, each row is a path.
func extend(rows []Row, tails map[string][]Path) (all []Path) {
	for i := range rows {
		row := &rows[i]
		if tails == nil {
			all = append(all, Path{[]*Row{row}, row.Period()})
		}
		for _, tail := range tails[row.To.Name] {
			if both, ok := tail.within(row.Period()); ok {
				all = append(all, Path{append([]*Row{row}, tail.Rows...), both})
			}
		}
	}
	return all
}

// newTails returns, by workload, the parts of some paths in which it has no other one. It adds them to known.
func newTails(paths []Path, known map[string][]Period) map[string][]Path {
	tails := map[string][]Path{}
	for _, p := range paths {
		name := p.Rows[0].From.Name
		for _, period := range p.without(known[name]) {
			tails[name], known[name] = append(tails[name], Path{p.Rows, period}), append(known[name], period)
		}
	}
	return tails
}

// withoutNeedless returns the parts of some paths of one length in which no other one is better. A path that needs no route is
// better than a longer one, and than one that needs a route and is no shorter.
func withoutNeedless(paths, shorter []Path) (all []Path) {
	var beatAll, beatRouted []Period
	for _, p := range shorter {
		beatRouted = append(beatRouted, p.Period)
		if !p.isRouted() {
			beatAll = append(beatAll, p.Period)
		}
	}
	for _, p := range paths {
		if !p.isRouted() {
			beatRouted = append(beatRouted, p.Period)
		}
	}
	for _, p := range paths {
		beaten := beatAll
		if p.isRouted() {
			beaten = beatRouted
		}
		for _, period := range p.without(beaten) {
			all = append(all, Path{p.Rows, period})
		}
	}
	return all
}

// within returns the part of the period that is in another one, if there is any.
func (p Period) within(o Period) (Period, bool) {
	if p.From.Revision < o.From.Revision {
		p.From = o.From
	}
	if p.Lasts() || (!o.Lasts() && o.Until.Revision < p.Until.Revision) {
		p.Until = o.Until
	}
	return p, p.Has(p.From.Revision)
}

// without returns the parts of the period that are in none of some others.
func (p Period) without(others []Period) []Period {
	parts := []Period{p}
	for _, o := range others {
		var rest []Period
		for _, part := range parts {
			if part.From.Revision < o.From.Revision {
				before, _ := part.within(Period{part.From, o.From})
				rest = append(rest, before)
			}
			if after, ok := part.within(Period{From: o.Until}); ok && !o.Lasts() {
				rest = append(rest, after)
			}
		}
		parts = rest
	}
	return parts
}
