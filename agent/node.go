package agent

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/agent/internal/hostnet"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// addressSettle is how long the agent waits after a change of the host's addresses before it records them,
// since an interface often gets several addresses.
const addressSettle = 200 * time.Millisecond

// addressRetry is how often a node that lacks its address looks for another one, if the host reports no change.
const addressRetry = 5 * time.Second

// announce appends the event that describes this node, with its public key, if anything in it is new.
func (n *node) announce(ctx context.Context) error { return n.announceWith(ctx, true) }

// announceWith is like announce. Unless nextKey is set, a key that is in use stays.
func (n *node) announceWith(ctx context.Context, nextKey bool) error {
	n.announcing.Lock()
	defer n.announcing.Unlock()
	state, view := n.state(), n.log.View()
	joined, err := n.describe(state)
	if err != nil {
		return err
	}
	if newKey := n.keys.addPublicKey(view, joined, nextKey); !newKey && alreadyAnnounced(state, joined) {
		return n.keys.promoteNextKey(view)
	}
	if _, known := view.Node(n.Node); !known { // this node founds the cluster
		joined.Corrections = view.MissingCorrections()
	}
	if _, err := n.facts.Append(ctx, "agent:"+n.Node, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}}); err != nil {
		return err
	}
	return n.keys.promoteNextKey(n.log.View())
}

// announceAtStart is announce without a change of the key, which would need a quorum. Nodes that start at the same
// time may all claim an address that every host has. Those that the log refuses go on without it.
func (n *node) announceAtStart(ctx context.Context) error {
	for {
		before, _ := n.findAddresses(n.state()) // announceWith returns the error
		err := n.announceWith(ctx, false)
		if self, ok := n.self(n.log.View()); err != nil && ok && self.Left {
			return member.ErrRemoved // with a token, the machine then joins again
		}
		if err == nil || !timing.Sleep(ctx, retryInterval) {
			return err
		}
		if now, _ := n.findAddresses(n.state()); slices.Equal(now.all, before.all) {
			return err
		}
	}
}

const (
	announceSoon = time.Minute
	announceLate = 10 * time.Minute
)

// announceAgain appends the description of this node again, if the log lacks a part of it. The leader leaves out
// fields that some node cannot read yet.
func (n *node) announceAgain(ctx context.Context) {
	for pause := announceSoon; timing.Sleep(ctx, pause); {
		lacks := func() bool {
			view := n.state()
			joined, err := n.describe(view)
			return err == nil && !alreadyAnnounced(view, joined)
		}
		pause = announceSoon
		if lacks() && n.announce(ctx) == nil && lacks() {
			pause = announceLate
		}
	}
}

// describe returns the description of this node as it is now.
func (n *node) describe(view fsm.View) (*eventpb.NodeJoined, error) {
	own, err := n.findAddresses(view)
	if err != nil {
		return nil, err
	}
	addrs := own.all
	joined := &eventpb.NodeJoined{
		Name: n.Node, KubeApiserver: n.KubeAPIServer, PolicyAuditMode: n.PolicyAuditMode, EnablePolicy: string(n.enforcement()),
		ServerId: n.identity.ServerID, PeerAddress: own.peer, Version: n.Version, Zone: n.Zone, Worker: n.Worker, Labels: n.NodeLabels,
		Native: n.Native && (n.overlay.takesNative() || announcedNative(view, n.Node)),
	}
	for _, r := range []netip.Prefix{n.IPv4Range, n.IPv6Range} {
		if r.IsValid() {
			joined.EndpointCidrs = append(joined.EndpointCidrs, r.String())
			addrs = append(addrs, endpoint.Gateway(r))
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, a := range slices.Compact(addrs) {
		joined.Addresses = append(joined.Addresses, a.AsSlice())
	}
	local, err := hostnet.Addresses()
	if err != nil {
		return nil, err
	}
	local = slices.DeleteFunc(local, func(a netip.Addr) bool { return slices.Contains(addrs, a) || inEndpointRange(view, a) })
	if len(local) > fsm.MaxLocalAddresses {
		n.tooManyAddresses.Do(func() {
			n.Logger.Warn("the host has too many addresses; for containers, the last ones are not the host", "limit", fsm.MaxLocalAddresses, "from", local[fsm.MaxLocalAddresses])
		})
		local = local[:fsm.MaxLocalAddresses]
	}
	for _, a := range local {
		joined.LocalAddresses = append(joined.LocalAddresses, a.AsSlice())
	}
	for _, a := range own.tunnel {
		joined.TunnelAddresses = append(joined.TunnelAddresses, a.AsSlice())
	}
	return joined, nil
}

// announcedNative returns whether the log says that a node accepts packets without a tunnel. That stays true while
// its agent restarts, because the programs keep running.
func announcedNative(view fsm.View, name string) bool {
	n, ok := view.Node(name)
	return ok && !n.Left && n.Native
}

// ownedByOtherNode returns whether an address belongs to another node or to a range of its endpoints. The nodes' own
// addresses of other clusters do not count, because another cluster must not take an address away from this
// one.
func ownedByOtherNode(view fsm.View, name string, a netip.Addr) bool {
	for n := range view.AllNodes() {
		inRange := func(r netip.Prefix) bool { return r.Contains(a) }
		if n.Name != name && !n.Left && (n.Cluster() == "" && slices.Contains(n.Addresses, a) || slices.ContainsFunc(n.EndpointCIDRs, inRange)) {
			return true
		}
	}
	return false
}

// inEndpointRange returns whether an address is in a range for the endpoints of any node.
func inEndpointRange(view fsm.View, a netip.Addr) bool {
	for n := range view.AllNodes() {
		if !n.Left && slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a) }) {
			return true
		}
	}
	return false
}

