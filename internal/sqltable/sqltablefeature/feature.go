package sqltablefeature

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows/flowrecord"
	"github.com/varve-net/varve/internal/flows/gather"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/sqltable/tableapi"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the service for tables.
func (Feature) Routes(a *feature.API) {
	s := &tableapi.Service{
		Cluster:  a.Cluster,
		States:   a.States,
		Records:  a.Use[*flowrecord.Records](),
		AllNodes: a.Use[*gather.Nodes](),
	}
	a.Handle(varvev1connect.NewTableServiceHandler(s, a.Options))
}
