package redact

import (
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/tenant"
)

func narrowTimeline(l *tenant.Limit, req *varvev1.TimelineRequest) error {
	req.SeenBy = convert.Limit(l)
	return nil
}

func timelineReply(l *tenant.Limit, _ *varvev1.TimelineRequest, t *varvev1.TimelineResponse) (*varvev1.TimelineResponse, error) {
	out := &varvev1.TimelineResponse{
		FromUnixNs:         t.FromUnixNs,
		ToUnixNs:           t.ToUnixNs,
		RecordedFromUnixNs: t.RecordedFromUnixNs,
		Parts:              t.Parts,
		OfNamespaces:       t.OfNamespaces,
		ChangesOmitted:     t.ChangesOmitted,
		Silent:             each(t.Silent, silent),
		LeaderLost:         instead(t.LeaderLost, "the node does not reach the leader"),
	}
	for _, e := range t.Changes {
		if s := (sight{l, e.TimeUnixNs}); s.ownsEvent(e) {
			out.Changes = append(out.Changes, s.event(e, false))
		}
	}
	for _, b := range t.Breaks {
		if l.SeesFlow(b.From, b.To, false, b.FromUnixNs) {
			out.Breaks = append(out.Breaks, &varvev1.TrafficBreak{
				From:       b.From,
				To:         b.To,
				Port:       b.Port,
				FromUnixNs: b.FromUnixNs,
				ToUnixNs:   b.ToUnixNs,
				Drops:      b.Drops,
				Refusal:    b.Refusal, // each node has left out those of foreign clients
			})
		}
	}
	return out, nil
}

func silent(n *varvev1.SilentNode) *varvev1.SilentNode {
	return &varvev1.SilentNode{Node: n.Node, Reason: noAnswer}
}

// refusal returns nil for a request that a foreign client's own policy has refused.
func (s sight) refusal(r *varvev1.TrafficRefusal, client string, atServer bool) *varvev1.TrafficRefusal {
	if atServer || s.owns(client) {
		return r
	}
	return nil
}

// mapReply has the reader's workloads, and their peers.
func mapReply(l *tenant.Limit, _ *varvev1.TrafficMapRequest, m *varvev1.TrafficMapResponse) (*varvev1.TrafficMapResponse, error) {
	s := sight{l, m.FromUnixNs}
	out := &varvev1.TrafficMapResponse{
		At:               m.At,
		FromUnixNs:       m.FromUnixNs,
		ToUnixNs:         m.ToUnixNs,
		CountsLongerTime: m.CountsLongerTime,
		Silent:           each(m.Silent, silent),
	}
	indexes := map[uint32]uint32{}
	add := func(old uint32) uint32 {
		if _, ok := indexes[old]; !ok {
			indexes[old] = uint32(len(out.Parties))
			out.Parties = append(out.Parties, s.box(m.Parties[old]))
		}
		return indexes[old]
	}
	for i, p := range m.Parties {
		if s.ownsBox(p) && p.Pods > 0 {
			add(uint32(i))
		}
	}
	for _, line := range m.Lines {
		from, to := m.Parties[line.From], m.Parties[line.To]
		outsideToOwnService := from.Kind == varvev1.TrafficParty_OUTSIDE && to.Kind == varvev1.TrafficParty_SERVICE && s.owns(bareName(to.Name))
		if s.ownsBox(from) || s.ownsBox(to) || outsideToOwnService {
			kept := s.line(line, from.Name)
			if s.ownsBox(from) && s.ownsBox(to) {
				kept.Zones = line.Zones
			}
			kept.From, kept.To = add(line.From), add(line.To)
			out.Lines = append(out.Lines, kept)
		}
	}
	for _, x := range m.EmptyServices {
		dialled := slices.ContainsFunc(out.Parties, func(p *varvev1.TrafficParty) bool { return p.Name == "service "+x.Name })
		if s.owns(x.Name) || dialled {
			out.EmptyServices = append(out.EmptyServices, &varvev1.EmptyService{Name: x.Name, Port: x.Port, Revision: x.Revision})
		}
	}
	return out, nil
}

func (s sight) ownsBox(p *varvev1.TrafficParty) bool {
	return p.Kind == varvev1.TrafficParty_WORKLOAD && s.owns(p.Name)
}

func (s sight) box(p *varvev1.TrafficParty) *varvev1.TrafficParty {
	out := &varvev1.TrafficParty{Name: p.Name, Kind: p.Kind}
	if s.ownsBox(p) {
		out.Pods = p.Pods
	}
	return out
}

func (s sight) line(line *varvev1.TrafficLine, client string) *varvev1.TrafficLine {
	return &varvev1.TrafficLine{
		Port:               line.Port,
		Allowed:            line.Allowed,
		Refused:            line.Refused,
		Audited:            line.Audited,
		Failed:             line.Failed,
		FailedUnixNs:       line.FailedUnixNs,
		AnsweredUnixNs:     line.AnsweredUnixNs,
		Volume:             line.Volume,
		Stalled:            line.Stalled,
		StalledUnixNs:      line.StalledUnixNs,
		Dialled:            slices.DeleteFunc(slices.Clone(line.Dialled), func(d *varvev1.LineService) bool { return !s.owns(d.Name) }),
		Reason:             line.Reason,
		RefusedUnixNs:      line.RefusedUnixNs,
		RefusedBy:          line.RefusedBy,
		RefusedSinceUnixNs: line.RefusedSinceUnixNs,
		WorkedUntilUnixNs:  line.WorkedUntilUnixNs,
		Refusal:            s.refusal(line.Refusal, client, line.RefusedBy == "ingress"),
	}
}

func checkWorkload(l *tenant.Limit, req *varvev1.GetWorkloadRequest) error {
	if !present(l).owns(req.Name) {
		return errForeignWorkload(l, req.Name)
	}
	return nil
}

func errForeignWorkload(l *tenant.Limit, name string) error {
	return access.Denied("name: you see only %s, and %q was not there at that time", l, name)
}

func workloadReply(l *tenant.Limit, req *varvev1.GetWorkloadRequest, w *varvev1.GetWorkloadResponse) (*varvev1.GetWorkloadResponse, error) {
	s := sight{l, w.At.GetTimeUnixNs()}
	if len(w.Groups) > 0 && !s.owns(req.Name) {
		return nil, errForeignWorkload(l, req.Name)
	}
	out := &varvev1.GetWorkloadResponse{At: w.At, Policies: s.policies(w.Policies, false)}
	for _, g := range w.Groups {
		own := s.rules(g.Policies, false)
		out.Groups = append(out.Groups, &varvev1.WorkloadPods{
			Pods:           g.Pods,
			Labels:         g.Labels,
			Policies:       own,
			HiddenPolicies: uint32(len(g.Policies) - len(own)),
		})
	}
	return out, nil
}
