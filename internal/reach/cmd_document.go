package reach

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/x/units"
	"github.com/varve-net/varve/verdict/finding"
)

// document is what an auditor gets. It depends neither on the reader's time zone, nor on where or when it is made.
type document struct {
	title    string
	sections []section
}

// section is a table. Its cells are plain text.
type section struct {
	name, title string
	note        string // explains the table
	empty       string // stands in the place of a table without rows
	columns     []string
	rows        [][]string
}

func (s *section) add(cells ...string) { s.rows = append(s.rows, cells) }

func newDocument(req *varvev1.ListReachRequest, r *varvev1.ListReachResponse, report finding.Report) document {
	title := fmt.Sprintf("Who could connect from %s to %s", cmp.Or(req.From, "anybody"), cmp.Or(req.To, "anybody"))
	d := r.GetDocument()
	return document{title, []section{
		summarySection(req, r, report),
		reachSection(r.Rows),
		assertionSection(d.GetAssertions()),
		violationSection(d.GetAssertions()),
		changeSection(d.GetChanges()),
		gapSection(report),
		headSection(r),
	}}
}

// utc returns "" for 0.
func utc(ns int64) string {
	if ns == 0 {
		return ""
	}
	return time.Unix(0, ns).UTC().Format(units.EventTime)
}

func summarySection(req *varvev1.ListReachRequest, r *varvev1.ListReachResponse, report finding.Report) section {
	s := section{name: "summary", title: "Scope", columns: []string{"name", "text"}}
	s.add("cluster", r.Document.GetCluster())
	s.add("clients", cmp.Or(req.From, "anybody"))
	s.add("servers", cmp.Or(req.To, "anybody"))
	s.add("ports", cmp.Or(req.Port, "all"))
	s.add("since", fmt.Sprintf("%s (revision %d)", utc(r.Since.TimeUnixNs), r.Since.Revision))
	s.add("until", fmt.Sprintf("%s (revision %d)", utc(r.Until.TimeUnixNs), r.Until.Revision))
	s.add("result", fmt.Sprintf("%s; %s; %s", human.Plural(len(r.Rows), "row"), assertionCounts(r.Document.GetAssertions()),
		human.Plural(len(report.Gaps), "gap")))
	return s
}

// wayColumns are the columns of wayCells.
var wayColumns = []string{"from", "via", "to", "ports", "opened", "opened by", "closed", "closed by", "remarks"}

func wayCells(r *varvev1.ReachRow) []string {
	opened := utc(r.Opened.GetTimeUnixNs())
	if r.OpenedBy == nil {
		opened = "before " + opened
	}
	return []string{
		wholePeer(r.From), strings.ReplaceAll(via(r.Via), "\n", " "), wholePeer(r.To), r.Ports,
		opened, authorOf(r.OpenedBy), utc(r.Closed.GetTimeUnixNs()), authorOf(r.ClosedBy), strings.Join(remarks(r), "; "),
	}
}

func wholePeer(p *varvev1.ReachPeer) string {
	if len(p.Except) == 0 {
		return p.Name
	}
	return p.Name + " except " + strings.Join(p.Except, ", ")
}

// authorOf returns "" for nil.
func authorOf(e *varvev1.AuditEvent) string {
	if e == nil {
		return ""
	}
	return fmt.Sprintf("%s (revision %d)", render.Actor(e), e.Revision)
}

func remarks(r *varvev1.ReachRow) (all []string) {
	if r.OnlySomeRequests {
		all = append(all, "only some requests")
	}
	if r.OnlyByAudit {
		all = append(all, "only by audit mode")
	}
	if r.Pauses > 0 {
		all = append(all, human.Duration(time.Duration(r.PausedNs))+" without a pod")
	}
	for _, late := range r.Late {
		all = append(all, lateText(late, utc))
	}
	return all
}

