package reach

import (
	"context"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/reach/timeline"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
)

// response returns the rows and paths of a query, with the events that have opened and closed them.
func (s *Service) response(ctx context.Context, q query, found facts) (*varvev1.ListReachResponse, error) {
	out := &varvev1.ListReachResponse{
		Since: &varvev1.Moment{Revision: uint64(q.first), TimeUnixNs: q.sinceNS},
		Until: &varvev1.Moment{Revision: uint64(q.last), TimeUnixNs: q.untilNS},
	}
	events := map[log.Revision]*varvev1.AuditEvent{}
	indexes := map[*timeline.Row]uint32{}
	for i, r := range found.rows {
		for _, cause := range []log.Revision{r.Opened.Cause, r.Closed.Cause} {
			if cause == 0 || events[cause] != nil {
				continue
			}
			e, err := s.Auditor.Event(ctx, cause)
			if err != nil {
				return nil, err
			}
			events[cause] = audit.EventProto(&e)
		}
		row := rowProto(r)
		row.OpenedBy, row.ClosedBy = events[r.Opened.Cause], events[r.Closed.Cause]
		out.Rows, indexes[r] = append(out.Rows, row), uint32(i)
	}
	for _, p := range found.paths {
		path := &varvev1.ReachPath{Opened: momentOf(p.From), Closed: momentOf(p.Until)}
		for _, r := range p.Rows {
			path.Rows = append(path.Rows, indexes[r])
		}
		out.Paths = append(out.Paths, path)
	}
	return out, nil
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
	out.Ports, out.Use = portsText(r.Ports), new(varvev1.ReachUse)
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
	return &varvev1.ReachPeer{Kind: string(p.Kind), Name: p.Name, Except: strings.Fields(p.Except)}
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
