package audit

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in outageapi*.go implements OutageService (ADR 151). Each node says which links have had failures, and when. The node
// that was asked puts each of those to `audit why`, and merges the answers by their cause.

// defaultPeriod is how long before its end a period begins.
const defaultPeriod = int64(time.Hour)

// OutageService has the handlers of varve.v1.OutageService.
type OutageService struct {
	States   *states.Reader
	Records  *flows.ClusterRecords
	AllNodes *flows.GatherNodes
	// Why answers for a time, or for the present if that is 0. WhyByLog reads no flows.
	Why, WhyByLog func(ctx context.Context, req *varvev1.WhyRequest, atNS int64) (*varvev1.WhyResponse, error)
	// NextFlip returns when the verdict next changed after a revision; 0 if it has not.
	NextFlip func(ctx context.Context, req *varvev1.WhyRequest, after log.Revision) (int64, error)
	Reached  func() []*varvev1.ReachedNode // may be nil

	earlier checkpoints
}

// List implements OutageService.
func (s *OutageService) List(
	ctx context.Context, req *connect.Request[varvev1.ListOutagesRequest],
) (*connect.Response[varvev1.ListOutagesResponse], error) {
	period, err := s.period(ctx, req.Msg)
	if err != nil {
		return nil, err
	}
	out := new(varvev1.ListOutagesResponse)
	all, hasFlows := links{}, false
	var paths []brokenPath
	out.Coverage, err = flows.Gather(ctx, s.AllNodes, flows.GatherQuery[*varvev1.LinksResponse]{
		Period: period,
		Local:  s.read,
		Remote: func(ctx context.Context, o fanout.Node) (*varvev1.LinksResponse, error) {
			resp, err := varvev1connect.NewOutageServiceClient(o.HTTP, o.URL).Links(ctx, connect.NewRequest(period))
			if err != nil {
				return nil, err
			}
			return resp.Msg, nil
		},
		Take: func(node string, answer *varvev1.LinksResponse) {
			for _, fault := range answer.Faults {
				paths = append(paths, brokenPath{node, fault})
			}
			all.merge(answer.Links)
			hasFlows = hasFlows || answer.HasFlows
			if req.Msg.Namespace == "" && access.LimitFrom(ctx) == nil {
				out.NeverWorked += answer.Omitted
			}
		},
	})
	if err != nil {
		return nil, err
	}
	x := &examiner{OutageService: s, all: all, fromNS: period.FromUnixNs, untilNS: out.Coverage.ToUnixNs, present: period.ToUnixNs == 0}
	if req.Msg.OnlyNew {
		x.newSinceNS = period.FromUnixNs
	}
	view := s.States.Log.View()
	failing := all.failing(func(l *varvev1.LinkHistory) bool { return isWanted(ctx, view, req.Msg.Namespace, l) })
	if err := x.examineAll(ctx, failing); err != nil {
		return nil, apierr.FromStream(err)
	}
	out.Outages = x.outages()
	out.NeverWorked += x.neverWorked
	gaps := slices.Concat(coverage.Gaps(out.Coverage), x.unexamined, s.States.Stale(), blindRecorder(out, hasFlows))
	out.Doubts = finding.Encode(append(gaps, unexplainedPaths(paths, x.found, out.Coverage)...)...)
	if recorded.Log(view) {
		out.Findings = finding.Encode(finding.HubbleLimits)
	}
	return connect.NewResponse(out), nil
}

// blindRecorder returns a gap if a recorder has got no flows, or none of late. Unlike an agent, it may never get them.
func blindRecorder(out *varvev1.ListOutagesResponse, hasFlows bool) []finding.Gap {
	const longestDelay = int64(30 * time.Second)
	isLate := func(g *varvev1.FlowGap) bool {
		return g.ToUnixNs >= out.Coverage.ToUnixNs && g.ToUnixNs-g.FromUnixNs > longestDelay
	}
	for _, n := range out.Coverage.Nodes {
		switch {
		case n.Node != recorded.Node:
		case !hasFlows:
			return []finding.Gap{{Kind: finding.NothingRecorded, Reason: "start the recorder with --hubble or --hubble-file"}}
		case !out.Coverage.FlowsGone && slices.ContainsFunc(n.Gaps, isLate):
			return []finding.Gap{{Kind: finding.FlowsGone}}
		}
	}
	return nil
}

// Links implements OutageService.
func (s *OutageService) Links(ctx context.Context, req *connect.Request[varvev1.FlowPeriod]) (*connect.Response[varvev1.LinksResponse],
	error) {
	record, err := s.Records.Own(req.Msg)
	if err != nil {
		return nil, err
	}
	done, err := flows.AwaitTurn(ctx)
	if err != nil {
		return nil, apierr.FromStream(err)
	}
	defer done()
	out, err := s.read(ctx, record)
	if err != nil {
		return nil, apierr.FromStream(err)
	}
	return connect.NewResponse(out), nil
}

// period checks a request, and returns its times. The end is 0 for the present.
func (s *OutageService) period(ctx context.Context, req *varvev1.ListOutagesRequest) (*varvev1.FlowPeriod, error) {
	if req.Namespace != "" {
		if err := policy.CheckNamespace(req.Namespace); err != nil {
			return nil, apierr.Invalid("%v", err)
		}
	}
	now := s.Records.Now()
	since, err := s.asTime(ctx, "since", req.Since, now)
	if err != nil {
		return nil, err
	}
	until, err := s.asTime(ctx, "until", req.Until, now)
	if err != nil {
		return nil, err
	}
	period, err := s.Records.Period(since, until)
	if err != nil {
		return nil, err
	}
	if req.Until == "now" || period.ToUnixNs >= now.UnixNano() {
		period.ToUnixNs = 0
	}
	period.FromUnixNs = cmp.Or(period.FromUnixNs, cmp.Or(period.ToUnixNs, now.UnixNano())-defaultPeriod)
	return period, nil
}

// asTime replaces a revision by the time of its event.
func (s *OutageService) asTime(ctx context.Context, field, moment string, now time.Time) (string, error) {
	isRevision := strings.Trim(moment, "0123456789 ") == ""
	if _, err := past.Time(moment, now); moment == "" || (err == nil && !isRevision) {
		return moment, nil
	}
	m, err := s.States.Moment(ctx, field, moment)
	return states.Stamp(min(m.TimeNS, now.UnixNano())), err
}

// isWanted reports whether the caller sees a link, and it has an end in a namespace. That may be empty.
func isWanted(ctx context.Context, view fsm.View, namespace string, l *varvev1.LinkHistory) bool {
	server := l.To
	if addr, err := netip.ParseAddr(l.To); err == nil {
		for _, x := range view.ServicesWithAddress(addr) {
			server = x.Ref.String()
		}
	}
	if ref := verdict.ServiceAbove(l.To); isLookup(l) && ref != (fsm.ServiceRef{}) {
		server = ref.String()
	}
	for _, x := range l.Runs[len(l.Runs)-1].Services {
		if !strings.Contains(server, "/") { // a node port, or a backend outside
			server = x.Name
		}
	}
	inNamespace := namespace == "" || strings.HasPrefix(l.From, namespace+"/") || strings.HasPrefix(server, namespace+"/")
	return inNamespace && access.LimitFrom(ctx).SeesFlow(l.From, server, l.Request != "", l.Runs[0].FromUnixNs)
}
