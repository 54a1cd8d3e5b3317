package traffic

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
)

// The code in api*.go implements TrafficService: the timeline, the map and the explanations of the web UI.

// Service implements TrafficService. It answers with the flows of this node, and asks the other nodes for theirs.
type Service struct {
	Node       string
	Log        states.Source
	Past       *past.Past
	Flows      *flows.Store     // nil: flows are not recorded
	Members    *membership.Node // nil for an archive
	OtherNodes fanout.Nodes
	Auditor    *audit.Auditor
	Changes    *Changes
	States     *states.Reader
	Records    *flows.ClusterRecords
	Namer      *flows.Namer
	Outages    *audit.OutageFinder
}

const (
	defaultParts   = 120
	maxParts       = 1000
	defaultSeconds = 300
	// A timeline has the newest changes of each table of the state: maxApplied if people apply its rows, else
	// maxReported. So pods that come and go do not hide a change of policy.
	maxApplied  = 300
	maxReported = 50
)

// Timeline implements TrafficService.
func (s *Service) Timeline(
	ctx context.Context, req *connect.Request[varvev1.TimelineRequest],
) (*connect.Response[varvev1.TimelineResponse], error) {
	from, to, err := s.Records.Span(cmp.Or(req.Msg.Since, "-1h"), req.Msg.Until, 0)
	if err != nil {
		return nil, err
	}
	if from == to {
		return nil, apierr.Invalid("since: is not before until")
	}
	parts := cmp.Or(req.Msg.Parts, defaultParts)
	if parts > maxParts {
		return nil, apierr.Invalid("parts: %d; at most %d are possible", parts, maxParts)
	}
	out := &varvev1.TimelineResponse{FromUnixNs: from, ToUnixNs: to, RecordedFromUnixNs: s.Flows.Stats().FromNS}
	if err := s.Members.CheckLeader(); err != nil {
		out.LeaderLost = err.Error()
	}
	selected := selectionOf(req.Msg)
	if !selected.isAll() {
		out.OfNamespaces = new(true)
	}
	slots, err := selected.parts(ctx, s.Flows, from, to, int(parts))
	if err != nil {
		return nil, apierr.FromStream(err)
	}
	for _, slot := range slots {
		out.Parts = append(out.Parts, &varvev1.TrafficPart{Allowed: slot.Allowed, Refused: slot.Refused, Broken: slot.Broken})
	}
	names, err := s.Namer.Names(ctx, s.Node, from, s.Log.View())
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	s.Flows.Outages(from, to, func(l flows.Link, outage flows.Outage) {
		if !outage.Broken() || !selected.hasOutage(l, &outage) {
			return
		}
		a, b := names.At(outage.ToNS).LinkEnds(l)
		out.Breaks = append(out.Breaks, &varvev1.TrafficBreak{
			From:       a.Name,
			To:         b.Name,
			Port:       convert.PortText(l.Protocol, l.Port),
			FromUnixNs: outage.FromNS,
			ToUnixNs:   outage.ToNS,
			Drops:      outage.Drops,
			Refusal:    audit.RefusalProto(&outage.Request),
		})
	})
	out.Breaks = limitRequestBreaks(out.Breaks)
	if !req.Msg.ThisNode {
		out.Changes, out.ChangesOmitted, err = s.changesIn(ctx, from, to, selected.reader)
		if err != nil {
			return nil, err
		}
		request := &varvev1.TimelineRequest{Since: states.Stamp(from), Until: states.Stamp(to), Parts: parts, ThisNode: true}
		request.Namespaces, request.SeenBy = req.Msg.Namespaces, req.Msg.SeenBy
		out.Silent = askTraffic(ctx, s.OtherNodes,
			func(ctx context.Context, c varvev1connect.TrafficServiceClient) (*connect.Response[varvev1.TimelineResponse], error) {
				return c.Timeline(ctx, connect.NewRequest(request))
			}, func(more *varvev1.TimelineResponse) { addTimeline(out, more) })
	}
	slices.SortFunc(out.Breaks, func(a, b *varvev1.TrafficBreak) int {
		return cmp.Or(cmp.Compare(a.FromUnixNs, b.FromUnixNs), strings.Compare(a.From, b.From), strings.Compare(a.To, b.To))
	})
	return connect.NewResponse(out), nil
}

