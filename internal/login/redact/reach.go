package redact

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api/findingpb"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/verdict/finding"
)

// hiddenPeer stands for foreign workloads, and for the DNS names of foreign rules. A list of all that could connect would name
// each workload of the cluster.
var hiddenPeer = &varvev1.ReachPeer{Kind: "hidden", Name: "(outside your namespaces)"}

// reachReply filters the rows. The service has refused foreign ends and paths, and has left out foreign assertions.
func reachReply(l *tenant.Limit, _ *varvev1.ListReachRequest, r *varvev1.ListReachResponse) (*varvev1.ListReachResponse, error) {
	s := sight{l, r.Until.GetTimeUnixNs()}
	out := &varvev1.ListReachResponse{
		Rows:     mergeHidden(each(r.Rows, s.reachRow), func(row *varvev1.ReachRow) *varvev1.ReachRow { return row }),
		Since:    r.Since,
		Until:    r.Until,
		Coverage: visibleCoverage(r.Coverage),
		Doubts:   finding.Encode(s.gaps(r.Doubts, "")...),
		Findings: s.sentences(r.Findings),
	}
	if d := r.Document; d != nil {
		out.Document = &varvev1.ReachDocument{Cluster: d.Cluster, Chain: d.Chain, Head: d.Head, Assertions: each(d.Assertions, s.assertion)}
		// A foreign event counts only if a row names it.
		named := map[uint64]bool{}
		for _, row := range out.Rows {
			named[row.OpenedBy.GetRevision()], named[row.ClosedBy.GetRevision()] = true, true
		}
		isHidden := func(e *varvev1.AuditEvent) bool { return !s.ownsEvent(e) && !named[e.Revision] }
		out.Document.Changes = s.events(slices.DeleteFunc(slices.Clone(d.Changes), isHidden), false)
	}
	return out, nil
}

func assertionsReply(
	l *tenant.Limit, _ *varvev1.CheckAssertionsRequest, r *varvev1.CheckAssertionsResponse,
) (*varvev1.CheckAssertionsResponse, error) {
	s := sight{l, r.Until.GetTimeUnixNs()}
	out := &varvev1.CheckAssertionsResponse{
		Assertions: each(r.Assertions, s.assertion),
		Since:      r.Since,
		Until:      r.Until,
		Findings:   s.sentences(r.Findings),
	}
	gaps := s.gaps(r.Doubts, "")
	for i := range gaps {
		if gaps[i].Kind == finding.AssertionUnchecked { // it may name a foreign client
			gaps[i].Detail = ""
		}
	}
	out.Doubts = finding.Encode(gaps...)
	return out, nil
}

// sentences returns the findings that keep their sentence.
func (s sight) sentences(all []*findingpb.Finding) []*findingpb.Finding {
	var kept []finding.Finding
	for _, m := range all {
		if f, ok := s.visible(m, ""); ok {
			kept = append(kept, f)
		}
	}
	return finding.Encode(kept...)
}

// assertion filters the result of one of the reader's assertions.
func (s sight) assertion(a *varvev1.AssertionResult) *varvev1.AssertionResult {
	out := &varvev1.AssertionResult{
		Name:        a.Name,
		Statement:   a.Statement,
		Description: a.Description,
		State:       a.State,
		SetBy:       s.event(a.SetBy, false),
		EndedBy:     s.event(a.EndedBy, false),
		Violations:  mergeHidden(each(a.Violations, s.violation), (*varvev1.AssertionViolation).GetRow),
	}
	for _, u := range a.Unchecked {
		visible := &varvev1.UncheckedPeriod{State: u.State, Reason: "an admin who asks the same sees why", Since: u.Since, Until: u.Until}
		if u.State == "unmatched" { // the reason quotes the assertion
			visible.Reason = u.Reason
		}
		out.Unchecked = append(out.Unchecked, visible)
	}
	return out
}

func (s sight) violation(v *varvev1.AssertionViolation) *varvev1.AssertionViolation {
	out := &varvev1.AssertionViolation{Row: s.reachRow(v.Row), Closed: v.Closed}
	if out.Row == nil { // the assertion is about others
		out.Row = &varvev1.ReachRow{From: hiddenPeer, To: hiddenPeer, Opened: v.Row.Opened, Closed: v.Row.Closed}
		out.Row.OpenedBy, out.Row.ClosedBy = s.event(v.Row.OpenedBy, false), s.event(v.Row.ClosedBy, false)
	}
	if s.ownsEvent(v.Row.OpenedBy) {
		out.Undo = v.Undo
	}
	return out
}

