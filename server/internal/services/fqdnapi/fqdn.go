// Package fqdnapi implements FQDNService and HTTPService, mostly by forwarding calls to the DNS proxy.
package fqdnapi

import (
	"context"
	"net/http"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/server/internal/apierr"
	"github.com/varve-net/varve/server/internal/dnsproxy"
	"github.com/varve-net/varve/server/internal/gather"
	"github.com/varve-net/varve/server/internal/requestlog"
	"github.com/varve-net/varve/server/internal/states"
)

// Service implements FQDNService and HTTPService.
type Service struct {
	Node     string
	States   *states.Reader
	AllNodes *gather.Nodes
	Proxy    *dnsproxy.Client
	Requests *requestlog.Reader
}

// Handle registers FQDNService and HTTPService. This server answers questions about the past, adds names
// to the log of requests, and forwards all other calls to the DNS proxy.
func (s *Service) Handle(mux *http.ServeMux, opts ...connect.HandlerOption) {
	mux.Handle(varvev1connect.FQDNServiceListNamesProcedure, connect.NewUnaryHandler(
		varvev1connect.FQDNServiceListNamesProcedure, s.listNames, append(opts, connect.WithIdempotency(connect.IdempotencyNoSideEffects))...))
	mux.Handle("/"+varvev1connect.FQDNServiceName+"/", s.AllNodes.NamingNode(s.Proxy.Forward()))
	mux.Handle("/"+varvev1connect.HTTPServiceName+"/", s.Proxy.Forward())
	mux.Handle(varvev1connect.HTTPServiceReadRequestsProcedure, s.AllNodes.NamingNode(connect.NewServerStreamHandler(
		varvev1connect.HTTPServiceReadRequestsProcedure, s.readRequests, append(opts, connect.WithIdempotency(connect.IdempotencyNoSideEffects))...)))
}

// readRequests implements ReadRequests of HTTPService.
func (s *Service) readRequests(ctx context.Context, req *connect.Request[varvev1.ReadRequestsRequest], stream *connect.ServerStream[varvev1.HTTPRequest]) error {
	if s.Proxy.HTTP == nil {
		return dnsproxy.ErrNoProxy
	}
	if err := stream.Send(nil); err != nil {
		return err
	}
	return apierr.FromStream(s.Requests.Read(ctx, req.Msg, stream.Send))
}
