package traffic

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// maxRequests is how many different requests are returned for a line.
const maxRequests = 50

// Explain implements TrafficService.
func (s *Service) Explain(
	ctx context.Context, req *connect.Request[varvev1.ExplainTrafficRequest],
) (*connect.Response[varvev1.ExplainTrafficResponse], error) {
	if s.Flows == nil {
		return nil, s.Records.ErrNoFlows()
	}
	way, err := parsePorts(req.Msg.Port)
	if err != nil {
		return nil, apierr.Invalid("port: %v", err)
	}
	span, err := s.span(ctx, req.Msg.At, req.Msg.Seconds)
	if err != nil {
		return nil, err
	}
	way.From.Name, way.To.Name = req.Msg.From, req.Msg.To
	found, err := s.explainLine(ctx, way, req.Msg.RefusalText, span)
	if err != nil {
		return nil, apierr.FromStream(err)
	}
	// The server's node may refuse what the client's node has allowed.
	var silent []*varvev1.SilentNode
	rank := func(e *varvev1.ExplainTrafficResponse) int { return explanationRank(e, req.Msg.RefusalText) }
	if !req.Msg.ThisNode && rank(found) < explainsBroken {
		request := &varvev1.ExplainTrafficRequest{
			From:        req.Msg.From,
			To:          req.Msg.To,
			Port:        req.Msg.Port,
			At:          states.Stamp(span.ToNS),
			Seconds:     secondsOf(span),
			RefusalText: req.Msg.RefusalText,
			ThisNode:    true,
		}
		silent = askTraffic(ctx, s.OtherNodes,
			func(ctx context.Context, c varvev1connect.TrafficServiceClient) (*connect.Response[varvev1.ExplainTrafficResponse], error) {
				return c.Explain(ctx, connect.NewRequest(request))
			}, func(more *varvev1.ExplainTrafficResponse) {
				if rank(more) > rank(found) {
					found = more
				}
			})
	}
	if found == nil {
		missing := ""
		if len(silent) > 0 {
			missing = fmt.Sprintf(" on the nodes that answer; %s does not", silent[0].Node)
		}
		return nil, apierr.NotFound("no flow from %s to %s, port %s, was recorded in that time%s",
			req.Msg.From, req.Msg.To, req.Msg.Port, missing)
	}
	return connect.NewResponse(found), nil
}

// parsePorts reads what [flows.Edge.PortText] writes.
func parsePorts(text string) (flows.Edge, error) {
	before, after, isRange := strings.Cut(text, "-")
	first, err := strconv.ParseUint(before, 10, 16)
	if isRange && err == nil {
		last, err := audit.ParsePort(after)
		return flows.Edge{Protocol: last.Protocol, Port: uint16(first), LastPort: last.Number}, err
	}
	port, err := audit.ParsePort(text)
	return flows.Edge{Protocol: port.Protocol, Port: port.Number}, err
}

// explainLine explains a line with the flows of this node. It returns nil if there are none.
func (s *Service) explainLine(
	ctx context.Context, way flows.Edge, refusalText string, span *audit.OutageSpan,
) (*varvev1.ExplainTrafficResponse, error) {
	flow, err := Sample(ctx, s.Flows, span.Names, way, span.FromNS, span.ToNS)
	if flow == nil || err != nil {
		return nil, err
	}
	requests, err := Requests(ctx, s.Flows, span.Names, way, span.FromNS, span.ToNS, maxRequests)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(requests, func(r *flows.Flow) bool {
		return r.Verdict == flows.Dropped && audit.RefusalText(new(r.RequestPattern())) == refusalText
	}); i >= 0 {
		flow = requests[i]
	}
	out, err := s.explainAt(ctx, flow, span)
	if err == nil && out.Ended != nil {
		out, err = s.stillRefused(ctx, way, flow, span, out)
	}
	if err != nil {
		return nil, err
	}
	for _, r := range requests {
		if r.Request.IsDNS() {
			out.Questions = append(out.Questions, flows.FlowProto(s.Node, r))
		} else {
			out.Requests = append(out.Requests, flows.FlowProto(s.Node, r))
		}
	}
	return out, nil
}

// explainExample explains the first flow of a summary's row, at its own time: its pods may be gone at the row's end.
func (s *Service) explainExample(ctx context.Context, row *flows.Flow, span *audit.OutageSpan) (*varvev1.ExplainTrafficResponse, error) {
	first := *row
	first.LastNS, first.LastRevision = row.FirstNS, row.FirstRevision
	first.Spread = flows.Spread{}
	out, err := s.explainAt(ctx, &first, span)
	if err == nil {
		port := convert.PortText(row.Protocol, row.Port)
		audit.ExplainAnswer(out, finding.OnlySummary{Client: out.From, Server: out.To, Port: port})
	}
	return out, err
}

