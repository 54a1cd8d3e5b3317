// Package redact limits the API for a reader who sees only some namespaces (ADR 138).
//
// Such a reader may make only the calls in the table filters. Each reply is built again from the fields that are named
// here, so a new call is refused and a new field is empty, until somebody adds it. Sentences are made again from the
// fields that pass.
package redact

import (
	"context"
	"net/http"
	"path"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/tenant"
)

// filter has the steps around one call.
type filter struct {
	// request checks a request, and may narrow it.
	request func(l *tenant.Limit, req any) error
	// reply returns what the reader may see of a message. It returns nil to leave a message out of a stream.
	reply func(l *tenant.Limit, req, reply any) (proto.Message, error)
}

var filters = map[string]filter{
	varvev1connect.AgentServiceStatusProcedure:          typed(plainStatus, statusReply),
	varvev1connect.AgentServiceOpenPageProcedure:        typed(unchanged, pageReply),
	varvev1connect.AuditServiceWhyProcedure:             typed(checkWhy, whyReply),
	varvev1connect.AuditServiceReplayProcedure:          typed(checkReplay, replayReply),
	varvev1connect.OutageServiceListProcedure:           typed(unchanged, outagesReply),
	varvev1connect.WhatIfServiceReplayProcedure:         typed(checkReplay, replayUpdate),
	varvev1connect.FlowServiceObserveProcedure:          typed(narrowObserve, observeReply),
	varvev1connect.TrafficServiceTimelineProcedure:      typed(narrowTimeline, timelineReply),
	varvev1connect.TrafficServiceMapProcedure:           typed(unchanged, mapReply),
	varvev1connect.TrafficServiceExplainProcedure:       typed(checkExplain, explainReply),
	varvev1connect.ReachServiceListProcedure:            typed(unchanged, reachReply),
	varvev1connect.ReachServiceCheckAssertionsProcedure: typed(unchanged, assertionsReply),
	varvev1connect.WorkloadServiceGetProcedure:          typed(checkWorkload, workloadReply),
}

// typed makes a filter from functions for the messages of its call.
func typed[Req, Reply proto.Message](request func(*tenant.Limit, Req) error, reply func(*tenant.Limit, Req, Reply) (Reply, error)) filter {
	return filter{
		request: func(l *tenant.Limit, req any) error { return request(l, req.(Req)) },
		reply: func(l *tenant.Limit, req, whole any) (proto.Message, error) {
			out, err := reply(l, req.(Req), whole.(Reply))
			if err != nil || !out.ProtoReflect().IsValid() {
				return nil, err
			}
			return out, nil
		},
	}
}

func unchanged[Req proto.Message](*tenant.Limit, Req) error { return nil }

// RefuseOthers refuses each request of a limited reader that has no filter. It must come before all routes.
func RefuseOthers(next http.Handler) http.Handler {
	writer := connect.NewErrorWriter()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l := access.LimitFrom(r.Context())
		if _, known := filters[r.URL.Path]; l == nil || known {
			next.ServeHTTP(w, r)
			return
		}
		err := access.Denied("you see only %s, so you may not call %s; "+
			"you may use `audit outages`, `audit why`, `observe`, `audit replay`, `audit reach`, `assertion check` and `ui`",
			l, path.Base(r.URL.Path))
		_ = writer.Write(w, r, err) // the client is gone
	})
}

// Interceptor applies the filters. It needs [RefuseOthers].
type Interceptor struct{}

var _ connect.Interceptor = Interceptor{}

// WrapUnary implements connect.Interceptor.
func (Interceptor) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, r connect.AnyRequest) (connect.AnyResponse, error) {
		l := access.LimitFrom(ctx)
		if l == nil {
			return next(ctx, r)
		}
		f := filters[r.Spec().Procedure]
		if err := f.request(l, r.Any()); err != nil {
			return nil, err
		}
		resp, err := next(ctx, r)
		if err != nil {
			return nil, failure(l, r.Any(), err)
		}
		visible, err := f.reply(l, r.Any(), resp.Any())
		if err != nil {
			return nil, err
		}
		visible = proto.Clone(visible) // it shares parts with the message that is now emptied
		proto.Reset(resp.Any().(proto.Message))
		proto.Merge(resp.Any().(proto.Message), visible)
		return resp, nil
	}
}

// WrapStreamingHandler implements connect.Interceptor.
func (Interceptor) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		l := access.LimitFrom(ctx)
		if l == nil {
			return next(ctx, conn)
		}
		s := &stream{StreamingHandlerConn: conn, limit: l, filter: filters[conn.Spec().Procedure]}
		err := next(ctx, s)
		if err == nil || s.request == nil {
			return err
		}
		return failure(l, s.request, err)
	}
}

// WrapStreamingClient implements connect.Interceptor. Servers do not use it.
func (Interceptor) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

// stream filters a call with one request and many replies.
type stream struct {
	connect.StreamingHandlerConn
	limit   *tenant.Limit
	filter  filter
	request any // nil until one was accepted
}

// Receive implements connect.StreamingHandlerConn.
func (s *stream) Receive(req any) error {
	if err := s.StreamingHandlerConn.Receive(req); err != nil {
		return err
	}
	if err := s.filter.request(s.limit, req); err != nil {
		return err
	}
	s.request = req
	return nil
}

// Send implements connect.StreamingHandlerConn.
func (s *stream) Send(whole any) error {
	if whole == nil { // only the header
		return s.StreamingHandlerConn.Send(nil)
	}
	visible, err := s.filter.reply(s.limit, s.request, whole)
	if visible == nil {
		return err
	}
	return s.StreamingHandlerConn.Send(visible)
}

func plainStatus(_ *tenant.Limit, req *varvev1.StatusRequest) error {
	if req.Verify || req.Reach {
		return access.Denied("verify, reach: only a reader of the whole cluster may ask for these")
	}
	return nil
}

func statusReply(l *tenant.Limit, _ *varvev1.StatusRequest, s *varvev1.StatusResponse) (*varvev1.StatusResponse, error) {
	return &varvev1.StatusResponse{Version: s.Version, Cluster: s.Cluster, Node: s.Node, Revision: s.Revision, Limit: convert.Limit(l)}, nil
}

// pageReply passes the link. The session behind it has the caller's limit.
func pageReply(_ *tenant.Limit, _ *varvev1.OpenPageRequest, page *varvev1.OpenPageResponse) (*varvev1.OpenPageResponse, error) {
	return &varvev1.OpenPageResponse{Url: page.Url}, nil
}

// each converts a list, and leaves out the items for which visible returns nil.
func each[T any](all []*T, visible func(*T) *T) (out []*T) {
	for _, item := range all {
		if kept := visible(item); kept != nil {
			out = append(out, kept)
		}
	}
	return out
}
