package agent

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/stream"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/server"
)

// ClusterAddressOff means that no other machine can connect to this node.
const ClusterAddressOff = "off"

// findIdentity sets the node's identity: the one in the state directory if there is one, or else a new one,
// by joining a cluster or starting one.
func (n *node) findIdentity(ctx context.Context) error {
	id, err := cluster.Load(n.StateDir)
	known := err == nil
	if n.Orchestrator != nil {
		if err := n.askOrchestrator(ctx, !known || n.removed); err != nil {
			return err
		}
	}
	switch {
	case n.invitation != nil:
		n.met.NotReady("the node is joining a cluster")
		if id, err = n.join(ctx, id); err != nil {
			return err
		}
	case n.Join != "" && (errors.Is(err, fs.ErrNotExist) || known && (n.removed || member.MayJoin(n.StateDir, id.ServerID))):
		n.met.NotReady("the node is joining a cluster")
		if id, err = n.join(ctx, id); err != nil {
			return err
		}
	case errors.Is(err, fs.ErrNotExist):
		if id, err = cluster.LoadOrCreate(n.StateDir, cmp.Or(n.Cluster, DefaultCluster), n.Node); err != nil {
			return err
		}
	case err != nil:
		return err
	}
	if n.Cluster != "" && n.Cluster != id.Cluster || n.Node != id.Node {
		_, err := cluster.LoadOrCreate(n.StateDir, cmp.Or(n.Cluster, id.Cluster), n.Node)
		return err
	}
	n.identity, n.Cluster, n.votes = id, id.Cluster, member.Votes(n.StateDir)
	return nil
}

// join makes this machine a node of another cluster. own is its identity until now, if it has one. The
// machine gives it up only when the new cluster has accepted it.
func (n *node) join(ctx context.Context, own cluster.Identity) (none cluster.Identity, err error) {
	listen := n.ClusterAddress
	if listen == ClusterAddressOff {
		return none, fmt.Errorf("%w: cluster-address: is off, but a node needs one to join a cluster", ErrConfig)
	}
	if own.Node != "" && !n.Reset {
		if err := n.mayLeave(ctx, own); err != nil {
			return none, err
		}
	}
	if host := n.advertised(); host != "" && len(n.NodeAddresses) > 0 {
		_, number, _ := net.SplitHostPort(listen)
		listen = net.JoinHostPort(host, number)
	}
	a := member.Application{
		Token: n.Token, Node: n.Node, PeerAddress: listen, Version: n.Version, Zone: n.Zone, Worker: n.Worker, Cluster: n.Cluster,
	}
	for _, r := range []netip.Prefix{n.IPv4Range, n.IPv6Range} {
		if r.IsValid() {
			a.Ranges = append(a.Ranges, r.String())
		}
	}
	slow := time.AfterFunc(joinTakes, func() {
		n.Logger.Info("no answer yet; if this machine lost its disk, the cluster waits until the old one has been silent for 30 seconds", "node", n.Node)
	})
	joined, err := n.joinAny(ctx, a)
	slow.Stop()
	if err != nil {
		return none, err
	}
	if own.Node != "" {
		if err := n.leave(ctx, own); err != nil {
			return none, err
		}
	}
	if err := joined.Settle(n.StateDir); err != nil {
		return none, err
	}
	n.Logger.Info("joined the cluster", "cluster", joined.Cluster, "node", joined.Node)
	return joined.Identity, nil
}

// joinTakes is how long joining normally takes at most.
const joinTakes = 5 * time.Second

// leave gives up the machine's old identity. It moves the old log to another folder, and removes its
// endpoints from the kernel. Otherwise the machine would keep addresses that the cluster gives to others.
func (n *node) leave(ctx context.Context, own cluster.Identity) error {
	left, release, err := dataplane.Leftovers(ctx, dataplane.Config{PinDir: n.BPFRoot, HostRecord: HostRecord(n.StateDir)}, endpoint.HostPrefix)
	if err != nil {
		return err
	}
	for _, l := range left {
		if l.Remove != nil {
			err = errors.Join(err, l.Remove())
		}
	}
	if err = errors.Join(err, release()); err != nil {
		return err
	}
	aside := filepath.Join(n.StateDir, asidePrefix+time.Now().UTC().Format("20060102T150405"))
	n.Logger.Warn("the machine's old log was moved to another folder", "cluster", own.Cluster, "to", aside)
	return moveAside(n.StateDir, aside)
}

