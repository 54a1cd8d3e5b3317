package feature

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/internal/kit/fit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// APIConfig has the settings and dependencies of the API whose types belong to the core or the kit.
type APIConfig struct {
	Cluster string
	Node    string
	Info    Info

	Log       Log
	Projector Projector
	Kernel    Kernel
	Past      *past.Past
	Signer    Signer // nil: the server signs nothing
	// Fit refuses changes that do not fit into the maps; nil: the node has no maps.
	Fit *fit.Checker
	// Enforced returns the digests of the tables that this node had in force; nil if it records none.
	Enforced func() ([]digestlog.Record, error)
	// NotEnforced says how this node's kernel differed from an answer at a time, or returns "". It may be nil.
	NotEnforced func(answer *verdict.Answer, askedNS int64) string
	// LockedDown reports whether this node had locked down a direction of an endpoint, at a revision and a time. It may be nil.
	LockedDown func(e *fsm.Endpoint, direction policy.Direction, revision log.Revision, askedNS int64) bool
	// CA issues certificates. It is nil if this node does not vote.
	CA *trust.Authority
	// Voters returns the addresses of the voters; nil if nobody can make calls over TCP.
	Voters func() []string
	// Worker says that this node never votes, and may append only facts about itself. Users' changes must go to a voter.
	Worker bool
	// NodeRanges asks the orchestrator for the ranges of a node; nil: it gives none.
	NodeRanges func(ctx context.Context, node string) ([]netip.Prefix, error)
	// Admit returns an error if Log would refuse an event for an unfinished upgrade, so that a dry run fails too. It may be nil.
	Admit func(fsm.View, *eventpb.Event) error
	// Archive says that the server answers from an archive: the log does not change, there is no kernel, and "now"
	// means the newest revision.
	Archive bool
	Drift   func() health.DriftReport // nil: the kernel is not checked for changes
	// ArchivedFrom returns when the archived flows with this node's name begin, or 0. It may be nil.
	ArchivedFrom func() int64
	// SendLastFlows sends all flows until now to the archive, or to the voters' copies. It may be nil.
	SendLastFlows func(context.Context) error
	// Firewalls returns the firewalls of other programs to which varve has added rules for containers' packets,
	// or why such packets cannot leave the node. It is nil if that is not checked.
	Firewalls func() (admitted []string, err error)
	// Overuses returns the endpoints that have used up their share of a common resource; nil if that is not
	// checked.
	Overuses func() []datapath.Overuse
	// Checks are further checks of the node's health. The server also has its own.
	Checks []health.Check
	// StatusOnly are further lines of `varve status`. They run only when it asks, and are no part of the node's health.
	StatusOnly []health.Check
	// DNSSocket is the path of the DNS proxy's socket; "" if there is none.
	DNSSocket string
	// OtherNodes returns the other nodes, sorted by name, whose flows can be requested; nil if there are
	// none.
	OtherNodes func() []fanout.Node
	// Page makes a link with which a browser can log in to this node's web page. The page uses api for its
	// calls, and can change something only if allowChanges is true. Page is nil if the node serves no page.
	Page func(api http.Handler, allowChanges bool) string
	// Reach returns which other nodes this one reaches; nil if there are no probes.
	Reach func() []*varvev1.ReachedNode
	// Probe probes some nodes now, and returns the paths that have a fault; nil if there are no probes.
	Probe func(ctx context.Context, nodes []string) []*varvev1.PathFault
	// TunnelPort is the UDP port of the tunnel between nodes.
	TunnelPort int
	// NoServices says that this node leaves services to kube-proxy or another program.
	NoServices bool
	// DNSNameError says that the DNS proxy of this node refuses queries with NXDOMAIN.
	DNSNameError bool
	// StaysOpen describes the connections that policies for nodes never close.
	StaysOpen []string
	// NoProxies is the reason why rules that need a proxy do not work on this node, and their connections
	// stay closed; "" if they work.
	NoProxies string
	// Members has the calls about the cluster and its nodes; nil for an archive.
	Members *membership.Node
	Logger  *slog.Logger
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

// Kernel reads the current datapath.
type Kernel interface {
	KernelTables(ctx context.Context) (*projections.Tables, error)
	// Verify returns the maps as tables, and their differences from the tables in force. It delays no change.
	// hold must call its argument with the tables in force, while nothing is written to the kernel.
	Verify(ctx context.Context, hold func(func(*projections.Tables)) error) (*projections.Tables, []datapath.Difference, error)
	Flows(ctx context.Context, fn func(datapath.Flow) error) error
	Counters() (counters []datapath.Counter, lostEvents uint64, err error)
	Capacities() map[string]int
	// MapUses returns how full each map is that packets fill.
	MapUses() []datapath.MapUse
	Ifindex(endpointID uint32) int
	// Names returns the rows of the map `fqdn`.
	Names(ctx context.Context) ([]datapath.NameRow, error)
	// NATRows returns the rows of NAT in no order.
	NATRows(ctx context.Context) ([]datapath.NATRow, error)
	// UnansweredForwards calls fn for each client that this node has forwarded to another machine, without a reply so far.
	UnansweredForwards(ctx context.Context, fn func(o datapath.Opening, idle time.Duration)) error
}

// Signer signs heads with the node's key.
type Signer interface {
	// Head returns the newest head that is in force.
	Head(ctx context.Context) (*witness.Head, error)
	// Sign signs a head. It fills in the node and the time.
	Sign(h witness.Head) (*witness.Head, error)
}
