// Package server serves varve's API (api/varve/v1) over a unix socket and TLS, as gRPC, gRPC-Web and plain
// JSON over HTTP. Its handlers only authenticate callers, check requests, append events and read Views.
// Everything that changes the machine is behind the interfaces in this file, which package agent implements.
package server

import (
	"context"
	"net/netip"
	"time"

	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/flows/explain"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// Log is the replicated log with its state.
type Log interface {
	log.Appender
	log.Proposer
	log.Reader
	View() fsm.View
	// History returns the stored records. It is nil if they are fetched from a cluster's archive.
	History() *history.History
	// ClockBehind returns how far the node's clock is behind the log's time.
	ClockBehind() time.Duration
	// CheckClock returns an error if the node's clock differs from those of most voters.
	CheckClock() error
}

// Projector keeps the kernel equal to the log.
type Projector interface {
	// Wait returns when the kernel enforces a revision, or when that fails.
	Wait(ctx context.Context, revision log.Revision) error
	// Current returns the tables in force, or nil before the first ones are written.
	Current() *projections.Tables
	// InForce returns the view and the tables in force. It never waits.
	InForce() (fsm.View, *projections.Tables)
	// Hold calls fn with the view and the tables in force, while nothing is
	// written to the kernel.
	Hold(ctx context.Context, fn func(fsm.View, *projections.Tables) error) error
	// Err returns why the newest view is not in force, or nil.
	Err() error
}

// Endpoints connects and disconnects workloads.
type Endpoints interface {
	Add(ctx context.Context, actor string, spec endpoint.Spec) (ref fsm.EndpointRef, created bool, err error)
	SetLabels(ctx context.Context, actor string, ref fsm.EndpointRef, set map[string]string, remove []string) error
	Configure(ctx context.Context, actor string, ref fsm.EndpointRef, o endpoint.Options) error
	Delete(ctx context.Context, actor string, ref fsm.EndpointRef) (deleted bool, err error)
	Detach(ctx context.Context, actor string, a endpoint.Attachment) (deleted bool, err error)
	Collect(ctx context.Context, actor, network string, keep []endpoint.Attachment) (deleted []fsm.EndpointRef, err error)
	// State returns "ready" for a local endpoint, or what is wrong.
	State(ref fsm.EndpointRef) string
}

// Kernel reads the current datapath.
type Kernel interface {
	KernelTables(ctx context.Context) (*projections.Tables, error)
	Verify(ctx context.Context, desired *projections.Tables) ([]datapath.Difference, error)
	Flows(ctx context.Context, fn func(datapath.Flow) error) error
	Counters() (counters []datapath.Counter, lostEvents uint64, err error)
	Capacities() map[string]int
	// MapUses returns how full each map is that packets fill.
	MapUses() []datapath.MapUse
	Ifindex(endpointID uint32) int
	// Names returns the rows of the map `fqdn`.
	Names(ctx context.Context) ([]datapath.NameRow, error)
}

// Names asks the node's DNS proxy, which knows an answer a moment before the log has it. Calls fail while the
// proxy does not answer.
type Names interface {
	// Learned returns the addresses that an endpoint learned from DNS: those for name, or, if name is empty,
	// those equal to addr.
	Learned(ctx context.Context, of fsm.EndpointRef, addr netip.Addr, name string) ([]verdict.LearnedAddress, error)
	// Verify compares the rows of the map `fqdn` with the proxy's memory. It returns how many differ, and the
	// first of them.
	Verify(ctx context.Context) (int, []datapath.Difference, error)
}

// Monitor passes on the events of the ring buffer.
type Monitor interface {
	// Subscribe calls fn for each event until ctx ends or fn returns an error. lost is how many events were
	// lost since the last call, because fn was too slow.
	Subscribe(ctx context.Context, fn func(e *explain.Event, lost uint64) error) error
}

// Info describes this process in `varve status`.
type Info struct {
	Version          string
	Cluster          string
	Node             string
	ServerID         string // id in the state directory
	PID              int
	StartedUnixNS    int64
	ReplayedEvents   uint64
	ReplayNS         int64
	BootstrapNS      int64
	BootstrapWritten uint64
}
