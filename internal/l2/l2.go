//go:build linux

// Package l2 is a node's side of L2 announcements (ADR 87). The log says which addresses the node owns, and the BPF
// programs answer for them. This part tells the programs on which interfaces (plan.go), announces addresses to the
// neighbours (announce.go), and silences nodes that still answer because their log is behind (claims.go).
package l2

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/l2/placement"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// Config says how a node announces addresses.
type Config struct {
	Cluster, Node string
	// Services says that varve serves services on this node, and IPv4 and IPv6 in which families.
	Services, IPv4, IPv6 bool
	Kernel               Kernel
	Keys                 Keys
	Metrics              *Series
	Logger               *slog.Logger
}

// Kernel has the methods of [dataplane.L2].
type Kernel interface {
	Links() (links []dataplane.L2Link, serving bool, err error)
	Config() (abi.L2Config, error)
	Set(dataplane.L2Spec) ([]datapath.Drift, error)
	Update(s dataplane.L2Spec, secrets []uint64) ([]datapath.Drift, error)
	Listen(context.Context, map[dataplane.L2Link][]netip.Addr) ([]datapath.Drift, error)
	Silenced() dataplane.Map[abi.Addr, uint64]
	Previous() dataplane.Map[abi.Addr, abi.L2Previous]
}

var _ interface {
	component.Starter
	component.Follower
	component.Repairer
	component.Checker
} = (*Announcer)(nil)

// Announcer is the part. It does nothing while the log has no L2 policy.
type Announcer struct {
	Config
	// LeaderErr returns nil while the node has contact with a leader. It must be set before Run.
	LeaderErr func() error

	wake      chan struct{}
	input     atomic.Pointer[input]
	engaged   atomic.Bool   // the kernel may have something of this part
	announced atomic.Uint64 // see [Announcer.Announced]
	status    atomic.Pointer[status]

	mu       sync.Mutex
	open     func() (wire, error)
	wire     wire // nil unless a policy selects the node
	plan     plan
	err      error     // why the kernel does not have plan
	warnedAt time.Time // of a frame that could not be sent
	session  uint64
	keyring  keyring
	moves    moves
	elders   elders
	// compareAt is when the kernel's secrets are next compared with all of the keyring.
	compareAt time.Time
	announcements
	claims
	silence
	handovers
}

// input is the newest round.
type input struct {
	component.Enforced
	relevant log.Revision // of the last round that may have changed the plan
}

// New returns a part that has changed nothing yet.
func New(c Config) *Announcer {
	a := &Announcer{Config: c, wake: make(chan struct{}, 1), open: openWire, session: rand.Uint64()}
	a.peers, a.told, a.onTrial = map[uint64]*peer{}, map[uint64]int{}, map[string][]handover{}
	a.status.Store(new(status))
	return a
}

// Start finds out whether an earlier agent has left something.
func (a *Announcer) Start(context.Context) error {
	earlier, err := a.Kernel.Config()
	a.plan.revision = log.Revision(earlier.Revision)
	a.engaged.Store(earlier.Revision != 0)
	return err
}

// Follow implements [component.Follower].
func (a *Announcer) Follow(_ context.Context, now component.Enforced) {
	next, last := &input{Enforced: now}, a.input.Load()
	inUse := a.engaged.Load() || placement.HasPolicies(now.View)
	changed := inUse && a.mayHaveChanged(last, now.View)
	if changed {
		next.relevant = now.Tables.Revision
	} else if last != nil {
		next.relevant = last.relevant
	}
	if a.input.Store(next); changed {
		a.engaged.Store(true) // after the input: see refresh
		a.Wake()
	}
}

// mayHaveChanged reports whether anything that the announcer uses may differ from its last input.
func (a *Announcer) mayHaveChanged(last *input, view fsm.View) bool {
	// A view can be newer than the tables. Then the next round has the rows that belong to it.
	if last == nil || last.View.Revision() != last.Tables.Revision {
		return true
	}
	return view.MayDiffer(last.View, fsm.ChangeAnnouncer, fsm.ChangeEdge, fsm.ChangeNode, fsm.ChangeService, fsm.ChangeCondition) ||
		(a.status.Load().owns && view.MayDiffer(last.View, fsm.ChangeBackend)) // the programs tell others how new their backends are
}

// Wake says that the interfaces which serve services may have changed. It does not block.
func (a *Announcer) Wake() {
	timing.Wake(a.wake)
}

// Announced waits until this node has sent the first announcement for each address that it has just got, or until ctx
// ends. It returns the revision up to which that is done.
func (a *Announcer) Announced(ctx context.Context) log.Revision {
	for in := a.input.Load(); in != nil; {
		done := log.Revision(a.announced.Load())
		if done >= in.relevant {
			return in.Tables.Revision
		}
		if !timing.Sleep(ctx, 5*time.Millisecond) {
			return done
		}
	}
	return 0
}