// mayLeave returns an error if the old log has endpoints on this machine, because the new log would not have
// them.
func (n *node) mayLeave(ctx context.Context, own cluster.Identity) error {
	a, err := past.OpenArchive(ctx, n.StateDir, n.Logger)
	if err != nil {
		return err
	}
	head, _ := a.History.Last()
	view, err := a.View(ctx, head)
	if err = errors.Join(err, a.History.Close()); err != nil {
		return err
	}
	for e := range view.Endpoints() {
		if e.Node == own.Node {
			return fmt.Errorf("%w: join: this machine has endpoints, such as %s, in its log of cluster %q; the new cluster would not know them; "+
				"delete them first, or start with --reset, which disconnects them and moves the old log to another folder", ErrConfig, e.Ref, own.Cluster)
		}
	}
	return nil
}

// asidePrefix is how names of folders with old logs begin.
const asidePrefix = "before-joining-"

// moveAside moves everything in a directory into a folder inside it. It moves the identity first. So after a
// crash there is never an identity without its log.
func moveAside(dir, to string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if err := os.Mkdir(to, 0o750); err != nil {
		return err
	}
	names := []string{cluster.IdentityFile}
	for _, e := range entries {
		if e.Name() != cluster.IdentityFile && !strings.HasPrefix(e.Name(), asidePrefix) {
			names = append(names, e.Name())
		}
	}
	for _, name := range names {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return nil
}

// openPort opens the port for other nodes, and loads the credentials for connections to them.
func (n *node) openPort(ctx context.Context) (err error) {
	if n.credentials, err = n.ownCredentials(); err != nil {
		return err
	}
	if err := n.listen(ctx); err != nil {
		return err
	}
	dial := func(context.Context, string, string, string) (*tls.Conn, error) {
		return nil, errors.New("this node has no port for others, see --cluster-address")
	}
	if n.port != nil {
		dial = n.port.Dial
	}
	if n.peers, err = member.OpenPeers(n.StateDir, n.identity.ServerID, dial); err != nil {
		return err
	}
	n.onClose(func() error { n.peers.Close(); return nil })
	return nil
}

func (n *node) listen(ctx context.Context) (err error) {
	alone := member.Alone(n.StateDir, n.identity.ServerID)
	if n.ClusterAddress == ClusterAddressOff {
		if !alone {
			return fmt.Errorf("%w: cluster-address: is off, but this cluster has several nodes", ErrConfig)
		}
		return nil
	}
	n.port, err = port.Listen(ctx, n.ClusterAddress, n.credentials, n.Logger)
	switch {
	case errors.Is(err, syscall.EADDRINUSE) && n.ClusterAddress == DefaultClusterAddress && alone:
		n.Logger.Warn("no other machine can join: another process uses the port; choose one with --cluster-address", "port", trust.Port)
		return nil
	case err != nil:
		return fmt.Errorf("cluster-address: %w", err)
	}
	n.onClose(n.port.Close)
	return nil
}

// ownCredentials returns this node's credentials. The first node of a cluster issues its own.
func (n *node) ownCredentials() (*trust.Credentials, error) {
	path := filepath.Join(n.StateDir, member.CredentialsFile)
	c, err := trust.Open(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return c, err
	}
	if err := member.NewCluster(n.StateDir, n.identity.ServerID, cmp.Or(n.advertised(), "localhost")); err != nil {
		return nil, err
	}
	return trust.Open(path)
}

// peerAddress returns this node's address for other nodes; empty: they cannot reach it.
func (n *node) peerAddress() string {
	host := n.advertised()
	if n.port == nil || host == "" {
		return ""
	}
	_, number, err := net.SplitHostPort(n.port.Addr().String())
	if err != nil {
		return ""
	}
	return net.JoinHostPort(host, number)
}

// clusterPort returns the number of this node's port for other nodes; 0: none.
func (n *node) clusterPort() uint16 {
	if n.port == nil {
		return 0
	}
	at, err := netip.ParseAddrPort(n.port.Addr().String())
	if err != nil {
		return 0
	}
	return at.Port()
}

// staysOpen lists what policies for nodes never block.
func (n *node) staysOpen() []string {
	all := []string{"existing connections", "DHCP", "pings between nodes", fmt.Sprintf("UDP port %d, the tunnel between nodes", n.TunnelPort)}
	if p := n.clusterPort(); p != 0 {
		all = append(all, fmt.Sprintf("TCP port %d, for other nodes and remote clients", p))
	}
	return all
}

// replica opens this node's copy of the log.
func (n *node) replica(ctx context.Context, c raftlog.Config) (*raftlog.Log, error) {
	c.Clock, c.ClockAhead, c.Admit = n.clock.Now, n.clock.Ahead, n.admit
	c.Forward = member.NewForwarder(n.peers, n.Cluster, n.Node).Forward
	if !n.votes {
		n.source = stream.NewSource(stream.Config{Dial: n.peers.DialLog, Logger: n.Logger})
		n.onClose(func() error { n.source.Close(); return nil })
		l, err := raftlog.Follow(ctx, c, n.source)
		if err == nil {
			n.source.CompareWith(l.View)
		}
		return l, err
	}
	if n.port != nil {
		t := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:  n.port.Raft(port.RaftAddress(n.identity.ServerID, n.peerAddress()), n.peers.AllowVoter),
			MaxPool: 3, MaxRPCsInFlight: 1, Timeout: raftTimeout, Logger: raftlog.Logger(n.Logger),
		})
		n.onClose(t.Close)
		c.Transport = t
	}
	c.Join = !member.Alone(n.StateDir, n.identity.ServerID)
	return raftlog.Open(ctx, c)
}

