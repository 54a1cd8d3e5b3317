package server

import (
	"context"
	"net/http"
	"slices"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"

	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/api/hubble/peer/peerconnect"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/events/logapi"
	"github.com/varve-net/varve/internal/hubble"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/login/redact"
)

// serviceNames are the names of all services of this server.
var serviceNames = []string{
	varvev1connect.LogServiceName, varvev1connect.PolicyServiceName, varvev1connect.EndpointServiceName, varvev1connect.RuleServiceName,
	varvev1connect.NamespaceServiceName, varvev1connect.IdentityServiceName, varvev1connect.AgentServiceName,
	varvev1connect.DatapathServiceName, varvev1connect.AuditServiceName, varvev1connect.FlowServiceName,
	varvev1connect.NodeServiceName, varvev1connect.FQDNServiceName, varvev1connect.HTTPServiceName, varvev1connect.SnapshotServiceName,
	varvev1connect.ClusterServiceName, varvev1connect.PeerServiceName, varvev1connect.ClusterMeshServiceName,
	varvev1connect.CertificateServiceName, varvev1connect.TrafficServiceName, varvev1connect.ServiceServiceName,
	varvev1connect.WhatIfServiceName, varvev1connect.BGPServiceName, varvev1connect.TableServiceName, varvev1connect.WorkloadServiceName,
	varvev1connect.ObjectServiceName, varvev1connect.OutageServiceName, observerconnect.ObserverName, peerconnect.PeerName,
}

// routes returns the handler of all calls of authenticated clients. Their streams end with the context.
func (w *wiring) routes(streams context.Context, c Config) http.Handler {
	opts := connect.WithHandlerOptions(
		connect.WithReadMaxBytes(4*middleware.MaxRequestBytes), // after decompression; LimitMessages has the other limits
		connect.WithConditionalHandlerOptions(func(spec connect.Spec) []connect.HandlerOption {
			if spec.StreamType&connect.StreamTypeClient == 0 {
				return nil
			}
			return []connect.HandlerOption{connect.WithReadMaxBytes(middleware.MaxRequestBytes)}
		}),
		middleware.Codecs(),
		connect.WithInterceptors(middleware.Stopping{Streams: streams}, redact.Interceptor{}, w.shared.guard.Interceptor(),
			middleware.NewBudget(c.Archive)),
	)
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewLogServiceHandler(w.services.log, opts))
	mux.Handle(varvev1connect.NewPolicyServiceHandler(w.services.policy, opts))
	mux.Handle(varvev1connect.NewRuleServiceHandler(w.services.rule, opts))
	mux.Handle(varvev1connect.NewEndpointServiceHandler(w.services.endpoint, opts))
	mux.Handle(varvev1connect.NewNamespaceServiceHandler(w.services.namespace, opts))
	mux.Handle(varvev1connect.NewIdentityServiceHandler(w.services.identity, opts))
	mux.Handle(varvev1connect.NewSnapshotServiceHandler(w.services.snapshot, opts))
	mux.Handle(varvev1connect.NewObjectServiceHandler(w.services.object, opts))
	mux.Handle(varvev1connect.NewNodeServiceHandler(w.services.node, opts))
	mux.Handle(varvev1connect.NewServiceServiceHandler(w.services.service, opts))
	mux.Handle(varvev1connect.NewCertificateServiceHandler(w.services.certificate, opts))
	mux.Handle(varvev1connect.NewAgentServiceHandler(w.services.agent, opts))
	mux.Handle(varvev1connect.NewDatapathServiceHandler(w.services.datapath, opts))
	mux.Handle(varvev1connect.NewFlowServiceHandler(w.services.flow, opts))
	mux.Handle(varvev1connect.NewAuditServiceHandler(w.services.audit, opts))
	mux.Handle(varvev1connect.NewWhatIfServiceHandler(w.services.whatIf, opts))
	mux.Handle(varvev1connect.NewBGPServiceHandler(w.services.bgp, opts))
	mux.Handle(varvev1connect.NewTrafficServiceHandler(w.services.traffic, opts))
	mux.Handle(varvev1connect.NewWorkloadServiceHandler(w.services.workload, opts))
	mux.Handle(varvev1connect.NewTableServiceHandler(w.services.table, opts))
	mux.Handle(varvev1connect.NewOutageServiceHandler(w.services.outage, opts))

	if c.Members != nil || c.Archive {
		mux.Handle(varvev1connect.NewClusterServiceHandler(w.services.cluster, opts))
		mux.Handle(varvev1connect.NewClusterMeshServiceHandler(w.services.mesh, opts))
	}
	if c.Members != nil {
		mux.Handle(varvev1connect.NewPeerServiceHandler(w.services.peer, opts))
	}

	w.services.fqdn.Handle(mux, opts)
	middleware.HandleProfiles(mux)
	if c.Flows != nil {
		w.services.hubble.Handle(mux, opts)
	}

	// For grpcurl and gRPC health probes. These calls also need authentication.
	small := connect.WithReadMaxBytes(middleware.MaxJoinBytes)
	reflector := grpcreflect.NewStaticReflector(serviceNames...)
	mux.Handle(grpcreflect.NewHandlerV1(reflector, small))
	mux.Handle(grpcreflect.NewHandlerV1Alpha(reflector, small))
	mux.Handle(grpchealth.NewHandler(grpchealth.NewStaticChecker(append(slices.Clone(serviceNames), hubble.HealthName)...), small))

	var routes http.Handler = mux
	if c.Archive {
		routes = middleware.RefuseInArchive(mux)
	} else if c.Node == recorded.Node {
		routes = middleware.RefuseInRecorder(mux)
	}
	return middleware.PlainContentType(redact.RefuseOthers(middleware.LimitMessages(middleware.JSONLines(logapi.FlushOnRequest(routes)))))
}