// alreadyAnnounced returns whether the log has the same description already, except for the key.
func alreadyAnnounced(view fsm.View, j *eventpb.NodeJoined) bool {
	n, ok := view.Node(j.Name)
	if !ok || n.Left {
		return false
	}
	sameAddress := func(a netip.Addr, b []byte) bool { return bytes.Equal(a.AsSlice(), b) }
	sameRange := func(r netip.Prefix, text string) bool { return r.String() == text }
	return n.KubeAPIServer == j.KubeApiserver && n.AuditMode == j.PolicyAuditMode && n.ServerID == j.ServerId && n.PeerAddress == j.PeerAddress &&
		n.Version == j.Version && n.Zone == j.Zone && n.Worker == j.Worker && n.Native == j.Native && maps.Equal(n.Labels, j.Labels) &&
		string(n.Enforcement) == j.EnablePolicy && slices.EqualFunc(n.LocalAddresses, j.LocalAddresses, sameAddress) &&
		slices.EqualFunc(n.Addresses, j.Addresses, sameAddress) && slices.EqualFunc(n.TunnelAddresses, j.TunnelAddresses, sameAddress) && slices.EqualFunc(n.EndpointCIDRs[:len(n.EndpointCIDRs)-n.AddedRanges], j.EndpointCidrs, sameRange)
}

// moreAddresses asks the cluster for another range for this node, from the same pool as the range that is
// full.
func (n *node) moreAddresses(ctx context.Context, full netip.Prefix) (log.Revision, error) {
	if n.PodRanges { // the orchestrator may give the pool's next range to another machine
		return 0, fmt.Errorf("the orchestrator gives this node only the range %s", full)
	}
	pool := n.log.View().Settings().IPv4Pool
	if full.Addr().Is6() {
		pool = n.log.View().Settings().IPv6Pool
	}
	if !pool.Holds(full) {
		return 0, fmt.Errorf("%s is not in the cluster's pool %s", full, pool.CIDR)
	}
	r, err := n.append(ctx, &eventpb.Event{
		Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{Name: n.Node, Ipv6: full.Addr().Is6()}},
	})
	if err != nil {
		return 0, err
	}
	n.Logger.Info("all addresses were in use; the cluster gave this node another range", "full", full)
	return r.Revision, nil
}

// appendTimeout is the timeout of node.append. It is short, because a container may wait for the event.
const appendTimeout = 5 * time.Second

// append adds an event of this node to the log.
func (n *node) append(ctx context.Context, e *eventpb.Event) (log.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, appendTimeout)
	defer cancel()
	return n.appendAndWait(ctx, e)
}

// appendAndWait is like append, but waits until the log answers or gives up.
func (n *node) appendAndWait(ctx context.Context, e *eventpb.Event) (log.Result, error) {
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "agent:" + n.Node}
	e.Origin = &eventpb.Origin{Cluster: n.Cluster, Node: n.Node, ServerId: n.identity.ServerID}
	return log.AppendOne(ctx, n.log, e)
}

