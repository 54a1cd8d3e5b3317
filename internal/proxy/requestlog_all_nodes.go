package proxy

import (
	"context"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/x/fanin"
)

// AllProxies answers the calls of FlowService that read the logs of all nodes' proxies.
type AllProxies struct {
	Own      *RequestLogReader
	AllNodes *flows.GatherNodes
}

// newProxyLogStream returns the stream for the logs of all proxies. The caller sets Read and SendCoverage.
func newProxyLogStream[T RequestLogEntry](sinceNS int64, last uint32, follow bool, send func(T) error) *flows.GatherStream[T] {
	return &flows.GatherStream[T]{
		Merge:  fanin.Merge[T]{Span: EntrySpan[T], Last: int(last), Follow: follow, Send: send},
		Period: &varvev1.FlowPeriod{FromUnixNs: sinceNS},
	}
}

// ReadAllRequests implements FlowService.
func (s *AllProxies) ReadAllRequests(
	ctx context.Context, req *connect.Request[varvev1.ReadRequestsRequest], stream *connect.ServerStream[varvev1.ReadAllRequestsResponse],
) error {
	s.AllNodes.NameNode(stream.ResponseHeader())
	c := newProxyLogStream(req.Msg.SinceUnixNs, req.Msg.Last, req.Msg.Follow, func(r *varvev1.HTTPRequest) error {
		return stream.Send(&varvev1.ReadAllRequestsResponse{Response: &varvev1.ReadAllRequestsResponse_Request{Request: r}})
	})
	c.SendCoverage = func(coverage *varvev1.Coverage) error {
		return stream.Send(&varvev1.ReadAllRequestsResponse{Response: &varvev1.ReadAllRequestsResponse_Coverage{Coverage: coverage}})
	}
	c.Read = func(ctx context.Context, other *fanout.Node, part fanin.Part, send func(*varvev1.HTTPRequest) error) error {
		q := RequestLogPart(req.Msg, part)
		if other == nil {
			return s.Own.Read(ctx, q, func(r *varvev1.HTTPRequest) error { r.Node = s.Own.Node; return send(r) })
		}
		read := varvev1connect.NewHTTPServiceClient(other.HTTP, other.URL).ReadRequests
		return fanin.Relay(ctx, read, q, func(r *varvev1.HTTPRequest) error { r.Node = other.Name; return send(r) })
	}
	return c.Run(ctx, s.AllNodes)
}

// ReadAllQuestions implements FlowService.
func (s *AllProxies) ReadAllQuestions(
	ctx context.Context, req *connect.Request[varvev1.ReadQuestionsRequest], stream *connect.ServerStream[varvev1.ReadAllQuestionsResponse],
) error {
	s.AllNodes.NameNode(stream.ResponseHeader())
	c := newProxyLogStream(req.Msg.SinceUnixNs, req.Msg.Last, req.Msg.Follow, func(q *varvev1.Question) error {
		return stream.Send(&varvev1.ReadAllQuestionsResponse{Response: &varvev1.ReadAllQuestionsResponse_Question{Question: q}})
	})
	c.SendCoverage = func(coverage *varvev1.Coverage) error {
		return stream.Send(&varvev1.ReadAllQuestionsResponse{Response: &varvev1.ReadAllQuestionsResponse_Coverage{Coverage: coverage}})
	}
	c.Read = func(ctx context.Context, other *fanout.Node, part fanin.Part, send func(*varvev1.Question) error) error {
		q := QueriesPart(req.Msg, part)
		if other == nil {
			return s.Own.ReadQueries(ctx, q, func(e *varvev1.Question) error { e.Node = s.Own.Node; return send(e) })
		}
		read := varvev1connect.NewFQDNServiceClient(other.HTTP, other.URL).ReadQuestions
		return fanin.Relay(ctx, read, q, func(e *varvev1.Question) error { e.Node = other.Name; return send(e) })
	}
	return c.Run(ctx, s.AllNodes)
}