// openCouncil makes the part that a voter needs as the leader. It must be there before the node describes itself,
// because the other nodes may have an older version.
func (n *node) openCouncil(context.Context) error {
	earlier, err := member.KeepVocabulary(n.StateDir, n.Version, n.log.View())
	if err != nil { // the agent must start with a full disk, too
		n.Logger.Warn("during the next upgrade, this node may refuse events until the others have reported to it", "error", err)
	}
	if n.votes {
		n.council.Store(&member.Council{
			Log: n.log, Self: n.identity.ServerID, Version: n.Version, Earlier: earlier, Voters: n.Voters, Clock: &n.clock, Logger: n.Logger,
		})
	}
	return nil
}

// admit checks each event that this node commits as the leader.
func (n *node) admit(e *eventpb.Event) error {
	if c := n.council.Load(); c != nil {
		return c.Admit(e)
	}
	return nil // the log is still being opened
}

// raftTimeout is the time limit for a message between voters. Snapshots get more time, depending on their
// size.
const raftTimeout = 10 * time.Second

// readOwnRecord takes settings from the log's record of this node. Its endpoints get addresses from the
// configured ranges, or else from those that the cluster has given to this node. The first node of a cluster
// takes the first range of each pool.
func (n *node) readOwnRecord(ctx context.Context) error {
	if err := n.configure(ctx); err != nil {
		return err
	}
	view, err := n.awaitSelf(ctx)
	if err != nil {
		return err
	}
	var own []netip.Prefix
	if self, ok := n.self(view); ok {
		own = self.EndpointCIDRs
		n.Worker = n.Worker || self.Worker // a worker stays a worker until it is removed
	}
	settle := func(on bool, given netip.Prefix, pool fsm.Pool) netip.Prefix {
		if !on || given.IsValid() {
			return given
		}
		for _, r := range own {
			if r.Addr().Is4() == pool.CIDR.Addr().Is4() {
				return r
			}
		}
		return netip.PrefixFrom(pool.CIDR.Addr(), pool.MaskSize)
	}
	settings := view.Settings()
	n.IPv4Range = settle(n.EnableIPv4, n.IPv4Range, settings.IPv4Pool)
	n.IPv6Range = settle(n.EnableIPv6, n.IPv6Range, settings.IPv6Pool)
	return nil
}

