package reach

import (
	"context"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// response returns the rows and paths of a query, with the events that have opened and closed them.
func response(q query, found facts, events *eventReader) *varvev1.ListReachResponse {
	out := new(varvev1.ListReachResponse)
	out.Since, out.Until = q.moments()
	indexes := map[*timeline.Row]uint32{}
	for i, r := range found.rows {
		row := events.row(r)
		row.Use = new(varvev1.ReachUse)
		out.Rows, indexes[r] = append(out.Rows, row), uint32(i)
	}
	for _, p := range found.paths {
		path := &varvev1.ReachPath{Opened: momentOf(p.From), Closed: momentOf(p.Until)}
		for _, r := range p.Rows {
			path.Rows = append(path.Rows, indexes[r])
		}
		out.Paths = append(out.Paths, path)
	}
	return out
}

func (p period) moments() (since, until *varvev1.Moment) {
	return &varvev1.Moment{Revision: uint64(p.first), TimeUnixNs: p.sinceNS}, &varvev1.Moment{Revision: uint64(p.last), TimeUnixNs: p.untilNS}
}

// eventReader reads each event of an answer once.
type eventReader struct {
	read  func(log.Revision) (audit.Event, error)
	known map[log.Revision]*varvev1.AuditEvent
	err   error // the first one
}

func (s *Service) newEventReader(ctx context.Context) *eventReader {
	read := func(revision log.Revision) (audit.Event, error) { return s.Auditor.Event(ctx, revision) }
	return &eventReader{read: read, known: map[log.Revision]*varvev1.AuditEvent{}}
}

// event returns nil for revision 0, and after an error.
func (r *eventReader) event(revision log.Revision) *varvev1.AuditEvent {
	if revision != 0 && r.known[revision] == nil && r.err == nil {
		e, err := r.read(revision)
		r.known[revision], r.err = audit.EventProto(&e), err
	}
	return r.known[revision]
}

func (r *eventReader) row(row *timeline.Row) *varvev1.ReachRow {
	out := rowProto(row)
	out.OpenedBy, out.ClosedBy = r.event(row.Opened.Cause), r.event(row.Closed.Cause)
	return out
}

// matchable returns those fields of a row by which a node finds its flows.
func matchable(r *timeline.Row) *varvev1.ReachRow {
	out := &varvev1.ReachRow{
		From:   peerProto(r.From),
		To:     peerProto(r.To),
		Via:    viaProto(r.Via),
		Opened: momentOf(r.Opened),
		Closed: momentOf(r.Closed),
	}
	for _, p := range r.Ports {
		out.PortRanges = append(out.PortRanges, &varvev1.ReachPorts{Protocol: uint32(p.Protocol), First: uint32(p.First), Last: uint32(p.Last)})
	}
	return out
}

func rowProto(r *timeline.Row) *varvev1.ReachRow {
	out := matchable(r)
	out.Ports = timeline.PortsText(r.Ports)
	out.OnlyByAudit, out.OnlySomeRequests = r.Limits&verdict.OnlyByAudit != 0, r.Limits&verdict.OnlySomeRequests != 0
	for _, rule := range r.Rules {
		out.Rules = append(out.Rules, &varvev1.ReachRule{Name: rule.String(), Revision: uint64(rule.Revision)})
	}
	for _, pause := range r.Pauses() {
		out.Pauses++
		out.PausedNs += pause.Until.TimeNS - pause.From.TimeNS
	}
	return out
}

func peerProto(p timeline.Peer) *varvev1.ReachPeer {
	return &varvev1.ReachPeer{Kind: string(p.Kind), Name: p.Name, Except: strings.Fields(p.Except), ClusterWide: p.ClusterWide}
}

func viaProto(v timeline.Via) *varvev1.ReachVia {
	if v.Kind == timeline.Direct {
		return nil
	}
	out := &varvev1.ReachVia{Kind: string(v.Kind), Port: uint32(v.Port)}
	if v.Service != (fsm.ServiceRef{}) {
		out.Service = v.Service.String()
	}
	if v.Addr.IsValid() {
		out.Address = v.Addr.String()
	}
	return out
}

// momentOf returns nil for the zero Stamp.
func momentOf(s timeline.Stamp) *varvev1.Moment {
	if s == (timeline.Stamp{}) {
		return nil
	}
	return &varvev1.Moment{Revision: uint64(s.Revision), TimeUnixNs: s.TimeNS}
}
