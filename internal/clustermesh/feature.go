package clustermesh

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the service for connected clusters, and the exporter that their nodes call.
func (Feature) Provide(a *feature.API) {
	mesh := &MeshService{
		Cluster:    a.Cluster,
		Node:       a.Node,
		TunnelPort: a.TunnelPort,
		Log:        a.Log,
		Authority:  a.CA,
		Members:    a.Members,
		Reach:      a.Reach,
		Access:     a.Access,
		States:     a.States,
		Writer:     a.Writer,
		Guard:      a.Guard,
		Issuer:     a.Issuer,
	}
	exporter := &Exporter{Log: a.Log, Past: a.Past, Members: a.Members, States: a.States, Logger: a.Logger}
	a.Provide(mesh, exporter)
}

// Routes adds the service for connected clusters, and the call with which two clusters meet.
func (Feature) Routes(a *feature.API) {
	mesh := a.Use[*MeshService]()
	a.JoinMux.Handle(varvev1connect.NewMeetServiceHandler(mesh, a.JoinOptions))
	a.List(varvev1connect.ClusterMeshServiceName)
	if a.Members != nil || a.Archive {
		a.Mux.Handle(varvev1connect.NewClusterMeshServiceHandler(mesh, a.Options))
	}
}

// Commands adds `varve clustermesh`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionCluster, Command(c.Conn, c.Out))
}
