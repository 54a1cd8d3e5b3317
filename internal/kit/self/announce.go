package self

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Config has what a node says about itself.
type Config struct {
	Finder
	Version, Zone                          string
	Worker, KubeAPIServer, PolicyAuditMode bool
	Labels                                 map[string]string
	Enforcement                            fsm.Enforcement
	// LBMode and Settings are as in [eventpb.NodeJoined].
	LBMode   string
	Settings []string
	// KeepsRanges says that the node keeps its earlier ranges while endpoints use them.
	KeepsRanges bool
	// Native is the setting. TakesNative is closed as soon as the node accepts packets without the tunnel.
	Native      bool
	TakesNative <-chan struct{}
	Log         interface {
		View() fsm.View
		Changed() <-chan struct{}
	}
	Facts *cluster.Facts
	Keys  Keys
	// BeforeAppend, if not nil, is called between describing the node and appending that description.
	BeforeAppend func(context.Context)
}

// Announcer is the part that keeps the log's description of this node true.
type Announcer struct {
	Config
	announcing sync.Mutex   // held from describing this node until the event is appended, so that none overtakes a newer one
	unlisted   atomic.Int64 // how many addresses of the host the last description had no room for

	queued chan struct{}
	place  atomic.Pointer[Place] // nil: that of Config

	gateways        gatewayMemory
	allReadGateways atomic.Bool // all nodes know the field, though the log does not say so yet
}

var _ component.Checker = (*Announcer)(nil)

// Announce appends the description of a node if anything in it is new, and returns the part that keeps it true.
func Announce(ctx context.Context, c Config) (*Announcer, error) {
	c.logOpen = true
	n := &Announcer{Config: c, queued: make(chan struct{}, 1)}
	return n, n.announceAtStart(ctx)
}

// Run implements [component.Component].
func (n *Announcer) Run(ctx context.Context) error {
	changed := make(chan struct{}, 1)
	tasks := []func(context.Context){n.announceNative, n.announceAgain, func(ctx context.Context) { n.watchAddresses(ctx, changed) }}
	if n.Port != 0 {
		tasks = append(tasks, n.announceEnforcement)
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return hostnet.Watch(ctx, datapath.HostPrefix, changed) })
	for _, task := range tasks {
		g.Go(func() error { task(ctx); return nil })
	}
	return g.Wait()
}

// Queued gets a value when a description waits for the log. Nothing else tells the node to act on it.
func (n *Announcer) Queued() <-chan struct{} { return n.queued }

// PeerAddress returns this node's address for other nodes; empty: they cannot reach it.
func (n *Announcer) PeerAddress() string {
	return n.peerAddressAt(n.finder().advertised(n.Facts.State()))
}

// Announce appends the event that describes this node, with its next public key, if anything in it is new.
func (n *Announcer) Announce(ctx context.Context) error { return n.announceWith(ctx, true) }

// announceNative announces in the log that this node accepts packets without the tunnel, as soon as it does.
// Only then do others send them.
func (n *Announcer) announceNative(ctx context.Context) {
	select {
	case <-ctx.Done():
		return
	case <-n.TakesNative:
	}
	for n.Announce(ctx) != nil && timing.Sleep(ctx, component.Retry) {
	}
}

func (n *Announcer) takesNative() bool {
	select {
	case <-n.TakesNative:
		return true
	default:
		return false
	}
}

// announceWith is like Announce. Unless nextKey is set, a key that is in use stays.
func (n *Announcer) announceWith(ctx context.Context, nextKey bool) error {
	n.announcing.Lock()
	defer n.announcing.Unlock()
	state, view := n.Facts.State(), n.Log.View()
	joined, err := n.describe(state)
	if err != nil {
		return err
	}
	if newKey := n.Keys.AddPublicKey(view, joined, nextKey); !newKey && alreadyAnnounced(state, joined) {
		return n.Keys.PromoteNextKey(view)
	}
	if _, known := view.Node(n.Node); !known { // this node founds the cluster
		joined.Corrections = view.MissingCorrections()
		joined.Vocabulary = upgrade.Vocabulary()
	}
	if n.BeforeAppend != nil {
		n.BeforeAppend(ctx)
	}
	revision, err := n.Facts.Append(ctx, "agent:"+n.Node, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}})
	if err != nil {
		return err
	}
	if revision == 0 {
		select {
		case n.queued <- struct{}{}:
		default:
		}
	}
	return n.Keys.PromoteNextKey(n.Log.View())
}

// announceAtStart is Announce without a change of the key, which would need a quorum. Nodes that start at the same
// time may all claim an address that every host has. Those that the log refuses go on without it.
func (n *Announcer) announceAtStart(ctx context.Context) error {
	for {
		before, _ := n.finder().findAddresses(n.Facts.State()) // announceWith returns the error
		err := n.announceWith(ctx, false)
		if self, ok := In(n.Log.View(), n.Identity); err != nil && ok && self.Left {
			return member.ErrRemoved // with a token, the machine then joins again
		}
		if lacksSpace(err) && n.hasRecordedRanges() {
			return nil // watchAddresses tries again
		}
		if err == nil || !timing.Sleep(ctx, component.Retry) {
			return err
		}
		if now, _ := n.finder().findAddresses(n.Facts.State()); slices.Equal(now.all, before.all) { // announceWith returns the error
			return err
		}
	}
}

func lacksSpace(err error) bool { return errors.Is(err, log.ErrNoSpace) || durable.IsFull(err) }

