package nodes

import (
	"context"
	"net/http"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the services for the cluster and its nodes, and those that other nodes call.
func (Feature) Routes(a *feature.API) {
	routeCluster(a)
	routePeers(a)
}

func routeCluster(a *feature.API) {
	clusters := &ClusterService{
		OtherNodes: a.OtherNodes,
		Version:    a.Info.Version,
		Cluster:    a.Cluster,
		Node:       a.Node,
		Archive:    a.Archive,
		Log:        a.Log,
		Past:       a.Past,
		Authority:  a.CA,
		Members:    a.Members,
		Health:     a.Checker.Results,
		MeshStatus: a.Use[meshReporter]().Status,
		Access:     a.Access,
		States:     a.States,
		Writer:     a.Writer,
		Guard:      a.Guard,
		Issuer:     a.Issuer,
	}
	if a.Members != nil && !a.Archive {
		a.States.Current, a.States.Reported = a.Members.Current, clusters.Reported
	}
	a.List(varvev1connect.ClusterServiceName)
	if a.Members != nil || a.Archive {
		a.Mux.Handle(varvev1connect.NewClusterServiceHandler(clusters, a.Options))
	}
	s := &ClusterNodes{Cluster: clusters, Node: a.Node, Members: a.Members, States: a.States}
	a.Handle(varvev1connect.NewNodeServiceHandler(s, a.Options))
}

func routePeers(a *feature.API) {
	archived, _ := a.Find[archive.FlowStore]()
	workloads, _ := a.Find[endpoint.Workloads]()
	peers := &PeerService{
		Node:          a.Node,
		Log:           a.Log,
		Past:          a.Past,
		Projector:     a.Projector,
		ArchivedFlows: archived,
		LastFlows:     a.SendLastFlows,
		Authority:     a.CA,
		Members:       a.Members,
		Workloads:     workloads,
		States:        a.States,
		Workers:       &WorkerGuard{NodeRanges: a.NodeRanges},
	}
	a.List(varvev1connect.PeerServiceName)
	if a.Members != nil {
		a.Mux.Handle(varvev1connect.NewPeerServiceHandler(peers, a.Options))
	}

	joiner := &Joiner{Cluster: a.Cluster, Node: a.Node, Log: a.Log, Past: a.Past, Members: a.Members, Logger: a.Logger}
	a.JoinMux.Handle(varvev1connect.NewJoinServiceHandler(joiner, a.JoinOptions))
	a.JoinMux.Handle("POST "+speakerlink.PathStale, http.MaxBytesHandler(http.HandlerFunc(peers.AnswerSpeaker), middleware.MaxJoinBytes))
	a.Provide(peers, joiner)
}

// meshReporter describes the connected clusters.
type meshReporter interface {
	Status(context.Context, *connect.Request[varvev1.ClusterMeshStatusRequest]) (*connect.Response[varvev1.ClusterMeshStatusResponse], error)
}

// Commands adds `varve cluster` and `varve node`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionCluster, ClusterCommand(c.Conn, c.Out))
	c.Add(feature.SectionCluster, NodeCommand(c.Conn, c.Out))
}