// explainAt explains a flow. For a dropped or denied one it also says what has become of its outage at the end of a span.
func (s *Service) explainAt(ctx context.Context, f *flows.Flow, span *audit.OutageSpan) (*varvev1.ExplainTrafficResponse, error) {
	if f.Spread.Varies != 0 {
		return s.explainExample(ctx, f, span)
	}
	q := audit.QueryOf(f)
	out := &varvev1.ExplainTrafficResponse{From: q.From.String(), To: q.To.String(), SeenUnixNs: f.LastNS, Node: s.Node}
	if f.Verdict == flows.Dropped {
		out.Refusal = audit.RefusalProto(&f.Request)
	}
	out.Failed = f.Replies.Failed().LastNS > f.Replies.Answered.LastNS
	why, problem := s.Outages.Evaluate(ctx, f)
	if why == nil {
		audit.ExplainAnswer(out, problem)
		return out, nil
	}
	var err error
	if f.Verdict == flows.Dropped || !why.Answer.Allowed() { // the client's node lets pass what the server's node drops
		why, err = s.addOutages(ctx, out, f, why, span)
		if err != nil {
			out.Ended, out.Earlier = nil, nil
			audit.ExplainAnswer(out, audit.FailedFlow(err))
			return out, ctx.Err()
		}
		out.From, out.To = why.From.String(), why.To.String()
	}
	view, err := s.Past.View(ctx, why.Revision)
	if err != nil {
		audit.ExplainAnswer(out, audit.FailedFlow(err))
		return out, ctx.Err()
	}
	out.Why = audit.FlowAnswer(view, why, s.States.Judge(ctx, view, why.Answer, f.LastNS, false))
	out.Policies = sourceProtos(convert.DecidingSources(view, why.Answer))
	audit.ExplainAnswer(out, enforcementNotes(why.Answer)...)
	if why.FlipEvent != nil {
		out.Before = s.previousPolicy(ctx, why)
	}
	return out, nil
}

// Ranks of explanations. Two nodes may have seen different parts of a line, and the highest rank explains it.
const (
	explainsNothing = iota
	explainsAllowed
	explainsFailed
	explainsOther // another refusal than the one that the caller has asked about
	explainsEnded
	explainsOtherBroken
	explainsRefused
	explainsBroken
)

func explanationRank(e *varvev1.ExplainTrafficResponse, refusalText string) int {
	flip := e.GetWhy().GetFlip()
	broken := flip != nil && flip.Before != "absent" && e.Ended == nil
	other := refusalText != "" && e.GetRefusal().GetText() != refusalText
	switch {
	case e == nil:
		return explainsNothing
	case e.Why.GetOutcome() == "allowed" && e.Failed:
		return explainsFailed
	case e.Why.GetOutcome() == "allowed":
		return explainsAllowed
	case other && broken:
		return explainsOtherBroken
	case other:
		return explainsOther
	case e.Ended != nil:
		return explainsEnded
	case broken:
		return explainsBroken
	}
	return explainsRefused
}

// previousPolicy returns the old version of the policy whose change has caused the current outcome.
func (s *Service) previousPolicy(ctx context.Context, why *audit.Why) *varvev1.PolicySource {
	ref, err := policy.ParseStream(why.FlipEvent.Stream)
	if err != nil || why.Flip.Revision == 0 {
		return nil
	}
	view, err := s.Past.View(ctx, why.Flip.Cause()-1)
	if err != nil {
		return nil
	}
	source := convert.SourceOf(view, ref)
	if source == nil {
		return nil
	}
	return convert.PolicySource(source)
}

func sourceProtos(all []*convert.Source) (out []*varvev1.PolicySource) {
	for _, s := range all {
		out = append(out, convert.PolicySource(s))
	}
	return out
}

// addOutages adds the end of the last outage of a dropped flow, and the outages before it. It returns the answer that
// explains that last outage.
func (s *Service) addOutages(
	ctx context.Context, out *varvev1.ExplainTrafficResponse, f *flows.Flow, why *audit.Why, span *audit.OutageSpan,
) (*audit.Why, error) {
	why, ended, err := s.Outages.Last(ctx, why, span)
	if err != nil {
		return nil, err
	}
	if ended != nil {
		cause, trigger, err := s.Auditor.FlipEvents(ctx, ended)
		if err != nil {
			return nil, err
		}
		out.Ended = audit.FlipProto(ended, cause, trigger)
	}
	if why.Flip == nil {
		return why, nil
	}
	earlier, err := s.Outages.Earlier(ctx, f, audit.BeganNS(why))
	for _, e := range earlier {
		flip := audit.FlipOf(e)
		if flip != nil {
			flip.Revert = "" // that outage is over
		}
		out.Earlier = append(out.Earlier, flip)
	}
	return why, err
}

// stillRefused explains another pod, address or request of a line that the log still refuses. If there is none, it
// returns ended, the explanation of f.
func (s *Service) stillRefused(
	ctx context.Context, way flows.Edge, f *flows.Flow, span *audit.OutageSpan, ended *varvev1.ExplainTrafficResponse,
) (*varvev1.ExplainTrafficResponse, error) {
	other, err := s.Outages.StillRefused(ctx, way, f, span)
	switch {
	case other != nil:
		return s.explainAt(ctx, other, span)
	case errors.Is(err, audit.ErrTooMany):
		ended.Why, ended.Ended = nil, nil
		audit.ExplainAnswer(ended, finding.TooManyDrops)
		return ended, nil
	}
	return ended, err
}

// enforcementNotes name the ends that only their node's enforcement mode isolates.
func enforcementNotes(a *verdict.Answer) (notes []finding.Finding) {
	add := func(subject verdict.Party) {
		notes = append(notes, finding.Enforcement{Kind: finding.AlwaysEnforced, Subject: subject.String(), Setting: fsm.EnforceAlways.Setting()})
	}
	if a.Egress.Reason == verdict.AlwaysEnforced {
		add(a.From)
	}
	if a.Ingress.Reason == verdict.AlwaysEnforced {
		add(a.To)
	}
	return notes
}
