package flows

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the readers of recorded flows, for this node and for all nodes.
func (Feature) Provide(a *feature.API) {
	records := &ClusterRecords{
		Node:             a.Node,
		Archive:          a.Archive,
		OfClusterArchive: a.Archive && a.OtherNodes != nil,
		Past:             a.Past,
		Flows:            a.Use[*Store](),
		ArchivedFrom:     a.ArchivedFrom,
	}
	allNodes := &GatherNodes{
		Node:       a.Node,
		Log:        a.Log,
		Members:    a.Members,
		OtherNodes: a.OtherNodes,
		Records:    records,
	}
	namer := &Namer{
		Node:    a.Node,
		Log:     a.Log,
		Past:    a.Past,
		Lookups: &LookupIndex{Past: a.Past, Node: a.Node},
		States:  a.States,
		Records: records,
		Logger:  a.Logger,
	}
	a.Provide(records, allNodes, namer)
}

// Routes adds the service for flows.
func (Feature) Routes(a *feature.API) {
	s := &FlowService{
		Node:       a.Node,
		Archive:    a.Archive,
		Log:        a.Log,
		Flows:      a.Use[*Store](),
		OtherNodes: a.OtherNodes,
		Records:    a.Use[*ClusterRecords](),
		AllNodes:   a.Use[*GatherNodes](),
		Namer:      a.Use[*Namer](),
		ProxyLogs:  a.Use[ProxyLogs](),
	}
	a.Handle(varvev1connect.NewFlowServiceHandler(s, a.Options))
}

// Commands adds `varve monitor` and `varve observe`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, MonitorCommand(c.Conn, c.Out))
	c.Add(feature.SectionLook, ObserveCommand(c.Conn, c.Out))
}