// configure writes the address pools of a new cluster as the first event of its log.
func (n *node) configure(ctx context.Context) error {
	if !n.votes || n.IPv4Pool == (Pool{}) && n.IPv6Pool == (Pool{}) {
		return nil
	}
	for range n.log.View().Nodes() {
		return nil // the log has events already
	}
	pool := func(p Pool) *eventpb.Pool { return &eventpb.Pool{Cidr: p.CIDR, MaskSize: p.MaskSize} }
	e := &eventpb.Event{
		Actor:   &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "agent:" + n.Node},
		Origin:  &eventpb.Origin{Cluster: n.Cluster, Node: n.Node},
		Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: &eventpb.ClusterConfigured{Ipv4Pool: pool(n.IPv4Pool), Ipv6Pool: pool(n.IPv6Pool)}},
	}
	r, err := log.AppendOne(ctx, n.log, e)
	if r.Outcome == log.OutcomeRejected {
		err = fmt.Errorf("%w: cluster-pool: %s", ErrConfig, r.Reason)
	}
	return err
}

// self returns the log's record of this node. It returns false if the record belongs to another machine that
// had the same name before.
func (n *node) self(view fsm.View) (*fsm.Node, bool) {
	self, ok := view.Node(n.Node)
	return self, ok && (self.ServerID == n.identity.ServerID || self.ServerID == "")
}

// awaitSelf waits until the log has a record of this node, and returns that state. A node that has just
// joined may follow a voter that does not know it yet. If the node starts a new cluster, awaitSelf does not
// wait.
func (n *node) awaitSelf(ctx context.Context) (fsm.View, error) {
	for {
		changed, view := n.log.Changed(), n.log.View()
		if _, ok := n.self(view); ok || n.votes {
			return view, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return view, ctx.Err()
		}
	}
}

// startMembership starts the tasks that this node has as a member of its cluster.
func (n *node) startMembership(context.Context) error {
	if n.port == nil {
		return nil
	}
	n.onRun(func(ctx context.Context) error {
		err := n.duty.Run(ctx, func() member.Report { return n.report(n.server.Health()) })
		if errors.Is(err, member.ErrNewRole) {
			n.server.Finish()
		}
		return err
	})
	n.onRunQuietly(n.announceAgain)
	n.onRunQuietly(func(ctx context.Context) { member.DropRemoved(ctx, n.log, n.port.Drop) })
	n.onRun(func(ctx context.Context) error { return n.server.ServeJoins(ctx, n.port.Listener(port.Join)) })
	n.onRun(func(ctx context.Context) error { return n.server.ServeRemote(ctx, n.port.Listener(port.API)) })
	n.port.AllowClusters(n.server.CheckCluster)
	n.onRun(func(ctx context.Context) error { return n.server.ServeClusters(ctx, n.port.Listener(port.Mesh)) })
	if !n.votes {
		return errors.Join(n.port.Listener(port.Raft).Close(), n.port.Listener(port.Log).Close()) // so that others connect to a voter instead
	}
	n.onRunQuietly(n.members.Council.Run)
	n.onRunQuietly(n.members.Mesh.Run)
	n.onRunQuietly(func(ctx context.Context) { n.peers.FollowLeader(ctx, n.log) })
	n.onRunQuietly(n.completeHistory)
	publisher, err := stream.Publish(n.log, n.Logger)
	if err != nil {
		return err
	}
	n.onClose(publisher.Close)
	followers := port.Only(n.port.Listener(port.Log), n.peers.Allow)
	n.onRun(func(ctx context.Context) error {
		defer context.AfterFunc(ctx, func() { followers.Close() })()
		return publisher.Serve(followers)
	})
	return nil
}

// completeHistory fetches older records from other voters, if this voter began with a snapshot.
func (n *node) completeHistory(ctx context.Context) {
	source := stream.NewSource(stream.Config{Dial: n.peers.DialLog, Logger: n.Logger})
	defer source.Close()
	for n.log.Complete(ctx, source) != nil && timing.Sleep(ctx, completeRetry) {
	}
}

// completeRetry is the pause before other voters are asked again for older records.
const completeRetry = 10 * time.Second

// openMembership makes the parts with which this node is a member of its cluster.
func (n *node) openMembership(context.Context) error {
	heads, err := n.headsOfOthers()
	if err != nil {
		return err
	}
	council := n.council.Load()
	var clusters *mesh.Mesh
	if n.votes {
		clusters = n.newMesh(council)
	}
	gate, err := n.newGate(council)
	if err != nil {
		return err
	}
	n.duty = &member.Duty{Peers: n.peers, Gate: gate, Council: council, Clock: &n.clock, Heads: heads, StateDir: n.StateDir, Logger: n.Logger}
	n.members = &server.Membership{
		Root: n.credentials.Authority(), Self: n.identity.ServerID, Address: n.peerAddress(), Report: n.report,
		Peers: n.peers, Gate: gate, Council: council, Heads: heads, Mesh: clusters,
		Commit: n.log.AppendEncoded, ProveLead: n.log.Linearize, Await: n.log.Wait, Changed: n.log.Changed, Current: n.connectedToLog,
	}
	return nil
}

