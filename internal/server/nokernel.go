package server

import (
	"context"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// This file has the parts of a server without a datapath, such as that of an archive. Each call fails with Err.

// NoEndpoints implements Endpoints.
type NoEndpoints struct{ Err error }

// Add fails.
func (x NoEndpoints) Add(context.Context, string, endpoint.Spec) (fsm.EndpointRef, bool, error) {
	return fsm.EndpointRef{}, false, x.Err
}

// SetLabels fails.
func (x NoEndpoints) SetLabels(context.Context, string, fsm.EndpointRef, map[string]string, []string) error {
	return x.Err
}

// Configure fails.
func (x NoEndpoints) Configure(context.Context, string, fsm.EndpointRef, endpoint.Options) error {
	return x.Err
}

// Delete fails.
func (x NoEndpoints) Delete(context.Context, string, fsm.EndpointRef) (bool, error) {
	return false, x.Err
}

// Detach fails.
func (x NoEndpoints) Detach(context.Context, string, endpoint.Attachment) (bool, error) {
	return false, x.Err
}

// Collect fails.
func (x NoEndpoints) Collect(context.Context, string, string, []endpoint.Attachment) ([]fsm.EndpointRef, error) {
	return nil, x.Err
}

// State knows no endpoint.
func (NoEndpoints) State(fsm.EndpointRef) string { return "" }

// NoKernel implements Kernel and Monitor.
type NoKernel struct{ Err error }

// KernelTables fails.
func (k NoKernel) KernelTables(context.Context) (*projections.Tables, error) { return nil, k.Err }

// Verify fails.
func (k NoKernel) Verify(context.Context, func(func(*projections.Tables)) error) (*projections.Tables, []datapath.Difference, error) {
	return nil, nil, k.Err
}

// Flows fails.
func (k NoKernel) Flows(context.Context, func(datapath.Flow) error) error { return k.Err }

// Counters fails.
func (k NoKernel) Counters() ([]datapath.Counter, uint64, error) { return nil, 0, k.Err }

// Capacities knows no map.
func (NoKernel) Capacities() map[string]int { return nil }

// MapUses knows no map.
func (NoKernel) MapUses() []datapath.MapUse { return nil }

// Ifindex knows no interface.
func (NoKernel) Ifindex(uint32) int { return 0 }

// Names fails.
func (k NoKernel) Names(context.Context) ([]datapath.NameRow, error) { return nil, k.Err }

// NATRows implements Kernel.
func (k NoKernel) NATRows(context.Context) ([]datapath.NATRow, error) { return nil, k.Err }

// UnansweredForwards implements Kernel.
func (k NoKernel) UnansweredForwards(context.Context, func(datapath.Opening, time.Duration)) error {
	return k.Err
}

// Subscribe fails.
func (k NoKernel) Subscribe(context.Context, func(*flows.ExplainedEvent, uint64) error) error {
	return k.Err
}

// NoProjector implements server.Projector. Its tables have no rows, and the revision of the View.
type NoProjector struct{ View func() fsm.View }

// Wait returns at once.
func (NoProjector) Wait(context.Context, log.Revision) error { return nil }

// Current returns empty tables.
func (p NoProjector) Current() *projections.Tables {
	_, tables := p.InForce()
	return tables
}

// InForce returns the newest View.
func (p NoProjector) InForce() (fsm.View, *projections.Tables) {
	view := p.View()
	return view, &projections.Tables{Revision: view.Revision()}
}

// Hold calls fn with the newest View.
func (p NoProjector) Hold(_ context.Context, fn func(fsm.View, *projections.Tables) error) error {
	return fn(p.InForce())
}

// Err returns nil.
func (NoProjector) Err() error { return nil }