// hasRecordedRanges reports whether the log has given this node the ranges that it uses.
func (n *Announcer) hasRecordedRanges() bool {
	recorded, ok := In(n.Log.View(), n.Identity)
	has := func(r netip.Prefix) bool { return !r.IsValid() || slices.Contains(recorded.EndpointCIDRs, r) }
	return ok && has(n.IPv4Range) && has(n.IPv6Range)
}

const (
	announceSoon = time.Minute
	announceLate = 10 * time.Minute
)

// announceAgain appends the description of this node again, if the log lacks a part of it. The leader leaves out
// fields that some node cannot read yet, and describe those that wait for the finish of an upgrade.
func (n *Announcer) announceAgain(ctx context.Context) {
	for pause := announceSoon; timing.Sleep(ctx, pause); {
		lacks := func() bool {
			view := n.Facts.State()
			joined, err := n.describe(view)
			return err == nil && !alreadyAnnounced(view, joined)
		}
		pause = announceSoon
		if lacks() && n.Announce(ctx) == nil && lacks() {
			pause = announceLate
		}
	}
}

// describe returns the description of this node as it is now.
func (n *Announcer) describe(view fsm.View) (*eventpb.NodeJoined, error) {
	own, err := n.finder().findAddresses(view)
	if err != nil {
		return nil, err
	}
	addrs, place := own.all, n.currentPlace()
	joined := &eventpb.NodeJoined{
		Name: n.Node, KubeApiserver: place.KubeAPIServer, PolicyAuditMode: n.PolicyAuditMode, EnablePolicy: string(n.Enforcement),
		ServerId: n.ServerID, PeerAddress: own.peer, Version: n.Version, Zone: place.Zone, Worker: n.Worker, Labels: n.Labels,
		Native: n.Native && (n.takesNative() || announcedNative(view, n.Node)), Settings: n.Settings,
	}
	if view.Corrected(fsm.CorrectionDirectServerReturn) || isEmpty(view) { // until then, some node may not read it
		joined.LbMode = n.LBMode
	}
	for _, r := range []netip.Prefix{n.IPv4Range, n.IPv6Range} {
		if r.IsValid() {
			joined.EndpointCidrs = append(joined.EndpointCidrs, r.String())
			addrs = append(addrs, workload.Gateway(r))
		}
	}
	if n.KeepsRanges {
		for _, r := range RangesInUse(view, n.Node, []netip.Prefix{n.IPv4Range, n.IPv6Range}) {
			joined.EndpointCidrs = append(joined.EndpointCidrs, r.String())
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, a := range slices.Compact(addrs) {
		joined.Addresses = append(joined.Addresses, a.AsSlice())
	}
	local, err := n.localAddresses(view, addrs)
	if err != nil {
		return nil, err
	}
	for _, a := range local {
		joined.LocalAddresses = append(joined.LocalAddresses, a.AsSlice())
	}
	gateways, err := n.findGateways(view)
	if err != nil {
		return nil, err
	}
	for _, a := range gateways {
		joined.Gateways = append(joined.Gateways, a.AsSlice())
	}
	for _, a := range own.tunnel {
		joined.TunnelAddresses = append(joined.TunnelAddresses, a.AsSlice())
	}
	upgrade.Trim(view, joined)
	return joined, nil
}

// announcedNative returns whether the log says that a node accepts packets without a tunnel. That stays true while
// its agent restarts, because the programs keep running.
func announcedNative(view fsm.View, name string) bool {
	n, ok := view.Node(name)
	return ok && !n.Left && n.Native
}

// alreadyAnnounced returns whether the log has the same description already, except for the key.
func alreadyAnnounced(view fsm.View, j *eventpb.NodeJoined) bool {
	n, ok := view.Node(j.Name)
	if !ok || n.Left {
		return false
	}
	sameAddress := func(a netip.Addr, b []byte) bool { return bytes.Equal(a.AsSlice(), b) }
	sameRange := func(r netip.Prefix, text string) bool { return r.String() == text }
	//nolint:gocritic // one field on each line
	return n.KubeAPIServer == j.KubeApiserver &&
		n.AuditMode == j.PolicyAuditMode &&
		n.ServerID == j.ServerId &&
		n.PeerAddress == j.PeerAddress &&
		n.Version == j.Version &&
		n.Zone == j.Zone &&
		n.Worker == j.Worker &&
		n.Native == j.Native &&
		n.LBMode == j.LbMode &&
		maps.Equal(n.Labels, j.Labels) &&
		slices.Equal(n.Settings, j.Settings) &&
		string(n.Enforcement) == j.EnablePolicy &&
		slices.EqualFunc(n.LocalAddresses, j.LocalAddresses, sameAddress) &&
		slices.EqualFunc(n.Gateways, j.Gateways, sameAddress) &&
		slices.EqualFunc(n.Addresses, j.Addresses, sameAddress) &&
		slices.EqualFunc(n.TunnelAddresses, j.TunnelAddresses, sameAddress) &&
		slices.EqualFunc(n.EndpointCIDRs[:len(n.EndpointCIDRs)-n.AddedRanges], j.EndpointCidrs, sameRange)
}

// Keys has the keys with which the node signs heads of the log.
type Keys interface {
	// AddPublicKey adds the key in use to an event, or with nextKey the next one. It reports whether the log lacks that key.
	AddPublicKey(view fsm.View, joined *eventpb.NodeJoined, nextKey bool) (isNew bool)
	// PromoteNextKey starts to use the next key if the log has it.
	PromoteNextKey(view fsm.View) error
}
