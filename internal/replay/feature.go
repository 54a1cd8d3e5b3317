package replay

import (
	"context"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/proxy"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the source of seen connections, and the service that replays them.
func (Feature) Provide(a *feature.API) {
	source := &SeenSource{Node: a.Node, Archive: a.Archive, Log: a.Log, Kernel: a.Kernel, Proxy: a.Use[*proxy.DNSClient]()}
	whatIf := &WhatIfService{
		Node:     a.Node,
		Log:      a.Log,
		Source:   source,
		Preview:  a.Use[previewer]().Preview,
		Flows:    a.Use[*flows.Store](),
		Auditor:  a.Use[*audit.Auditor](),
		States:   a.States,
		Records:  a.Use[*flows.ClusterRecords](),
		AllNodes: a.Use[*flows.GatherNodes](),
		Namer:    a.Use[*flows.Namer](),
	}
	whatIf.Controllers, _ = a.Find[orchestrator.ListControllers]() // nil without Kubernetes
	a.Provide(source, whatIf)
}

// Routes adds the service that replays flows.
func (Feature) Routes(a *feature.API) {
	a.Handle(varvev1connect.NewWhatIfServiceHandler(a.Use[*WhatIfService](), a.Options))
}

// previewer plans the changes of a folder of manifests, and appends nothing.
type previewer interface {
	Preview(context.Context, *varvev1.ApplyObjectsRequest) (*gitops.ApplyPlan, error)
}

// Commands adds `varve audit replay`.
func (Feature) Commands(c *feature.CLI) {
	c.AddBelow("audit", Command(c.Conn, c.Out))
}
