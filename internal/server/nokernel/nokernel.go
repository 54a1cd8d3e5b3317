// Package nokernel has the parts of a server without a datapath, such as that of an archive. Each call fails with Err.
package nokernel

import (
	"context"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/flows/explain"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// Endpoints implements server.Endpoints.
type Endpoints struct{ Err error }

// Add fails.
func (x Endpoints) Add(context.Context, string, endpoint.Spec) (fsm.EndpointRef, bool, error) {
	return fsm.EndpointRef{}, false, x.Err
}

// SetLabels fails.
func (x Endpoints) SetLabels(context.Context, string, fsm.EndpointRef, map[string]string, []string) error {
	return x.Err
}

// Configure fails.
func (x Endpoints) Configure(context.Context, string, fsm.EndpointRef, endpoint.Options) error {
	return x.Err
}

// Delete fails.
func (x Endpoints) Delete(context.Context, string, fsm.EndpointRef) (bool, error) {
	return false, x.Err
}

// Detach fails.
func (x Endpoints) Detach(context.Context, string, endpoint.Attachment) (bool, error) {
	return false, x.Err
}

// Collect fails.
func (x Endpoints) Collect(context.Context, string, string, []endpoint.Attachment) ([]fsm.EndpointRef, error) {
	return nil, x.Err
}

// State knows no endpoint.
func (Endpoints) State(fsm.EndpointRef) string { return "" }

// Kernel implements server.Kernel and server.Monitor.
type Kernel struct{ Err error }

// KernelTables fails.
func (k Kernel) KernelTables(context.Context) (*projections.Tables, error) { return nil, k.Err }

// Verify fails.
func (k Kernel) Verify(context.Context, func(func(*projections.Tables)) error) (*projections.Tables, []datapath.Difference, error) {
	return nil, nil, k.Err
}

// Flows fails.
func (k Kernel) Flows(context.Context, func(datapath.Flow) error) error { return k.Err }

// Counters fails.
func (k Kernel) Counters() ([]datapath.Counter, uint64, error) { return nil, 0, k.Err }

// Capacities knows no map.
func (Kernel) Capacities() map[string]int { return nil }

// MapUses knows no map.
func (Kernel) MapUses() []datapath.MapUse { return nil }

// Ifindex knows no interface.
func (Kernel) Ifindex(uint32) int { return 0 }

// Names fails.
func (k Kernel) Names(context.Context) ([]datapath.NameRow, error) { return nil, k.Err }

// NATRows implements server.Kernel.
func (k Kernel) NATRows(context.Context) ([]datapath.NATRow, error) { return nil, k.Err }

// UnansweredForwards implements server.Kernel.
func (k Kernel) UnansweredForwards(context.Context, func(datapath.Opening, time.Duration)) error {
	return k.Err
}

// Subscribe fails.
func (k Kernel) Subscribe(context.Context, func(*explain.Event, uint64) error) error { return k.Err }

// Projector implements server.Projector. Its tables have no rows, and the revision of the View.
type Projector struct{ View func() fsm.View }

// Wait returns at once.
func (Projector) Wait(context.Context, log.Revision) error { return nil }

// Current returns empty tables.
func (p Projector) Current() *projections.Tables {
	_, tables := p.InForce()
	return tables
}

// InForce returns the newest View.
func (p Projector) InForce() (fsm.View, *projections.Tables) {
	view := p.View()
	return view, &projections.Tables{Revision: view.Revision()}
}

// Hold calls fn with the newest View.
func (p Projector) Hold(_ context.Context, fn func(fsm.View, *projections.Tables) error) error {
	return fn(p.InForce())
}

// Err returns nil.
func (Projector) Err() error { return nil }
