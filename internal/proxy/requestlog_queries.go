package proxy

import (
	"context"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/fanin"
)

// ReadQueries sends the log of this node's DNS proxy.
func (rd *RequestLogReader) ReadQueries(ctx context.Context, q *varvev1.ReadQuestionsRequest, send func(*varvev1.Question) error) error {
	if rd.Proxy.HTTP == nil {
		return ErrNoProxy
	}
	call := varvev1connect.NewFQDNServiceClient(rd.Proxy.HTTP, "http://"+DNSHost).ReadQuestions
	wanted := workload.Lookup(rd.Log.View(), q.Endpoint)
	if q.Endpoint == "" || !wanted.IsWorkload {
		return rd.proxyError(fanin.Relay(ctx, call, q, send))
	}
	return tail(ctx, q.Last, q.Follow, send, func(ctx context.Context, part fanin.Part, send func(*varvev1.Question) error) error {
		all := QueriesPart(q, part)
		all.Endpoint = ""
		all.Last = 0
		return rd.proxyError(fanin.Relay(ctx, call, all, func(e *varvev1.Question) error {
			if !wanted.Matches(e.Endpoint) {
				return nil
			}
			return send(e)
		}))
	})
}

// QueriesPart is [RequestLogPart] for a log of DNS queries.
func QueriesPart(asked *varvev1.ReadQuestionsRequest, part fanin.Part) *varvev1.ReadQuestionsRequest {
	q := proto.CloneOf(asked)
	q.Follow = part.Follow
	if part.AfterNS != 0 {
		q.SinceUnixNs = part.AfterNS + 1
		q.Last = 0
	}
	return q
}
