package flowsfeature

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/flows/flowapi"
	"github.com/varve-net/varve/internal/flows/flowcmd"
	"github.com/varve-net/varve/internal/flows/flownames"
	"github.com/varve-net/varve/internal/flows/flowrecord"
	"github.com/varve-net/varve/internal/flows/gather"
	"github.com/varve-net/varve/internal/flows/lookups"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the readers of recorded flows, for this node and for all nodes.
func (Feature) Provide(a *feature.API) {
	records := &flowrecord.Records{
		Node:             a.Node,
		Archive:          a.Archive,
		OfClusterArchive: a.Archive && a.OtherNodes != nil,
		Past:             a.Past,
		Flows:            a.Use[*flows.Store](),
		ArchivedFrom:     a.ArchivedFrom,
	}
	allNodes := &gather.Nodes{
		Node:       a.Node,
		Log:        a.Log,
		Members:    a.Members,
		OtherNodes: a.OtherNodes,
		Records:    records,
	}
	namer := &flownames.Namer{
		Node:    a.Node,
		Log:     a.Log,
		Past:    a.Past,
		Lookups: &lookups.Index{Past: a.Past, Node: a.Node},
		States:  a.States,
		Records: records,
		Logger:  a.Logger,
	}
	a.Provide(records, allNodes, namer)
}

// Routes adds the service for flows.
func (Feature) Routes(a *feature.API) {
	s := &flowapi.Service{
		Node:       a.Node,
		Archive:    a.Archive,
		Log:        a.Log,
		Flows:      a.Use[*flows.Store](),
		OtherNodes: a.OtherNodes,
		Records:    a.Use[*flowrecord.Records](),
		AllNodes:   a.Use[*gather.Nodes](),
		Namer:      a.Use[*flownames.Namer](),
		ProxyLogs:  a.Use[flowapi.ProxyLogs](),
	}
	a.Handle(varvev1connect.NewFlowServiceHandler(s, a.Options))
}

// Commands adds `varve monitor` and `varve observe`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, flowcmd.Monitor(c.Conn, c.Out))
	c.Add(feature.SectionLook, flowcmd.Observe(c.Conn, c.Out))
}
