package server

import (
	"context"
	"errors"
	"net/http"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

func (s agentService) OpenPage(ctx context.Context, req *connect.Request[varvev1.OpenPageRequest]) (*connect.Response[varvev1.OpenPageResponse], error) {
	if s.Page == nil {
		return nil, connect.NewError(connect.CodeFailedPrecondition,
			errors.New("this node does not serve the page: start its agent with --ui-serve-addr, or run `varve ui` on your own machine"))
	}
	p, ok := ctx.Value(peerKey{}).(*peer)
	if !ok {
		return nil, errUnidentified
	}
	if req.Msg.AllowChanges {
		if err := s.auth.permit(p.actor, varvev1connect.PolicyServiceApplyProcedure); err != nil {
			return nil, err
		}
	}
	return connect.NewResponse(&varvev1.OpenPageResponse{Url: s.Page(s.handlerFor(p), req.Msg.AllowChanges)}), nil
}

// handlerFor returns a handler that serves requests with the rights of p. If p has a certificate, the handler looks it up in
// the log at each request.
func (s *Server) handlerFor(p *peer) http.Handler {
	h := logPanics(s.auth.authenticate(s.handler), s.Logger)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), peerKey{}, p)))
	})
}