// hostSetup sets up the host for the node's endpoints.
type hostSetup struct {
	cfg    *Config
	port   uint16 // of this node, for others
	kernel *dataplane.Dataplane

	mu   sync.Mutex
	seen fsm.View // from which spec was made
	spec dataplane.NodeSpec
}

// follow sets up the host for the address ranges that the node has in a view.
func (m *hostSetup) follow(ctx context.Context, view fsm.View) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	differs := view.MayDiffer(m.seen, fsm.ChangeNode)
	m.seen = view
	if !differs {
		return nil
	}
	spec := nodeSpec(m.cfg, view)
	spec.ClusterPort = m.port
	if reflect.DeepEqual(spec, m.spec) {
		return nil
	}
	m.spec = spec
	return m.kernel.SetupNode(ctx, spec)
}

// repair corrects what others have changed, and returns the changes.
func (m *hostSetup) repair(ctx context.Context) ([]dataplane.Drift, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.kernel.CheckShared(ctx, m.spec)
}

// nodeSpec returns how the host itself has to be set up.
func nodeSpec(cfg *Config, view fsm.View) dataplane.NodeSpec {
	s := dataplane.NodeSpec{Gateway4: endpoint.Gateway(cfg.IPv4Range), Gateway6: endpoint.Gateway(cfg.IPv6Range), DNSProxy: cfg.DNSProxy != DNSProxyOff, HostPrefix: endpoint.HostPrefix}
	s.LeaveHostFirewall = cfg.LeaveHostFirewall
	for _, f := range []struct {
		own, native netip.Prefix
		masquerade  bool
	}{{cfg.IPv4Range, cfg.IPv4NativeRouting, cfg.IPv4Masquerade}, {cfg.IPv6Range, cfg.IPv6NativeRouting, cfg.IPv6Masquerade}} {
		if !f.own.IsValid() {
			continue
		}
		ranges := endpoint.Ranges(view, cfg.Node, f.own)
		s.Ranges = append(s.Ranges, ranges...)
		if f.masquerade {
			m := netfilter.Masquerade{From: ranges}
			if f.native.IsValid() {
				m.Except = []netip.Prefix{f.native}
			}
			s.Masquerade = append(s.Masquerade, m)
		}
	}
	if cfg.Encryption != nil {
		s.Encrypted.Port = uint16(cfg.TunnelPort)
		for n := range view.AllNodes() {
			if n.Name != cfg.Node && !n.Left {
				s.Encrypted.Nodes = append(s.Encrypted.Nodes, n.TunnelAddresses...)
			}
		}
	}
	return s
}

// watchAddresses updates the description of this node when the host's addresses change, and when another node
// gives up one of them. Packets from an unknown address of the host would count as coming from the world.
func (n *node) watchAddresses(ctx context.Context, changed <-chan struct{}) {
	settled := time.NewTimer(0)
	defer settled.Stop()
	// A leader may leave out fields, so the description is compared with the last one, not with the log.
	var recorded []any
	var retry <-chan time.Time
	var seen fsm.View
	for waiting := true; ; {
		var appended <-chan struct{}
		if !waiting {
			appended = n.log.Changed()
			view := n.log.View()
			if waiting = view.MayDiffer(seen, fsm.ChangeNode); waiting {
				settled.Reset(addressSettle)
			}
			seen = view
		}
		select {
		case <-ctx.Done():
			return
		case <-appended:
			timing.Sleep(ctx, addressSettle) // a busy log must not keep this loop busy
		case <-changed:
			if !waiting {
				waiting = true
				settled.Reset(addressSettle)
			}
		case <-retry:
			waiting = true
			settled.Reset(0)
		case <-settled.C:
			waiting, retry = false, nil
			joined, err := n.describe(n.state())
			now := []any{joined.GetAddresses(), joined.GetLocalAddresses(), joined.GetTunnelAddresses(), joined.GetPeerAddress()}
			if err == nil && !reflect.DeepEqual(now, recorded) {
				err = n.announce(ctx)
			}
			if err == nil {
				recorded = now
			} else if ctx.Err() == nil {
				n.Logger.Warn("the host's addresses could not be recorded; it is tried again at the next change", "error", err)
			}
			if n.lacksAddress(joined.GetPeerAddress()) {
				retry = time.After(addressRetry)
			}
		}
	}
}
