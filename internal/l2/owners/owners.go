// Package owners decides which node answers ARP and NDP for each address (ADR 88). The leader watches the nodes, and
// appends the moves that package placement computes. It also records which nodes are dead or stale (ADR 113). Every node
// answers its questions, and hands its addresses over before it shuts down.
package owners

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/l2/placement"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Log has the methods of raftlog.Log that the part uses.
type Log interface {
	View() fsm.View
	Changed() <-chan struct{}
	LeaderChanged() <-chan struct{}
	Linearize(context.Context) error
	// AppendEncoded fails on a node that is not the leader. So a former leader cannot act on what it once knew.
	AppendEncoded(ctx context.Context, each bool, events [][]byte) ([]log.Result, error)
}

// Peers has the methods of [member.Peers] that the part uses.
type Peers interface {
	Voters() []member.Peer
	Node(id string) varvev1connect.PeerServiceClient
}

// Config describes the node.
type Config struct {
	Node  string
	Log   Log
	Peers Peers
	// Leads reports whether this node is the leader, and KnowsLeader whether it knows of any.
	Leads, KnowsLeader func() bool
	// OfAdmin gives an event the actor and origin of this node as a voter.
	OfAdmin func(*eventpb.Event) *eventpb.Event
	// Enforced waits until this node has acted on a revision, or until ctx ends. It returns the newest one on which it has.
	Enforced func(ctx context.Context, revision log.Revision) log.Revision
	// Unable returns why this node cannot announce, by the name of an L2 policy.
	Unable func() map[string]string
	// Unplugged reports whether this node has interfaces for announcing, and none has a carrier.
	Unplugged func() bool
	// NoSession reports whether BGP selects this node, but it has no session.
	NoSession func() bool
	// Lingers reports whether routers still get routes that the log no longer gives this node.
	Lingers func() bool
	// Kernels asks the BPF programs of other nodes for the revisions of their tables. It returns those that it has got.
	Kernels func(ctx context.Context, nodes []string) map[string]uint64
	// Missing returns, on the leader, the nodes that have stopped reporting.
	Missing func() []string
	// ViewAt returns the state at an earlier revision.
	ViewAt func(context.Context, log.Revision) (fsm.View, error)
	// Restarts reports whether the agent, which was asked to end, is known to start again at once.
	Restarts func(context.Context) (bool, error)
	// SettleAfter is how long a node must be well before it gets addresses that could stay where they are.
	SettleAfter time.Duration
	// Moved counts an address that this node has moved as the leader.
	Moved  func(cause string)
	Logger *slog.Logger
}

// Owners is the part.
type Owners struct {
	cfg      Config
	began    time.Time
	probe    func(ctx context.Context, address string, rounds int) bool
	accepts  func(ctx context.Context, backend netip.AddrPort) bool
	term     atomic.Pointer[term]  // nil unless this node leads, and has something to watch
	speakers sync.Map              // the last [word] of each node's BGP speaker
	refusal  atomic.Pointer[error] // why the last moves were not appended; nil: they were

	leaving     atomic.Bool
	handingOver atomic.Bool  // it leaves, and also wants to withdraw its routes
	lagging     atomic.Bool  // the leader has said so
	asked       atomic.Int64 // when a leader has last asked, as the time since began
	released    atomic.Bool  // a leader has said that this node may go
}

var _ component.Finisher = (*Owners)(nil)

// New returns the part.
func New(c Config) *Owners {
	return &Owners{cfg: c, began: time.Now(), probe: probeMachine, accepts: probeBackend}
}

// Count returns how many addresses are announced, how many of them this node owns, and the rows of those that have no
// owner.
func (o *Owners) Count() (all, own int, ownerless []*fsm.Announcer) {
	view := o.cfg.Log.View()
	all = view.Sizes().Announcers
	for range view.AnnouncersOf(o.cfg.Node) {
		own++
	}
	for row := range view.AnnouncersOf("") {
		if len(placement.Policies(view, row.Addr)) == 0 {
			all--
		} else {
			ownerless = append(ownerless, row)
		}
	}
	return all, own, ownerless
}

// Status returns the line of `varve status`; empty if nothing is announced. An address without an owner is no error,
// since it may just have no backend.
func (o *Owners) Status(context.Context) (string, error) {
	if err := o.refusal.Load(); err != nil {
		return "", fmt.Errorf("addresses cannot move: %w", *err)
	}
	if t := o.term.Load(); t != nil {
		if err := t.unrecorded.Load(); err != nil {
			return "", fmt.Errorf("the log does not take what was found about a node: %w", *err)
		}
	}
	for found := range o.cfg.Log.View().Conditions() {
		if found.Wrong != "" && !found.Dead {
			return "", fmt.Errorf("node %s does not follow the log, and %s; no other node can take its place, so start or repair its agent",
				found.Node, found.Wrong)
		}
	}
	all, own, ownerless := o.Count()
	if all == 0 {
		return "", nil
	}
	text := fmt.Sprintf("this node owns %d of %d addresses", own, all)
	if o.leaving.Load() {
		text += ", and takes none until its agent starts again"
	}
	if len(ownerless) > 0 {
		text += fmt.Sprintf("; %d without an owner, such as %s: %s", len(ownerless), ownerless[0].Addr, ownerless[0].Reason)
	}
	return text, nil
}