// reachRow returns nil unless one end is the reader's. A foreign workload keeps its name only if the flows have it anyway.
func (s sight) reachRow(r *varvev1.ReachRow) *varvev1.ReachRow {
	isOwn := func(p *varvev1.ReachPeer) bool { return p.Kind == string(timeline.Workload) && s.owns(p.Name) }
	isForeign := func(p *varvev1.ReachPeer) bool {
		return p.ClusterWide || (p.Kind == string(timeline.Workload) && !isOwn(p))
	}
	if !isOwn(r.From) && !isOwn(r.To) {
		return nil
	}
	out := &varvev1.ReachRow{
		From:             r.From,
		To:               r.To,
		Via:              r.Via,
		Ports:            r.Ports,
		PortRanges:       r.PortRanges,
		OnlyByAudit:      r.OnlyByAudit,
		OnlySomeRequests: r.OnlySomeRequests,
		Opened:           r.Opened,
		OpenedBy:         s.event(r.OpenedBy, false),
		Closed:           r.Closed,
		ClosedBy:         s.event(r.ClosedBy, false),
		Use:              r.Use,
		Late:             r.Late,
	}
	for _, rule := range r.Rules {
		if !s.hasForeignRule([]string{rule.Name}) {
			out.Rules = append(out.Rules, rule)
		}
	}
	if name := r.Via.GetService(); name != "" && !s.owns(name) {
		out.Via = &varvev1.ReachVia{Kind: r.Via.Kind, Port: r.Via.Port}
	}
	switch wasUsed := r.Use.GetLastUnixNs() != 0; {
	case !isForeign(r.From) && !isForeign(r.To):
		out.Pauses, out.PausedNs = r.Pauses, r.PausedNs
	case wasUsed && !r.To.ClusterWide:
	case wasUsed:
		out.To, out.Use = hiddenPeer, new(varvev1.ReachUse) // a sum over names would count a connection twice
	case isForeign(r.From):
		out.From = hiddenPeer
	default:
		out.To = hiddenPeer
	}
	return out
}

// mergeHidden joins the rows of hidden workloads that have the same ports and overlap in time, and puts them last. So they tell
// neither how many workloads there are, nor when each came and went.
func mergeHidden[T any](all []T, rowOf func(T) *varvev1.ReachRow) (out []T) {
	var hidden []T
	for _, item := range all {
		if r := rowOf(item); r.From == hiddenPeer || r.To == hiddenPeer {
			hidden = append(hidden, item)
		} else {
			out = append(out, item)
		}
	}
	slices.SortStableFunc(hidden, func(a, b T) int {
		return cmp.Or(cmp.Compare(wayOf(rowOf(a)), wayOf(rowOf(b))), cmp.Compare(rowOf(a).Opened.GetRevision(), rowOf(b).Opened.GetRevision()))
	})
	var last *varvev1.ReachRow
	for _, item := range hidden {
		if r := rowOf(item); last == nil || !extend(last, r) {
			out, last = append(out, item), r
		}
	}
	return out
}

// wayOf returns a key for all of a row that does not depend on time.
func wayOf(r *varvev1.ReachRow) string {
	way := &varvev1.ReachRow{From: r.From, To: r.To, Ports: r.Ports, OnlyByAudit: r.OnlyByAudit, OnlySomeRequests: r.OnlySomeRequests}
	key, _ := proto.MarshalOptions{Deterministic: true}.Marshal(way) // its strings come from a valid message
	return string(key)
}

// extend adds a row that has opened no earlier to another one, if they have the same way and leave no time in between.
func extend(r, later *varvev1.ReachRow) bool {
	if wayOf(r) != wayOf(later) || (r.Closed != nil && r.Closed.Revision < later.Opened.GetRevision()) {
		return false
	}
	if r.Closed != nil && (later.Closed == nil || later.Closed.Revision > r.Closed.Revision) {
		r.Closed, r.ClosedBy, r.Late = later.Closed, later.ClosedBy, later.Late
	}
	if r.Use != nil {
		r.Use = &varvev1.ReachUse{Complete: r.Use.Complete && later.Use.GetComplete()}
	}
	return true
}
