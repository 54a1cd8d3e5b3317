package redact

import (
	"cmp"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict/finding"
)

// narrowObserve lets the nodes skip foreign flows, so that those do not count towards the limit or match a filter.
func narrowObserve(l *tenant.Limit, req *varvev1.ObserveRequest) error {
	req.Filter = cmp.Or(req.Filter, new(varvev1.FlowFilter))
	req.Filter.SeenBy = convert.Limit(l)
	for _, service := range req.Filter.ToServices {
		if !present(l).owns(service) {
			return access.Denied("filter.to_services: you see only %s, and %q is not there", l, service)
		}
	}
	return nil
}

func observeReply(l *tenant.Limit, _ *varvev1.ObserveRequest, r *varvev1.ObserveResponse) (*varvev1.ObserveResponse, error) {
	switch part := r.Response.(type) {
	case *varvev1.ObserveResponse_Gap:
		return &varvev1.ObserveResponse{Response: &varvev1.ObserveResponse_Gap{Gap: gap(part.Gap)}}, nil
	case *varvev1.ObserveResponse_Coverage:
		return &varvev1.ObserveResponse{Response: &varvev1.ObserveResponse_Coverage{Coverage: visibleCoverage(part.Coverage)}}, nil
	case *varvev1.ObserveResponse_Flow:
		if f := flow(l, part.Flow); f != nil {
			return &varvev1.ObserveResponse{Response: &varvev1.ObserveResponse_Flow{Flow: f}}, nil
		}
	}
	return nil, nil //nolint:nilnil // the stream leaves it out
}

// flow returns nil for a flow that the reader does not see.
func flow(l *tenant.Limit, f *varvev1.Flow) *varvev1.Flow {
	s := sight{l, f.FirstUnixNs}
	client, server := podOf(f.Source), podOf(f.Destination)
	clientsContent := (f.Request != nil || f.Dns != nil) && f.Direction == "egress"
	if !l.SeesFlow(client, server, clientsContent, f.FirstUnixNs) {
		return nil
	}
	out := &varvev1.Flow{
		FirstUnixNs:   f.FirstUnixNs,
		LastUnixNs:    f.LastUnixNs,
		FirstRevision: f.FirstRevision,
		LastRevision:  f.LastRevision,
		Node:          f.Node,
		Count:         f.Count,
		Verdict:       f.Verdict,
		DropReason:    f.DropReason,
		Direction:     f.Direction,
		Protocol:      f.Protocol,
		Port:          f.Port,
		LastPort:      f.LastPort,
		Untracked:     f.Untracked,
		Varies:        f.Varies,
		Answered:      f.Answered,
		Refused:       f.Refused,
		Unanswered:    f.Unanswered,
		Volume:        f.Volume,
		Stalled:       f.Stalled,
		Source:        s.flowParty(f.Source),
		Destination:   s.flowParty(f.Destination),
		Rules:         s.rules(f.Rules, f.Verdict != flows.Forwarded.String()),
		Services:      slices.DeleteFunc(slices.Clone(f.Services), func(name string) bool { return !s.owns(name) }),
	}
	if s.owns(cmp.Or(f.Source.GetPod(), f.Source.GetWorkload())) {
		out.DestinationNames = f.DestinationNames
	}
	out.CountedElsewhere = f.CountedElsewhere
	if s.owns(f.DialledService) {
		out.DialledService, out.DialledPort = f.DialledService, f.DialledPort
	}
	ownRules := len(f.Rules) > 0 && !s.hasForeignRule(f.Rules)
	if r := f.Request; r != nil {
		out.Request = &varvev1.HTTPRequest{
			Protocol:  r.Protocol,
			Method:    r.Method,
			Path:      r.Path,
			Host:      r.Host,
			Status:    r.Status,
			LatencyNs: r.LatencyNs,
		}
		if ownRules {
			out.Request.Rule, out.Request.Problem = r.Rule, r.Problem
		}
	}
	if q := f.Dns; q != nil {
		out.Dns = &varvev1.FlowQuestion{Name: q.Name, Type: q.Type, Rcode: q.Rcode, LatencyNs: q.LatencyNs}
		if ownRules {
			out.Dns.Rule, out.Dns.Problem = q.Rule, q.Problem
		}
	}
	return out
}

// podOf returns the pod or the workload at one end; "" if there is none.
func podOf(p *varvev1.FlowParty) string { return cmp.Or(p.GetPod(), p.GetWorkload()) }

func (s sight) flowParty(p *varvev1.FlowParty) *varvev1.FlowParty {
	if name := podOf(p); name != "" && !s.owns(name) {
		return &varvev1.FlowParty{Workload: cmp.Or(p.Workload, workload.NameOf(p.Pod)), MapName: p.MapName}
	}
	zone := ""
	if podOf(p) != "" { // a team does not see nodes
		zone = p.Zone
	}
	return &varvev1.FlowParty{
		Zone:     zone,
		Address:  p.GetAddress(),
		Cidr:     p.GetCidr(),
		Pod:      p.GetPod(),
		Workload: p.GetWorkload(),
		Identity: p.GetIdentity(),
		MapName:  p.GetMapName(),
	}
}

// instead returns a substitute for an error's text, or "" if there is no error.
func instead(problem, substitute string) string {
	if problem == "" {
		return ""
	}
	return substitute
}

const noAnswer = "it has given no answer"

func gap(g *varvev1.FlowGap) *varvev1.FlowGap {
	return &varvev1.FlowGap{
		FromUnixNs: g.FromUnixNs,
		ToUnixNs:   g.ToUnixNs,
		Lost:       g.Lost,
		Overflowed: g.Overflowed,
		Damaged:    instead(g.Damaged, "a file is damaged"),
		Node:       g.Node,
		Stopped:    g.Stopped,
		Gone:       g.Gone,
	}
}

func visibleCoverage(c *varvev1.Coverage) *varvev1.Coverage {
	if c == nil {
		return nil
	}
	out := &varvev1.Coverage{FromUnixNs: c.FromUnixNs, ToUnixNs: c.ToUnixNs, Incomplete: c.Incomplete, FlowsGone: c.FlowsGone}
	for _, n := range c.Nodes {
		out.Nodes = append(out.Nodes, &varvev1.NodeCoverage{
			Node:                 n.Node,
			Problem:              instead(n.Problem, noAnswer),
			Archived:             n.Archived,
			Copied:               n.Copied,
			ReportsStops:         n.ReportsStops,
			RecordedFromUnixNs:   n.RecordedFromUnixNs,
			SummariesUntilUnixNs: n.SummariesUntilUnixNs,
			Gaps:                 each(n.Gaps, gap),
		})
	}
	if c.Doubts != nil {
		out.Doubts = finding.Encode(coverage.Gaps(out)...)
	}
	return out
}
