package server

import (
	"context"
	"net"
	"net/netip"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/verdict"
)

// Config has the settings and dependencies of a Server.
type Config struct {
	Listener net.Listener // from Bind
	Group    string       // group whose members may make calls, like root; "": only root
	// ReaderGroup is the group whose members may make calls that change nothing; "": nobody.
	ReaderGroup string
	// RestoreGroup is the group whose members may restore snapshots, if they are also in Group; "": only
	// root.
	RestoreGroup string

	feature.APIConfig
	// Shared has what the agent's side of the features has provided; nil: nothing. The server works on a copy.
	Shared *feature.Shared

	// The server provides the following values to the features, after those of Shared.

	Endpoints Endpoints
	Monitor   Monitor
	Flows     *flows.Store // nil: flows are not recorded
	// ArchivedFlows has the flows in the cluster's archive, or else the voters' copies; it may be nil.
	ArchivedFlows archive.FlowStore
	// Workloads asks the orchestrator about a workload that the log lacks, when a worker connects it. The answer names
	// the workload's node, and is nil if there is no such workload. Workloads is nil without an orchestrator.
	Workloads endpoint.Workloads
	// Names gives access to the node's DNS proxy; nil if there is none.
	Names Names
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
	Subscribe(ctx context.Context, fn func(e *flows.ExplainedEvent, lost uint64) error) error
}

type (
	// Actor is an authenticated caller.
	Actor = access.Actor
	// Check is one health check of a node.
	Check = health.Check
	// Info describes this process in `varve status`.
	Info = feature.Info
	// Kernel reads the current datapath.
	Kernel = feature.Kernel
	// Log is the replicated log with its state.
	Log = feature.Log
	// Membership has the parts that the API needs for calls about the cluster.
	Membership = membership.Node
	// OtherNode is another node of the cluster, with a client for its API.
	OtherNode = fanout.Node
)