func reachSection(rows []*varvev1.ReachRow) section {
	s := section{
		name:    "reach",
		title:   "Who could connect",
		note:    "A row says what policies and Services allowed, whether or not a server listened. A row that has not closed was still open.",
		empty:   "Nobody could connect.",
		columns: slices.Concat(wayColumns, []string{"used", "first used", "last used", "rules"}),
	}
	for _, r := range rows {
		u := r.GetUse()
		s.add(append(wayCells(r), timesUsed(u), utc(u.GetFirstUnixNs()), utc(u.GetLastUnixNs()), strings.Join(ruleNames(r), "; "))...)
	}
	return s
}

func assertionSection(all []*varvev1.AssertionResult) section {
	s := section{
		name:    "assertion",
		title:   "Assertions",
		note:    "The state is the worst one in the period. An assertion is checked from the time at which it was set.",
		empty:   "No assertion is about this scope.",
		columns: []string{"name", "statement", "description", "state", "time", "author", "ended", "remarks"},
	}
	for _, a := range all {
		var unchecked []string
		for _, u := range a.Unchecked {
			unchecked = append(unchecked, uncheckedText(u, utc))
		}
		s.add(a.Name, a.Statement, a.Description, a.State, utc(a.SetBy.GetTimeUnixNs()), authorOf(a.SetBy),
			utc(a.EndedBy.GetTimeUnixNs()), strings.Join(unchecked, "; "))
	}
	return s
}

func violationSection(all []*varvev1.AssertionResult) section {
	s := section{
		name:    "violation",
		title:   "Violations",
		note:    "Opened and closed are the beginning and the end of the violation.",
		empty:   "There was none.",
		columns: slices.Concat([]string{"name", "state"}, wayColumns),
	}
	for _, a := range all {
		for _, v := range a.Violations {
			state := "could connect"
			if v.Closed {
				state = "could not connect"
			}
			s.add(append([]string{a.Name, state}, wayCells(v.Row)...)...)
		}
	}
	return s
}

func changeSection(all []*varvev1.AuditEvent) section {
	s := section{
		name:    "change",
		title:   "Changes",
		note:    "These events have opened or closed a row, have changed a policy of the scope, or have set an assertion.",
		empty:   "There was none.",
		columns: []string{"revision", "time", "author", "text", "remarks"},
	}
	for _, e := range all {
		var remark []string
		if e.AuthorKind == "field-manager" {
			remark = append(remark, "the client has chosen the author's name")
		}
		if e.EarliestUnixNs != nil {
			remark = append(remark, "it happened before this time")
		}
		if !e.Kept {
			remark = append(remark, "the log has deleted this event")
		}
		s.add(fmt.Sprint(e.Revision), utc(e.TimeUnixNs), render.Actor(e), e.Text, strings.Join(remark, "; "))
	}
	return s
}

func gapSection(report finding.Report) section {
	s := section{
		name:    "gap",
		title:   "What varve could not see",
		empty:   "varve could see all of the period.",
		columns: []string{"name", "text"},
	}
	for _, g := range report.Gaps {
		s.add(string(g.Kind), finding.Text(g))
	}
	for _, f := range report.Findings {
		if g, isGap := f.(finding.Gap); isGap && g.Kind == finding.RecordGap {
			s.add(string(g.Kind), finding.Text(g))
		}
	}
	for _, f := range finding.In(report.Findings, finding.Caveat) {
		s.add("assumption", finding.Text(f))
	}
	return s
}

func headSection(r *varvev1.ListReachResponse) section {
	s := section{
		name:  "head",
		title: "Signed head of the log",
		note: "The chain value depends on each event up to the end of the period. " +
			"To prove that a copy of the log has the same events, run: varve log verify --log COPY --witness THIS-FILE",
		columns: []string{"name", "text"},
	}
	s.add("chain value", hex.EncodeToString(r.Document.GetChain()))
	if h := r.Document.GetHead(); h != nil {
		s.add("signed", fmt.Sprintf("by node %s at %s, for revision %d", h.Node, utc(h.SignedUnixNs), h.Revision))
		s.add("signed head", h.Line)
	}
	return s
}
