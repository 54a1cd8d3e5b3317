package reach

import (
	"context"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/coverage"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/verdict/finding"
)

// askNodes adds to the rows of a response what only the nodes know. It returns what they do not.
func (s *Service) askNodes(ctx context.Context, p period, rows []*timeline.Row, out *varvev1.ListReachResponse) ([]finding.Finding, error) {
	if len(rows) == 0 || p.sinceNS == p.untilNS { // one moment has no flows
		return nil, nil
	}
	req := &varvev1.NodeReachRequest{Period: &varvev1.FlowPeriod{FromUnixNs: p.sinceNS, ToUnixNs: p.untilNS}}
	if p.isPresent {
		req.Period.ToUnixNs = 0
	}
	for _, r := range rows {
		req.Rows = append(req.Rows, matchable(r))
	}
	uses := newUses(len(rows))
	covered, err := flows.Gather(ctx, s.AllNodes, flows.GatherQuery[*varvev1.NodeReachResponse]{
		Period: req.Period,
		Local: func(ctx context.Context, record *flows.NodeRecord) (*varvev1.NodeReachResponse, error) {
			return s.read(ctx, record, req)
		},
		Remote: func(ctx context.Context, o fanout.Node) (*varvev1.NodeReachResponse, error) {
			resp, err := varvev1connect.NewReachServiceClient(o.HTTP, o.URL).Node(ctx, connect.NewRequest(req))
			if err != nil {
				return nil, err
			}
			return resp.Msg, nil
		},
		Take: func(_ string, answer *varvev1.NodeReachResponse) { uses.merge(answer.Uses) },
	})
	if ctx.Err() != nil {
		return nil, apierr.FromStream(ctx.Err())
	}
	if err != nil { // the rows are of use without flows
		return finding.Of(finding.Gap{Kind: finding.UseUnknown, Detail: apierr.Message(err)}), nil
	}
	out.Coverage = covered
	gaps := append(coverage.Gaps(covered), uses.fill(rows, out.Rows, covered)...)
	return append(finding.Of(gaps...), coverage.Findings(covered)...), nil
}

// Node implements ReachService.
func (s *Service) Node(
	ctx context.Context, req *connect.Request[varvev1.NodeReachRequest],
) (*connect.Response[varvev1.NodeReachResponse], error) {
	if len(req.Msg.Rows) > maxRows {
		return nil, apierr.Invalid("rows: at most %d are allowed", maxRows)
	}
	record, err := s.Records.Own(req.Msg.Period)
	if err != nil {
		return nil, err
	}
	done, err := flows.AwaitTurn(ctx)
	if err != nil {
		return nil, apierr.FromStream(err)
	}
	defer done()
	out, err := s.read(ctx, record, req.Msg)
	if err != nil {
		return nil, apierr.FromStream(err)
	}
	return connect.NewResponse(out), nil
}

// read answers for one node, from a record that this process has.
func (s *Service) read(ctx context.Context, record *flows.NodeRecord, req *varvev1.NodeReachRequest) (*varvev1.NodeReachResponse, error) {
	counter, err := newCounter(s.States.Log.View(), req.Rows)
	if err != nil {
		return nil, apierr.Invalid("rows: %v", err)
	}
	if err := record.Read(ctx, record.FromNS, record.ToNS, counter.add, nil); err != nil {
		return nil, err
	}
	return &varvev1.NodeReachResponse{Coverage: record.Coverage, Uses: counter.uses.used()}, nil
}
