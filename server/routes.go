package server

import (
	"context"
	"net/http"
	"slices"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/integrations/hubble"
	"github.com/varve-net/varve/integrations/hubble/observer/observerconnect"
	"github.com/varve-net/varve/integrations/hubble/peer/peerconnect"
	"github.com/varve-net/varve/server/internal/logapi"
	"github.com/varve-net/varve/server/internal/middleware"
)

// serviceNames are the names of all services of this server.
var serviceNames = []string{
	varvev1connect.LogServiceName, varvev1connect.PolicyServiceName, varvev1connect.EndpointServiceName, varvev1connect.RuleServiceName,
	varvev1connect.NamespaceServiceName, varvev1connect.IdentityServiceName, varvev1connect.AgentServiceName,
	varvev1connect.DatapathServiceName, varvev1connect.AuditServiceName, varvev1connect.FlowServiceName,
	varvev1connect.NodeServiceName, varvev1connect.FQDNServiceName, varvev1connect.HTTPServiceName, varvev1connect.SnapshotServiceName,
	varvev1connect.ClusterServiceName, varvev1connect.PeerServiceName, varvev1connect.ClusterMeshServiceName,
	varvev1connect.CertificateServiceName, varvev1connect.TrafficServiceName, varvev1connect.ServiceServiceName,
	varvev1connect.WhatIfServiceName, varvev1connect.BGPServiceName,
	observerconnect.ObserverName, peerconnect.PeerName,
}

// routes returns the handler of all calls of authenticated clients. Their streams end with the context.
func (s *Server) routes(streams context.Context) http.Handler {
	opts := connect.WithHandlerOptions(
		connect.WithReadMaxBytes(4*middleware.MaxRequestBytes), // after decompression; LimitMessages has the other limits
		connect.WithConditionalHandlerOptions(func(spec connect.Spec) []connect.HandlerOption {
			if spec.StreamType&connect.StreamTypeClient == 0 {
				return nil
			}
			return []connect.HandlerOption{connect.WithReadMaxBytes(middleware.MaxRequestBytes)}
		}),
		connect.WithCodec(api.Codec()), connect.WithCodec(middleware.JSONCodec{}),
		connect.WithInterceptors(middleware.Stopping{Streams: streams}, s.shared.guard.Interceptor()),
	)
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewLogServiceHandler(s.services.log, opts))
	mux.Handle(varvev1connect.NewPolicyServiceHandler(s.services.policy, opts))
	mux.Handle(varvev1connect.NewRuleServiceHandler(s.services.rule, opts))
	mux.Handle(varvev1connect.NewEndpointServiceHandler(s.services.endpoint, opts))
	mux.Handle(varvev1connect.NewNamespaceServiceHandler(s.services.namespace, opts))
	mux.Handle(varvev1connect.NewIdentityServiceHandler(s.services.identity, opts))
	mux.Handle(varvev1connect.NewSnapshotServiceHandler(s.services.snapshot, opts))
	mux.Handle(varvev1connect.NewNodeServiceHandler(s.services.node, opts))
	mux.Handle(varvev1connect.NewServiceServiceHandler(s.services.service, opts))
	mux.Handle(varvev1connect.NewCertificateServiceHandler(s.services.certificate, opts))
	mux.Handle(varvev1connect.NewAgentServiceHandler(s.services.agent, opts))
	mux.Handle(varvev1connect.NewDatapathServiceHandler(s.services.datapath, opts))
	mux.Handle(varvev1connect.NewFlowServiceHandler(s.services.flow, opts))
	mux.Handle(varvev1connect.NewAuditServiceHandler(s.services.audit, opts))
	mux.Handle(varvev1connect.NewWhatIfServiceHandler(s.services.whatIf, opts))
	mux.Handle(varvev1connect.NewBGPServiceHandler(s.services.bgp, opts))
	mux.Handle(varvev1connect.NewTrafficServiceHandler(s.services.traffic, opts))

	if s.Members != nil || s.Archive {
		mux.Handle(varvev1connect.NewClusterServiceHandler(s.services.cluster, opts))
		mux.Handle(varvev1connect.NewClusterMeshServiceHandler(s.services.mesh, opts))
	}
	if s.Members != nil {
		mux.Handle(varvev1connect.NewPeerServiceHandler(s.services.peer, opts))
	}

	s.services.fqdn.Handle(mux, opts)
	middleware.HandleProfiles(mux)
	if s.Flows != nil {
		s.services.flow.Hubble().Handle(mux, opts)
	}

	// For grpcurl and gRPC health probes. These calls also need authentication.
	reflector := grpcreflect.NewStaticReflector(serviceNames...)
	mux.Handle(grpcreflect.NewHandlerV1(reflector))
	mux.Handle(grpcreflect.NewHandlerV1Alpha(reflector))
	mux.Handle(grpchealth.NewHandler(grpchealth.NewStaticChecker(append(slices.Clone(serviceNames), hubble.HealthName)...)))

	var routes http.Handler = mux
	if s.Archive {
		routes = middleware.RefuseInArchive(mux)
	}
	return middleware.PlainContentType(middleware.LimitMessages(middleware.JSONLines(logapi.FlushOnRequest(routes))))
}
