package reach

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/x/phrase"
)

// listedExceptions is how many exceptions of a CIDR a row names without -o wide.
const listedExceptions = 2

// printer prints an answer for people.
type printer struct {
	out *output.Printer
	req *varvev1.ListReachRequest
	*varvev1.ListReachResponse
}

func (p printer) show() {
	what := human.Plural(len(p.Rows), "row")
	switch {
	case p.req.Hops > 1:
		what = human.Plural(len(p.Paths), "path") + fmt.Sprintf(" of up to %d hops", p.req.Hops)
		p.showPaths()
	case len(p.Rows) > 0:
		p.showRows(p.Rows)
	}
	p.showChanges(p.Rows)
	when := fmt.Sprintf("from %s to %s", p.time(p.Since), p.time(p.Until))
	if p.isMoment() {
		when = "at " + p.time(p.Until)
	}
	fmt.Fprintf(p.out.Stdout, "%s %s.\n", what, when)
	if slices.ContainsFunc(p.Rows, func(r *varvev1.ReachRow) bool { return r.Via.GetKind() == string(timeline.Route) }) {
		fmt.Fprintln(p.out.Stdout, `A client "by a route" needs a network that leads it to the pod's own address.`)
	}
}

func (p printer) isMoment() bool { return p.req.At != "" }

func (p printer) time(m *varvev1.Moment) string { return p.out.Time(m.GetTimeUnixNs()) }

func (p printer) showPaths() {
	for _, path := range p.Paths {
		var rows []*varvev1.ReachRow
		names := []string{p.peer(p.Rows[path.Rows[0]].From)}
		for _, i := range path.Rows {
			rows, names = append(rows, p.Rows[i]), append(names, p.peer(p.Rows[i].To))
		}
		when := ", since " + p.time(path.Opened)
		if path.Closed != nil {
			when = fmt.Sprintf(", from %s to %s", p.time(path.Opened), p.time(path.Closed))
		} else if p.isMoment() {
			when = ""
		}
		fmt.Fprintln(p.out.Stdout, p.out.Colors.Strong.Sprint(strings.Join(names, " -> "))+when)
		p.showRows(rows)
	}
}

func (p printer) showRows(rows []*varvev1.ReachRow) {
	header := []string{"FROM", "TO", "PORTS", "OPENED", "CLOSED", "USED", "RULES"}
	if p.isMoment() {
		header = slices.Delete(header, 3, 6)
	}
	g := output.NewGrid(header...).Optional("RULES")
	for _, r := range rows {
		cells := []string{lines(p.peer(r.From), via(r.Via)), p.peer(r.To), ports(r)}
		if !p.isMoment() {
			cells = append(cells, p.opened(r), p.closed(r), p.used(r.Use))
		}
		g.Add(append(cells, human.OrDash(lines(ruleNames(r)...)))...)
	}
	p.out.PrintGrid(g, "")
	fmt.Fprintln(p.out.Stdout)
}

// showChanges prints each event that has opened or closed a row, once.
func (p printer) showChanges(rows []*varvev1.ReachRow) {
	var events []*varvev1.AuditEvent
	for _, r := range rows {
		events = append(events, r.OpenedBy, r.ClosedBy)
	}
	events = slices.DeleteFunc(events, func(e *varvev1.AuditEvent) bool { return e == nil })
	if len(events) == 0 {
		return
	}
	slices.SortFunc(events, func(a, b *varvev1.AuditEvent) int { return cmp.Compare(a.Revision, b.Revision) })
	g := output.NewGrid("REVISION", "TIME", "AUTHOR", "CHANGE")
	for _, e := range slices.CompactFunc(events, func(a, b *varvev1.AuditEvent) bool { return a.Revision == b.Revision }) {
		g.Add(human.Number(e.Revision), p.out.Time(e.TimeUnixNs), render.Actor(e), e.Act)
	}
	p.out.PrintGrid(g, "")
	fmt.Fprintln(p.out.Stdout)
}

// lines joins the lines of a cell, without the empty ones.
func lines(all ...string) string {
	return strings.Join(slices.DeleteFunc(all, func(line string) bool { return line == "" }), "\n")
}

func (p printer) peer(peer *varvev1.ReachPeer) string {
	if len(peer.Except) == 0 || p.out.Wide {
		return wholePeer(peer)
	}
	return peer.Name + " except " + phrase.List(peer.Except, listedExceptions)
}

func via(v *varvev1.ReachVia) string {
	kind := strings.ReplaceAll(v.GetKind(), "-", " ")
	switch {
	case v == nil:
		return ""
	case timeline.ViaKind(v.Kind) == timeline.Route:
		return "by a route"
	case v.Service == "":
		return fmt.Sprintf("by %s %d", kind, v.Port)
	case v.Address == "":
		return fmt.Sprintf("by %s %d\nof %s", kind, v.Port, v.Service)
	}
	return fmt.Sprintf("by %s\nof %s", net.JoinHostPort(v.Address, human.Number(v.Port)), v.Service)
}

func ports(r *varvev1.ReachRow) string {
	all := []string{r.Ports}
	if r.OnlySomeRequests {
		all = append(all, "(some requests)")
	}
	if r.OnlyByAudit {
		all = append(all, "(audit mode)")
	}
	return lines(all...)
}

func ruleNames(r *varvev1.ReachRow) (names []string) {
	for _, rule := range r.Rules {
		names = append(names, rule.Name)
	}
	return names
}

func (p printer) opened(r *varvev1.ReachRow) string {
	paused := ""
	if r.Pauses > 0 {
		paused = human.Duration(time.Duration(r.PausedNs)) + " without a pod"
	}
	if r.OpenedBy == nil {
		return lines("before", paused)
	}
	return lines(p.change(r.OpenedBy), paused)
}

func (p printer) closed(r *varvev1.ReachRow) string {
	if r.Closed == nil {
		return "-"
	}
	all := []string{p.change(r.ClosedBy)}
	for _, late := range r.Late {
		all = append(all, p.out.Colors.Warn.Sprint(lateText(late, p.out.Time)))
	}
	return lines(all...)
}

func lateText(late *varvev1.LateNode, clock func(int64) string) string {
	if late.UntilUnixNs == notYet {
		return late.Node + " has not confirmed it"
	}
	return fmt.Sprintf("%s confirmed it only at %s", late.Node, clock(late.UntilUnixNs))
}

func (p printer) change(e *varvev1.AuditEvent) string {
	if e.EarliestUnixNs != nil { // a recorder has only found the result
		return fmt.Sprintf("before %s\n(%d)", p.out.Time(e.TimeUnixNs), e.Revision)
	}
	return fmt.Sprintf("%s\n%s (%d)", p.out.Time(e.TimeUnixNs), render.Actor(e), e.Revision)
}

func (p printer) used(u *varvev1.ReachUse) string {
	if u.LastUnixNs == 0 {
		return timesUsed(u)
	}
	return lines(timesUsed(u), "first "+p.out.Time(u.FirstUnixNs), "last "+p.out.Time(u.LastUnixNs))
}

func timesUsed(u *varvev1.ReachUse) string {
	switch {
	case u.GetLastUnixNs() == 0 && u.GetComplete():
		return "never"
	case u.GetLastUnixNs() == 0:
		return "not known"
	case u.Connections == 0: // a summary has counted them for an earlier row
		return "yes"
	case !u.Complete:
		return human.Times(u.Connections) + " or more"
	}
	return human.Times(u.Connections)
}
