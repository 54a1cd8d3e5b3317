package restore

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the service for snapshots, restores and reverts.
func (Feature) Routes(a *feature.API) {
	workloads, _ := a.Find[endpoint.Workloads]()
	s := &SnapshotService{
		Cluster:   a.Cluster,
		Log:       a.Log,
		Past:      a.Past,
		Workloads: workloads,
		States:    a.States,
		Writer:    a.Writer,
		Guard:     a.Guard,
		Fit:       a.Fit,
		Files:     a.Files,
		Staged:    a.NewAppender(),
		Complete:  a.Use[CompleteRecord](),
	}
	a.Handle(varvev1connect.NewSnapshotServiceHandler(s, a.Options))
	a.Provide(s)
}

// Commands adds `varve snapshot` and `varve log revert`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionUses, Command(c.Conn, c.Out))
	c.AddBelow("log", RevertCommand(c.Conn, c.Out))
}
