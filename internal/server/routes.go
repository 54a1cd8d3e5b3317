package server

import (
	"context"
	"net/http"
	"slices"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/features"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/feature"
)

// routes lets all features add their handlers to a. It returns the handler of all calls of authenticated clients, whose
// streams end with the context.
func routes(streams context.Context, a *feature.API) http.Handler {
	all := features.All()
	for _, f := range all {
		if provider, ok := f.(feature.Provider); ok {
			provider.Provide(a)
		}
	}
	a.Options = handlerOptions(streams, a)
	for _, f := range all {
		if router, ok := f.(feature.Router); ok {
			router.Routes(a)
		}
	}
	middleware.HandleProfiles(a.Mux)

	// For grpcurl and gRPC health probes. These calls also need authentication.
	small := connect.WithReadMaxBytes(middleware.MaxJoinBytes)
	reflector := grpcreflect.NewStaticReflector(a.ServiceNames...)
	a.Mux.Handle(grpcreflect.NewHandlerV1(reflector, small))
	a.Mux.Handle(grpcreflect.NewHandlerV1Alpha(reflector, small))
	a.Mux.Handle(grpchealth.NewHandler(grpchealth.NewStaticChecker(slices.Concat(a.ServiceNames, a.HealthNames)...), small))
	return withMiddleware(a)
}

func handlerOptions(streams context.Context, a *feature.API) connect.HandlerOption {
	confirmer := middleware.Confirmer{Node: a.Node, Log: a.Log, OtherNodes: a.OtherNodes, InForce: a.Writer.Enforced}
	interceptors := []connect.Interceptor{middleware.Stopping{Streams: streams}}
	interceptors = append(interceptors, a.Interceptors...)
	interceptors = append(interceptors, a.Guard.Interceptor(), confirmer, middleware.NewBudget(a.Archive))
	return connect.WithHandlerOptions(
		connect.WithReadMaxBytes(4*middleware.MaxRequestBytes), // after decompression; LimitMessages has the other limits
		connect.WithConditionalHandlerOptions(func(spec connect.Spec) []connect.HandlerOption {
			if spec.StreamType&connect.StreamTypeClient == 0 {
				return nil
			}
			return []connect.HandlerOption{connect.WithReadMaxBytes(middleware.MaxRequestBytes)}
		}),
		middleware.Codecs(),
		connect.WithInterceptors(interceptors...),
	)
}

// withMiddleware wraps a.Mux, from the inside to the outside.
func withMiddleware(a *feature.API) http.Handler {
	var h http.Handler = a.Mux
	if a.Archive {
		h = middleware.RefuseInArchive(a.Mux)
	} else if a.Node == recorded.Node {
		h = middleware.RefuseInRecorder(a.Mux)
	}
	h = middleware.LimitMessages(middleware.JSONLines(h))
	for _, wrap := range slices.Backward(a.Middleware) {
		h = wrap(h)
	}
	return middleware.PlainContentType(h)
}