// newGate returns the part that lets machines join. council is nil if this node does not vote.
func (n *node) newGate(council *member.Council) (_ *member.Gate, err error) {
	gate := &member.Gate{Log: n.log, Cluster: n.Cluster, Node: n.Node, Logger: n.Logger}
	key := filepath.Join(n.StateDir, member.AuthorityFile)
	if council == nil {
		if err := os.Remove(key); err != nil && !errors.Is(err, fs.ErrNotExist) { // only voters have the key of the authority
			return nil, err
		}
		return gate, nil
	}
	gate.AwaitSilence = council.AwaitSilence
	if n.Orchestrator != nil {
		gate.Review = n.Orchestrator.Review
	}
	gate.Authority, err = trust.Load(key)
	return gate, err
}

// newMesh returns the part that follows other clusters while this node is the leader.
func (n *node) newMesh(council *member.Council) *mesh.Mesh {
	rows := n.kernel.Capacities() // other clusters may use only a part of these
	room := mesh.Weight{Addresses: rows["ipcache"] * 2 / 5, Backends: rows["backends"] * 2 / 5}
	room.Bytes = (room.Addresses + room.Backends) * 512 // enough for rows of usual length
	m := &mesh.Mesh{
		Log: n.log, Cluster: n.Cluster, Node: n.Node, Room: room, Staleness: n.ClusterMeshStaleness, Files: n.ClusterMeshConfig, Logger: n.Logger,
		Leads: func() bool { _, leads := council.Leads(); return leads },
	}
	if n.port != nil {
		m.Dial = n.port.DialCluster
	}
	return m
}

// connectedToLog returns an error if this node does not get new events of its cluster.
func (n *node) connectedToLog() error {
	if n.source != nil {
		_, err := followerHealth(n.source.Health())
		return err
	}
	if leader, _ := n.log.Leader(); leader == "" {
		return errors.New("this node knows of no leader")
	}
	return nil
}

// headsOfOthers returns the part that stores heads signed by other nodes, and compares this node's log with
// them.
func (n *node) headsOfOthers() (*member.Heads, error) {
	kept, err := cluster.OpenFile(filepath.Join(n.StateDir, member.HeadsFile))
	if err != nil {
		return nil, err
	}
	return &member.Heads{
		Self: n.Node, Newest: n.heads.newest.Load, Kept: kept, Logger: n.Logger,
		Log: func() log.Revision { return n.log.View().Revision() },
		Compare: func(ctx context.Context, h *witness.Head) (known bool, err error) {
			view := n.log.View()
			by, ok := view.Node(h.Node)
			if !ok || !slices.ContainsFunc(by.Keys, func(k fsm.NodeKey) bool { return k.Key == h.Key }) {
				return false, nil
			}
			err = n.past.CheckChain(ctx, view, h.Revision, h.Chain, h.SignedNS)
			if other, contradicts := errors.AsType[*past.OtherPastError](err); !contradicts || other.Rewind != nil {
				return true, nil
			}
			return true, err
		},
	}, nil
}

// report describes this node for the leader. health has the results of its checks.
func (n *node) report(health map[string]error) member.Report {
	view := n.log.View()
	r := member.Report{
		Revision: view.Revision(), Chain: view.Chain(), Digest: view.Digest(), First: n.log.First(), Time: time.Now(), Voter: n.votes,
	}
	for check, err := range health {
		if err != nil {
			r.Problems = append(r.Problems, check+": "+err.Error())
		}
	}
	slices.Sort(r.Problems)
	return r
}

// otherNodes returns the nodes that can be asked for their recorded flows.
func (n *node) otherNodes() (all []server.OtherNode) {
	for _, p := range n.peers.Others() {
		all = append(all, server.OtherNode{Name: p.Name, HTTP: n.peers.HTTP(), URL: "https://" + p.ID})
	}
	return all
}
