package server

import (
	"context"
	"net/http"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/fanin"
)

// proxyLogEntry is a request or a question in the log of a proxy.
type proxyLogEntry interface{ GetTimeUnixNs() int64 }

func entrySpan[T proxyLogEntry](e T) (firstNS, lastNS int64) {
	return e.GetTimeUnixNs(), e.GetTimeUnixNs()
}

// newProxyLogStream returns the stream for the logs of all proxies. The caller sets read and sendCoverage.
func newProxyLogStream[T proxyLogEntry](sinceNS int64, last uint32, follow bool, send func(T) error) *clusterStream[T] {
	return &clusterStream[T]{
		Merge:  fanin.Merge[T]{Span: entrySpan[T], Last: int(last), Follow: follow, Send: send},
		period: &varvev1.FlowPeriod{FromUnixNs: sinceNS},
	}
}

// requestsPart returns the request for a part of a log of requests.
func requestsPart(asked *varvev1.ReadRequestsRequest, part fanin.Part) *varvev1.ReadRequestsRequest {
	q := proto.CloneOf(asked)
	if q.Follow = part.Follow; part.AfterNS != 0 {
		q.SinceUnixNs, q.Last = part.AfterNS+1, 0
	}
	return q
}

// ReadAllRequests implements FlowService.
func (s flowService) ReadAllRequests(ctx context.Context, req *connect.Request[varvev1.ReadRequestsRequest], stream *connect.ServerStream[varvev1.ReadAllRequestsResponse]) error {
	s.nameNode(stream.ResponseHeader())
	c := newProxyLogStream(req.Msg.SinceUnixNs, req.Msg.Last, req.Msg.Follow, func(r *varvev1.HTTPRequest) error {
		return stream.Send(&varvev1.ReadAllRequestsResponse{Response: &varvev1.ReadAllRequestsResponse_Request{Request: r}})
	})
	c.sendCoverage = func(coverage *varvev1.Coverage) error {
		return stream.Send(&varvev1.ReadAllRequestsResponse{Response: &varvev1.ReadAllRequestsResponse_Coverage{Coverage: coverage}})
	}
	c.read = func(ctx context.Context, other *OtherNode, part fanin.Part, send func(*varvev1.HTTPRequest) error) error {
		q := requestsPart(req.Msg, part)
		if other == nil {
			return s.ownRequests(ctx, q, func(r *varvev1.HTTPRequest) error { r.Node = s.Node; return send(r) })
		}
		read := varvev1connect.NewHTTPServiceClient(other.HTTP, other.URL).ReadRequests
		return fanin.Relay(ctx, read, q, func(r *varvev1.HTTPRequest) error { r.Node = other.Name; return send(r) })
	}
	return c.run(ctx, s.Server)
}

// ReadAllQuestions implements FlowService.
func (s flowService) ReadAllQuestions(ctx context.Context, req *connect.Request[varvev1.ReadQuestionsRequest], stream *connect.ServerStream[varvev1.ReadAllQuestionsResponse]) error {
	s.nameNode(stream.ResponseHeader())
	c := newProxyLogStream(req.Msg.SinceUnixNs, req.Msg.Last, req.Msg.Follow, func(q *varvev1.Question) error {
		return stream.Send(&varvev1.ReadAllQuestionsResponse{Response: &varvev1.ReadAllQuestionsResponse_Question{Question: q}})
	})
	c.sendCoverage = func(coverage *varvev1.Coverage) error {
		return stream.Send(&varvev1.ReadAllQuestionsResponse{Response: &varvev1.ReadAllQuestionsResponse_Coverage{Coverage: coverage}})
	}
	c.read = func(ctx context.Context, other *OtherNode, part fanin.Part, send func(*varvev1.Question) error) error {
		q := proto.CloneOf(req.Msg)
		if q.Follow = part.Follow; part.AfterNS != 0 {
			q.SinceUnixNs, q.Last = part.AfterNS+1, 0
		}
		if other == nil {
			if s.proxy == nil {
				return errNoProxy
			}
			other = &OtherNode{Name: s.Node, HTTP: s.proxy, URL: "http://" + proxyHost}
		}
		read := varvev1connect.NewFQDNServiceClient(other.HTTP, other.URL).ReadQuestions
		return fanin.Relay(ctx, read, q, func(e *varvev1.Question) error { e.Node = other.Name; return send(e) })
	}
	return c.run(ctx, s.Server)
}

// namingNode adds the headers of [Server.nameNode] to the answers of a handler.
func (s *Server) namingNode(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.nameNode(w.Header())
		h.ServeHTTP(w, r)
	})
}
