package timeline

import (
	"cmp"
	"math"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// link has the ports of a Link that are open.
type link struct {
	Link
	workloads []*workloadState
	presences []*presence

	open   verdict.Openings
	opened []Stamp // for each of open
	// sources are those of open, if the link is between two workloads.
	sources []source
}

// links are those of one workload that are updated together.
type links map[Link]*link

// newLink returns a link that is closed. One workload may be nil.
func (t *Timeline) newLink(key Link, a, b *workloadState) *link {
	l := &link{Link: key}
	for _, w := range []*workloadState{a, b} {
		if w != nil {
			l.workloads, l.presences = append(l.workloads, w), append(l.presences, &w.presence)
		}
	}
	t.links = append(t.links, l)
	return l
}

// setAll gives some links of a workload their ports, and closes the others. also, if set, is another thing that they need.
func (t *Timeline) setAll(all links, now map[Link]verdict.Openings, cause log.Revision, w *workloadState, also *presence) {
	for key, l := range all {
		if now[key] == nil {
			t.set(l, nil, cause)
		}
	}
	for key, open := range now {
		if all[key] == nil {
			all[key] = t.newLink(key, w, nil)
			if also != nil {
				all[key].presences = append(all[key].presences, also)
			}
		}
		t.set(all[key], open, cause)
	}
}

// set gives a link the ports that are open now. Those that have closed become rows.
func (t *Timeline) set(l *link, now verdict.Openings, cause log.Revision) {
	if t.query.Ports != nil {
		now = now.Then(t.query.Ports)
	}
	if len(l.open)+len(now) == 0 {
		return
	}
	at := t.now.causedBy(cause)
	var open, closed link
	for ports, in := range verdict.Overlay(l.open, now) {
		was, is := in[0], in[1]
		if was >= 0 && is >= 0 && l.open[was].Limits == now[is].Limits {
			open.add(ports, l.open[was], l.opened[was])
			continue
		}
		if was >= 0 {
			closed.add(ports, l.open[was], l.opened[was])
		}
		if is >= 0 {
			open.add(ports, now[is], at)
		}
	}
	l.open, l.opened = open.open, open.opened
	if len(closed.open) == 0 {
		return
	}
	end := Row{Closed: pausedSince(l.presences, at)}
	if end.Closed == at {
		end.Nodes = l.nodeNames()
	}
	t.addRows(l, &closed, end)
}

// add appends a part of an opening.
func (l *link) add(ports verdict.PortRange, o verdict.Opening, opened Stamp) {
	o.PortRange = ports
	l.open, l.opened = append(l.open, o), append(l.opened, opened)
}

func (l *link) nodeNames() (all []string) {
	for _, w := range l.workloads {
		if !w.remote {
			all = append(all, w.nodeNames()...)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// finish makes rows of what is open at the end of the period.
func (t *Timeline) finish(l *link) {
	var end Row
	never := Stamp{Revision: math.MaxUint64}
	if since := pausedSince(l.presences, never); since != never {
		end.Closed = since
	}
	t.addRows(l, l, end)
}

// addRows adds a row for each set of ports that have opened together. end has the fields about their closing.
func (t *Timeline) addRows(l, ports *link, end Row) {
	first := len(t.rows)
	for i, o := range ports.open {
		at := slices.IndexFunc(t.rows[first:], func(r Row) bool { return r.Opened == ports.opened[i] && r.Limits == o.Limits })
		if at < 0 {
			row := end
			row.Link, row.presences = l.Link, l.presences
			row.Limits, row.Opened = o.Limits, ports.opened[i]
			at, t.rows = len(t.rows)-first, append(t.rows, row)
		}
		t.rows[first+at].include(o)
	}
}

// include adds ports that come after all others.
func (r *Row) include(o verdict.Opening) {
	last := len(r.Ports) - 1
	if last >= 0 && r.Ports[last].Protocol == o.Protocol && r.Ports[last].Last+1 == o.First {
		r.Ports[last].Last = o.Last
	} else {
		r.Ports = append(r.Ports, o.PortRange)
	}
	for _, rule := range o.Rules {
		at, known := slices.BinarySearchFunc(r.Rules, rule, func(a, b verdict.Rule) int { return cmp.Compare(a.String(), b.String()) })
		if !known {
			r.Rules = slices.Insert(r.Rules, at, rule)
		}
	}
}
