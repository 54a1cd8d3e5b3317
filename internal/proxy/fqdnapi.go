package proxy

import (
	"context"
	"net/http"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
)

// The code in fqdnapi*.go implements FQDNService and HTTPService, mostly by forwarding calls to the DNS proxy.

// FQDNService has the handlers of varve.v1.FQDNService and HTTPService.
type FQDNService struct {
	Node     string
	States   *states.Reader
	AllNodes *flows.GatherNodes
	Proxy    *DNSClient
	Requests *RequestLogReader
}

// Handle registers FQDNService and HTTPService. This server answers questions about the past, filters the
// proxy's logs, and forwards all other calls to the DNS proxy.
func (s *FQDNService) Handle(mux *http.ServeMux, opts ...connect.HandlerOption) {
	opts = append(opts, connect.WithIdempotency(connect.IdempotencyNoSideEffects))
	mux.Handle(varvev1connect.FQDNServiceListNamesProcedure, connect.NewUnaryHandler(
		varvev1connect.FQDNServiceListNamesProcedure, s.listNames, opts...))
	mux.Handle("/"+varvev1connect.FQDNServiceName+"/", s.AllNodes.NamingNode(s.Proxy.Forward()))
	mux.Handle("/"+varvev1connect.HTTPServiceName+"/", s.Proxy.Forward())
	mux.Handle(varvev1connect.HTTPServiceReadRequestsProcedure, s.AllNodes.NamingNode(connect.NewServerStreamHandler(
		varvev1connect.HTTPServiceReadRequestsProcedure, logHandler(s.Proxy, s.Requests.Read), opts...)))
	mux.Handle(varvev1connect.FQDNServiceReadQuestionsProcedure, s.AllNodes.NamingNode(connect.NewServerStreamHandler(
		varvev1connect.FQDNServiceReadQuestionsProcedure, logHandler(s.Proxy, s.Requests.ReadQueries), opts...)))
}

// logHandler implements the call that reads one of the proxy's logs.
func logHandler[Q, T any](
	proxy *DNSClient, read func(context.Context, *Q, func(*T) error) error,
) func(context.Context, *connect.Request[Q], *connect.ServerStream[T]) error {
	return func(ctx context.Context, req *connect.Request[Q], stream *connect.ServerStream[T]) error {
		if proxy.HTTP == nil {
			return ErrNoProxy
		}
		if err := stream.Send(nil); err != nil {
			return err
		}
		return apierr.FromStream(read(ctx, req.Msg, stream.Send))
	}
}