// changesIn returns the newest changes in a time range that a reader sees, and the number of the others.
func (s *Service) changesIn(
	ctx context.Context, fromNS, toNS int64, reader *tenant.Limit,
) (events []*varvev1.AuditEvent, omitted uint64, err error) {
	last, err := s.States.RevisionAt(ctx, toNS)
	if err != nil {
		return nil, 0, apierr.FromPast(ctx, err)
	}
	first, err := s.States.RevisionAt(ctx, fromNS)
	if errors.Is(err, log.ErrCompacted) {
		first, err = s.Past.Log.First(), nil
	}
	if err != nil {
		return nil, 0, apierr.FromPast(ctx, err)
	}
	sees, err := s.revisionsSeenBy(ctx, reader, first+1, last)
	if err != nil {
		return nil, 0, apierr.FromPast(ctx, err)
	}
	counts := map[*fsm.Table]int{}
	err = s.Changes.Each(ctx, first+1, last, func(revision log.Revision, t *fsm.Table) {
		if !sees(revision) {
			return
		}
		switch counts[t]++; {
		case t.Owner == fsm.OwnerBookkeeping:
		case counts[t] <= maxReported, counts[t] <= maxApplied && t.Owner == fsm.OwnerApplied:
			events = append(events, &varvev1.AuditEvent{Revision: uint64(revision), Owner: string(t.Owner)})
		default:
			omitted++
		}
	})
	if err != nil {
		return nil, 0, apierr.FromPast(ctx, err)
	}
	slices.Reverse(events)
	for i, found := range events {
		e, err := s.Auditor.Event(ctx, log.Revision(found.Revision))
		if err != nil {
			return nil, 0, apierr.FromPast(ctx, err)
		}
		events[i] = audit.EventProto(&e)
		events[i].Owner = found.Owner
	}
	return events, omitted, nil
}

// Map implements TrafficService.
func (s *Service) Map(
	ctx context.Context, req *connect.Request[varvev1.TrafficMapRequest],
) (*connect.Response[varvev1.TrafficMapResponse], error) {
	if s.Flows == nil {
		return nil, s.Records.ErrNoFlows()
	}
	span, err := s.span(ctx, req.Msg.At, req.Msg.Seconds)
	if err != nil {
		return nil, err
	}
	lines, err := Map(ctx, s.Flows, span.Names, span.View, span.FromNS, span.ToNS)
	if err != nil {
		return nil, apierr.FromStream(err)
	}
	sheet := newTrafficMap()
	for way, line := range lines {
		sheet.add(way, line)
	}
	out := sheet.out
	out.FromUnixNs, out.ToUnixNs = span.FromNS, span.ToNS
	out.At = &varvev1.Moment{Revision: uint64(span.View.Revision()), TimeUnixNs: span.View.TimeNS()}
	if !req.Msg.ThisNode {
		for e := range span.View.Endpoints() {
			sheet.party(flows.Party{Name: workload.NameOf(e.Ref.String()), Kind: flows.PartyWorkload}).Pods++
		}
		request := &varvev1.TrafficMapRequest{At: states.Stamp(span.ToNS), Seconds: secondsOf(span), ThisNode: true}
		out.Silent = askTraffic(ctx, s.OtherNodes,
			func(ctx context.Context, c varvev1connect.TrafficServiceClient) (*connect.Response[varvev1.TrafficMapResponse], error) {
				return c.Map(ctx, connect.NewRequest(request))
			}, func(more *varvev1.TrafficMapResponse) { sheet.merge(more) })
		deleted, err := dialledDeleted(s.Auditor.Lookups(ctx), span.View, out)
		if err != nil {
			return nil, apierr.FromPast(ctx, err)
		}
		out.EmptyServices = append(emptyServices(span.View), deleted...)
		slices.SortStableFunc(out.EmptyServices, func(a, b *varvev1.EmptyService) int { return cmp.Compare(b.Revision, a.Revision) })
	}
	return connect.NewResponse(out), nil
}

func (s *Service) span(ctx context.Context, at string, seconds uint32) (*audit.OutageSpan, error) {
	// Flows may be newer than the last event, also in an archive.
	now := s.Flows.Now()
	toNS, revision := now.UnixNano(), false
	if t, err := past.Time(at, now); err == nil && at != "now" { // "now" is the newest revision
		toNS = min(toNS, t.UnixNano())
		at = states.Stamp(min(toNS, s.Past.Now().UnixNano()))
	} else {
		revision = at != ""
	}
	c, err := s.States.At(ctx, at)
	if err != nil {
		return nil, err
	}
	if revision {
		toNS = min(toNS, c.AskedNS)
	}
	out := &audit.OutageSpan{View: c.View, ToNS: toNS}
	// The caller's namespace may have the name of a deleted one. A line sums up the whole period, so that must begin later.
	longest := max(1, (toNS-access.LimitFrom(ctx).NewestNS(toNS))/int64(time.Second))
	out.FromNS = out.ToNS - min(int64(cmp.Or(seconds, defaultSeconds)), longest)*int64(time.Second)
	views := []fsm.View{out.View}
	// A node or a service may have had an address only at the beginning of the time range.
	if first, err := s.States.RevisionAt(ctx, out.FromNS); err == nil {
		if earlier, err := s.Past.View(ctx, first); err == nil {
			views = append(views, earlier)
		}
	}
	out.Names, err = s.Namer.Names(ctx, s.Node, out.FromNS, views...)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	out.Names.Deleted = deletedServiceAt(s.Auditor.Lookups(ctx), out.View)
	return out, nil
}

func secondsOf(span *audit.OutageSpan) uint32 {
	return uint32((span.ToNS - span.FromNS) / int64(time.Second))
}
