package traffic

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the service for the map of traffic.
func (Feature) Routes(a *feature.API) {
	s := &Service{
		Node:       a.Node,
		Log:        a.Log,
		Past:       a.Past,
		Flows:      a.Use[*flows.Store](),
		Members:    a.Members,
		OtherNodes: a.OtherNodes,
		Auditor:    a.Use[*audit.Auditor](),
		Changes:    &Changes{Log: a.Past.Log},
		States:     a.States,
		Records:    a.Use[*flows.ClusterRecords](),
		Namer:      a.Use[*flows.Namer](),
		Outages:    &audit.OutageFinder{Flows: a.Use[*flows.Store](), Auditor: a.Use[*audit.Auditor](), States: a.States},
	}
	a.Handle(varvev1connect.NewTrafficServiceHandler(s, a.Options))
}