// Run implements [component.Component].
func (a *Announcer) Run(ctx context.Context) error {
	defer func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.closeWire()
	}()
	for event := func() {}; ; {
		frames, due := a.step(ctx, event)
		select {
		case <-ctx.Done():
			return nil
		case <-a.wake:
			event = func() { a.refresh(ctx) }
		case f := <-frames:
			event = func() { a.receive(f) }
		case <-due:
			event = func() {}
		}
	}
}

// step handles an event, and does what is due. It returns what to wait for.
func (a *Announcer) step(ctx context.Context, event func()) (frames <-chan frame, due <-chan time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	event()
	if a.wire == nil && a.err == nil {
		return nil, nil
	}
	if !time.Now().Before(a.helloAt) {
		if a.err != nil {
			a.refresh(ctx)
		}
		a.reviewSilence(ctx)
		a.hello()
		a.endHandovers(ctx)
		a.publish()
	}
	a.announce(ctx)
	next := a.helloAt
	if !a.announceAt.IsZero() && a.announceAt.Before(next) {
		next = a.announceAt
	}
	if a.wire != nil {
		frames = a.wire.Frames()
	}
	return frames, time.After(time.Until(next))
}

// Repair implements [component.Repairer].
func (a *Announcer) Repair(ctx context.Context) ([]datapath.Drift, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if ctx.Err() != nil || !a.engaged.Load() {
		return nil, nil
	}
	before, failed := a.plan, a.err != nil
	changed := a.refresh(ctx)
	if failed || !reflect.DeepEqual(before, a.plan) {
		a.Wake() // so that Run sets its timer
		return nil, nil
	}
	if a.err == nil && !time.Now().Before(a.compareAt) {
		more, err := a.write(true)
		changed = append(changed, more...)
		if a.fail(err); err != nil {
			a.Wake()
		}
	}
	return changed, nil // the check reports errors
}

// write gives the kernel the plan. Unless whole is set, it looks only at the secrets that have changed.
func (a *Announcer) write(whole bool) ([]datapath.Drift, error) {
	secrets := a.keyring.unwritten
	a.keyring.unwritten = nil
	if !whole {
		return a.Kernel.Update(a.plan.spec, secrets)
	}
	rowvisits.Add(len(a.plan.spec.Secrets))
	a.compareAt = time.Now().Add(timing.Paced(0, len(a.plan.spec.Secrets)))
	return a.Kernel.Set(a.plan.spec)
}

// refresh makes the kernel follow the log and the interfaces, and returns what it has changed there.
func (a *Announcer) refresh(ctx context.Context) (changed []datapath.Drift) {
	in := a.input.Load()
	if in == nil || !a.engaged.Load() {
		return nil
	}
	defer a.publish()
	links, serving, err := a.Kernel.Links()
	if err != nil {
		a.fail(err)
		return nil
	}
	before, next := a.plan, a.makePlan(in.Enforced, links, serving)
	a.noteLosses(next)
	a.plan = next
	maps.DeleteFunc(a.peers, func(number uint64, _ *peer) bool { return next.peers[number] == "" && a.keyring.former[number] == nil })
	changed, err = a.write(a.err != nil || !before.selected || !next.selected)
	if !a.plan.selected {
		a.closeWire()
	} else if a.wire == nil {
		var failed error
		a.wire, failed = a.open()
		err = errors.Join(err, failed)
	}
	err = errors.Join(err, a.readSilence(ctx), a.handOver(before))
	if a.schedule(before) {
		a.hello()
	}
	a.announce(ctx) // before the groups, which take longer
	a.publish()
	a.announced.Store(uint64(a.plan.revision))
	joined, failed := a.Kernel.Listen(ctx, a.plan.groups())
	if a.fail(errors.Join(err, failed)); a.err == nil && !placement.HasPolicies(in.View) {
		a.engaged.Store(false)
		if a.input.Load() != in { // Follow may have set it meanwhile
			a.engaged.Store(true)
			a.Wake()
		}
	}
	return append(changed, joined...)
}

// fail records the result of an attempt to change the kernel.
func (a *Announcer) fail(err error) {
	if err != nil && a.err == nil && !errors.Is(err, context.Canceled) {
		a.Logger.Error("this node may not answer for its addresses of services; it tries again", "error", err)
	}
	a.err = err
}

func (a *Announcer) closeWire() {
	if a.wire != nil {
		a.wire.Close()
		a.wire = nil
	}
}

// send sends a frame, and reports whether the kernel has taken it.
func (a *Announcer) send(f frame) bool {
	if a.wire == nil {
		return false
	}
	err := a.wire.Send(f)
	if err != nil && time.Since(a.warnedAt) > time.Minute {
		a.Logger.Warn("a frame for L2 announcements could not be sent", "interface", f.ifindex, "error", err)
		a.warnedAt = time.Now()
	}
	return err == nil
}
