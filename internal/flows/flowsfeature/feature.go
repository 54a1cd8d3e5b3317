package flowsfeature

import (
	"time"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/flows/flowapi"
	"github.com/varve-net/varve/internal/flows/flowcmd"
	"github.com/varve-net/varve/internal/flows/flownames"
	"github.com/varve-net/varve/internal/flows/flowrecord"
	"github.com/varve-net/varve/internal/flows/gather"
	"github.com/varve-net/varve/internal/flows/lookups"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/proxy/requestlog"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the readers of recorded flows, for this node and for all nodes, and their service.
func (Feature) Provide(a *feature.API) {
	archived, _ := a.Find[archive.FlowStore]()
	records := &flowrecord.Records{
		Node:             a.Node,
		Archive:          a.Archive,
		OfClusterArchive: a.Archive && a.OtherNodes != nil,
		Past:             a.Past,
		Flows:            a.Use[*flows.Store](),
		ArchivedFlows:    archived,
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
	s := &flowapi.Service{
		Cluster:    a.Cluster,
		Node:       a.Node,
		Version:    a.Info.Version,
		Started:    time.Unix(0, a.Info.StartedUnixNS),
		Archive:    a.Archive,
		Log:        a.Log,
		Flows:      a.Use[*flows.Store](),
		OtherNodes: a.OtherNodes,
		Records:    records,
		AllNodes:   allNodes,
		Namer:      namer,
		Requests:   a.Use[*requestlog.Reader](),
	}
	a.Provide(records, allNodes, namer, s)
}

// Routes adds the service for flows.
func (Feature) Routes(a *feature.API) {
	a.Handle(varvev1connect.NewFlowServiceHandler(a.Use[*flowapi.Service](), a.Options))
}

// Commands adds `varve monitor` and `varve observe`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionLook, flowcmd.Monitor(c.Conn, c.Out))
	c.Add(feature.SectionLook, flowcmd.Observe(c.Conn, c.Out))
}
