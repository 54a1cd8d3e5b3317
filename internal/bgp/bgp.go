//go:build linux

// Package bgp is the agent's side of the node's BGP speaker. It sends the speaker what the log says and the kernel
// serves, and keeps it running while the node has peers (ADR 89).
package bgp

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/bgp/plan"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

const (
	// withdrawTimeout is how long a round waits for the speaker. Policy must not depend on it.
	withdrawTimeout = time.Second
	// routerDelay is the time that routers get to act on a withdrawal, before the kernel stops serving the address.
	routerDelay = 100 * time.Millisecond
)

// Config describes the node.
type Config struct {
	Node   string
	Folder speakerlink.Folder
	// External says that another program starts the speaker, such as systemd.
	External  bool
	Passwords Passwords
	// Serving returns why clients may not reach services, or nil.
	Serving func() error
	// Replaced reports whether the agent ends only because its pod is replaced. It is nil outside of a pod.
	Replaced func(context.Context) (bool, error)
	// Masquerades says that containers' own connections leave with the node's address.
	Masquerades bool
	Logger      *slog.Logger
}

var _ interface {
	component.Preparer
	component.Follower
	component.Repairer
	component.Checker
	component.Finisher
} = (*BGP)(nil)

// BGP is the part.
type BGP struct {
	Config
	// Contact returns all of a beat but the revision. It must be set before Run; nil: the speaker asks nobody.
	Contact func() speakerlink.Beat

	beatDue chan struct{}
	client  *speakerlink.Client
	wake    chan struct{} // the speaker needs an update
	turn    chan struct{} // full while somebody calls the speaker, so that updates keep their order

	patience time.Duration // is withdrawTimeout, except in tests
	plan     *plan.Plan    // only rounds use it
	prepared bool          // a round has begun

	mu sync.Mutex
	wanted
	seen
}

// wanted is what the speaker should do.
type wanted struct {
	self     *fsm.Node
	peers    []plan.Peer
	problems []string
	ranges   bool // ranges of containers are announced
	guarded  bool // a policy selects the node

	sessions  []speakerlink.Session // peers, with the host's addresses
	resolved  bool                  // sessions are up to date
	unusable  []string              // why some peers have no session, or lack routes
	passwords map[string]password

	inForce log.Revision // of the kernel's tables
	table   speakerlink.Table
	linger  lingering
	ahead   bool                     // the kernel may not serve the routes in dirty yet
	dirty   map[speakerlink.Key]bool // the speaker may have these routes otherwise
	whole   bool                     // it may have any route otherwise
}

// seen is what the agent knows of the speaker.
type seen struct {
	status speakerlink.Status
	digest uint64 // that it should have
	err    error  // of the last call
	ended  error  // why the last process has ended, or did not start
	drifts []datapath.Drift
}

// New returns a part that does nothing until the log gives the node a peer.
func New(c Config) *BGP {
	return &BGP{
		Config: c, client: speakerlink.NewClient(c.Folder), wake: make(chan struct{}, 1), turn: make(chan struct{}, 1), plan: plan.New(c.Node),
		beatDue: make(chan struct{}, 1), patience: withdrawTimeout,
		wanted: wanted{dirty: map[speakerlink.Key]bool{}, whole: true, linger: lingering{routes: map[speakerlink.Key]stay{}}},
	}
}

// Prepare withdraws the routes that a View no longer has, while the kernel still serves them.
func (b *BGP) Prepare(ctx context.Context, view fsm.View) {
	first := !b.prepared
	b.prepared = true
	withdraws := b.take(view, b.plan.Update(view))
	if !withdraws && (!first || !b.Folder.Wanted()) { // at first, nobody knows what a running speaker has
		return
	}
	ctx, cancel := context.WithTimeout(ctx, b.patience)
	defer cancel()
	if b.update(ctx) == nil && withdraws {
		timing.Sleep(ctx, routerDelay)
	}
}

// take copies the changes of the plan. It reports whether the speaker answers, and may have to withdraw something.
func (b *BGP) take(view fsm.View, touched []speakerlink.Key) (withdraws bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var lost []speakerlink.Key
	for _, k := range touched {
		if r, ok := b.plan.Route(k); ok && b.table.Set(r) {
			b.dirty[k], b.ahead = true, true
		} else if !ok && b.table.Delete(k) {
			b.dirty[k], lost = true, append(lost, k)
		}
	}
	withdraws = b.linger.follow(b.plan, lost, view.Condition(b.Node).Leaving) || len(lost) > 0
	self, _ := view.Node(b.Node)
	if !slices.Equal(b.peers, b.plan.Peers()) || (self != b.self && len(b.peers) > 0) {
		b.resolved = false
	}
	b.self, b.peers, b.problems, b.ranges = self, b.plan.Peers(), b.plan.Problems(), b.plan.HasRanges()
	return withdraws && b.err == nil && len(b.status.Sessions) > 0
}

// Follow lets the speaker announce the new routes, since the kernel serves them now.
func (b *BGP) Follow(_ context.Context, now component.Enforced) {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, b.guarded = now.Tables.Endpoints.Get(projections.EndpointKey{ID: projections.HostID})
	b.inForce = now.Tables.Revision
	timing.Wake(b.beatDue)
	b.ahead = false
	if len(b.peers) > 0 && (len(b.dirty) > 0 || !b.resolved) {
		timing.Wake(b.wake)
	}
}

// Repair returns the differences that were found at the speaker since the last call. They are repaired already.
func (b *BGP) Repair(context.Context) (found []datapath.Drift, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	found, b.drifts = b.drifts, nil
	return found, nil
}

// locked calls f with the mutex.
func (b *BGP) locked(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
}
