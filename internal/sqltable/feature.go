package sqltable

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the service for tables.
func (Feature) Routes(a *feature.API) {
	s := &TableService{
		Cluster:  a.Cluster,
		States:   a.States,
		Records:  a.Use[*flows.ClusterRecords](),
		AllNodes: a.Use[*flows.GatherNodes](),
	}
	a.Handle(varvev1connect.NewTableServiceHandler(s, a.Options))
}
