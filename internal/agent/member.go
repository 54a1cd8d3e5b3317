package agent

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/stream"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/server"
	"github.com/varve-net/varve/internal/status"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/log/witness"
)

// membership has the parts with which a node is a member of its cluster.
type membership struct {
	*server.Membership
	reporter *member.Reporter
	env      *node.Agent
	standIn  atomic.Pointer[stream.Source] // where a voter got the log when its disk was last stuck; or nil
}

// isolated reports whether no leader accepts this node, or whether it leads and no node reports to it.
func (c *membership) isolated() bool {
	if c.env.Coordinates() {
		return len(c.Coordinator.Missing()) >= c.Peers.CountOthers()
	}
	return c.reporter.Err() != nil
}

// leaderToken is for [nodes.Member].
func (c *membership) leaderToken() string {
	if !c.env.Coordinates() || c.Admitter.CanIssue() != nil {
		return ""
	}
	return c.Admitter.Authority.NewToken().Line()
}

// serveOthers adds the tasks that this node has towards other nodes, clusters and remote clients.
func (n agent) serveOthers(c *membership, api *server.Server) error {
	if n.votes {
		n.parts.Go(func(ctx context.Context) { n.log.AnswerWhileStalled(ctx, c.Coordinator.CheckQuorum) })
	}
	if n.port == nil {
		n.parts.Go(func(ctx context.Context) { c.Rotator.Run(ctx, n.log.Changed, func() {}) })
		return nil
	}
	n.parts.Go(func(ctx context.Context) { c.Rotator.Run(ctx, n.log.Changed, n.port.DropUntrusted) })
	places := []func() string{n.peers.MovedLeader}
	for _, address := range nodes.Addresses(n.Join) {
		places = append(places, func() string { return address })
	}
	for _, address := range places {
		n.parts.Go(func(ctx context.Context) { nodes.LocateVoters(ctx, n.port, address, c.reporter.Err, n.Logger) })
	}
	n.parts.Go(func(ctx context.Context) { member.DropRemoved(ctx, n.log, n.port.Drop) })
	clusters := n.port.Clusters(api.CheckCluster)
	n.parts.Add(
		component.Func(func(ctx context.Context) error {
			err := c.reporter.Run(ctx, func() member.Report { return c.Report(api.Health()) })
			if errors.Is(err, member.ErrNewRole) {
				api.Finish()
			}
			return err
		}),
		component.Func(func(ctx context.Context) error {
			return n.guard.Watch(ctx, n.peers.Voters, c.isolated)
		}),
		component.Func(func(ctx context.Context) error { return api.ServeJoins(ctx, n.port.Listener(port.Join)) }),
		component.Func(func(ctx context.Context) error { return api.ServeRemote(ctx, n.port.Listener(port.API)) }),
		component.Func(func(ctx context.Context) error { return api.ServeNATS(ctx, n.port.Listener(port.NATS)) }),
		component.Func(func(ctx context.Context) error { return api.ServeClusters(ctx, clusters) }),
	)
	if !n.votes {
		return errors.Join(n.port.Listener(port.Raft).Close(), n.port.Listener(port.Log).Close()) // so that others connect to a voter instead
	}
	return n.serveAsVoter(c)
}

// serveAsVoter adds the tasks of a voter that has a port.
func (n agent) serveAsVoter(c *membership) error {
	n.parts.Go(c.Coordinator.Run)
	n.parts.Go(func(ctx context.Context) { c.Coordinator.StepDownIfUnreachable(ctx, n.peers) })
	n.parts.Go(func(ctx context.Context) { nodes.CallMissing(ctx, n.port, n.log.View, c.Coordinator.Missing) })
	n.parts.Go(func(ctx context.Context) { n.guard.CallVoters(ctx, n.peers.Voters) })
	n.parts.Go(c.Mesh.Run)
	n.parts.Go(c.Rotator.Share)
	n.parts.Go(func(ctx context.Context) { n.peers.FollowLeader(ctx, n.log) })
	n.parts.Go(func(ctx context.Context) {
		n.log.FollowWhileStuck(ctx, func() (raftlog.Source, func()) {
			source := stream.NewSource(stream.Config{Dial: n.peers.DialLog, Logger: n.Logger})
			c.standIn.Store(source)
			return source, source.Close
		})
	})
	publisher, err := stream.Publish(n.log, n.Logger)
	if err != nil {
		return err
	}
	n.parts.OnClose(publisher.Close)
	followers := port.FilterListener(n.port.Listener(port.Log), n.peers.Allow)
	n.parts.Add(component.Func(func(ctx context.Context) error {
		defer context.AfterFunc(ctx, func() { followers.Close() })()
		return publisher.Serve(followers)
	}))
	return nil
}

// openMembership makes the parts with which this node is a member of its cluster. rows has the sizes of its maps.
func (n agent) openMembership(o *observers, peerAddress string, rows map[string]int) (*membership, error) {
	heads, err := n.headsOfOthers(o.heads)
	if err != nil {
		return nil, err
	}
	var coordinator *member.Coordinator
	var clusters *mesh.Mesh
	if n.votes {
		coordinator = &member.Coordinator{Log: n.log, Self: n.id.ServerID, Voters: n.Voters, Timers: n.Timers, Clock: &n.clock, Vocabularies: n.vocabularies, Logger: n.Logger}
		clusters = n.newMesh(coordinator, rows)
	}
	gate, err := n.newAdmitter(coordinator)
	if err != nil {
		return nil, err
	}
	c := &membership{env: n.env}
	c.reporter = &member.Reporter{Peers: n.peers, Admitter: gate, Coordinator: coordinator, Clock: &n.clock, Heads: heads, StateDir: n.StateDir, Timers: n.Timers, Logger: n.Logger}
	if !n.Worker {
		c.reporter.Names = n.CertificateNames
	}
	if n.source != nil {
		c.reporter.OnLeaderRevision = n.source.Expect
	} else {
		c.reporter.OnLeaderRevision = func(revision log.Revision) {
			n.log.LeaderAnswered()
			if source := c.standIn.Load(); source != nil {
				source.Expect(revision)
			}
		}
	}
	c.Membership = &server.Membership{
		Root: n.credentials.Authority(), Self: n.id.ServerID, Address: peerAddress,
		Rotator: &member.Rotator{Admitter: gate, Credentials: n.credentials, Peers: n.peers, Coordinator: coordinator, StateDir: n.StateDir, Logger: n.Logger},
		Report:  n.report,
		Peers:   n.peers, Admitter: gate, Coordinator: coordinator, Heads: heads, Mesh: clusters,
		Commit: n.log.AppendEncoded, ProveLead: n.log.Linearize, Await: n.log.Wait, Changed: n.log.Changed, Current: n.connectedToLog,
	}
	c.NeedsVote = func(other *fsm.Node) bool { return n.needsVote(n.log.View(), other) }
	watch := &subscription.LeaderWatch{
		Check: func() error { return n.hearsLeader(c) }, Head: n.log.Head,
		Patience: max(minLeaderPatience, cmp.Or(n.Timers.SilentAfter, member.DefaultSilentAfter)*3/2),
	}
	c.LeaderLost = watch.Err
	n.env.Members, n.env.Reporter = c.Membership, c.reporter
	n.parts.Go(watch.Run)
	n.parts.Add(component.Status("ca", c.Rotator.Check), component.Status(nodes.CheckName, n.guard.Check))
	return c, nil
}

// newAdmitter returns the part that lets machines join. coordinator is nil if this node does not vote.
func (n agent) newAdmitter(coordinator *member.Coordinator) (_ *member.Admitter, err error) {
	gate := &member.Admitter{Log: n.log, Clock: &n.clock, Cluster: n.Cluster, Node: n.Node, Record: n.past.Record, Logger: n.Logger}
	key := filepath.Join(n.StateDir, member.AuthorityFile)
	if coordinator == nil {
		if err := os.Remove(key); err != nil && !errors.Is(err, fs.ErrNotExist) { // only voters have the key of the authority
			return nil, err
		}
		return gate, nil
	}
	gate.AwaitSilence = coordinator.AwaitSilence
	if n.Orchestrator != nil {
		gate.Review, gate.Ranges = n.review, n.NodeRanges()
	}
	gate.Authority, err = trust.Load(key)
	return gate, err
}

// newMesh returns the part that follows other clusters while this node is the leader. They may use only a part
// of the rows of each map.
func (n agent) newMesh(coordinator *member.Coordinator, rows map[string]int) *mesh.Mesh {
	room := mesh.Weight{Addresses: rows["ipcache"] * 2 / 5, Backends: rows["backends"] * 2 / 5}
	room.Bytes = (room.Addresses + room.Backends) * 512 // enough for rows of usual length
	m := &mesh.Mesh{
		Log: n.log, Cluster: n.Cluster, Node: n.Node, Quota: room, Staleness: n.ClusterMeshStaleness, Files: n.ClusterMeshConfig, Logger: n.Logger,
		Leads: func() bool { _, leads := coordinator.Leads(); return leads },
	}
	if n.port != nil {
		m.Dial = n.port.DialCluster
	}
	return m
}

// connectedToLog returns an error if this node does not get new events of its cluster.
func (n agent) connectedToLog() error {
	if n.source != nil {
		_, err := nodes.CheckVoters(n.source.Health())
		return err
	}
	if leader, _ := n.log.Leader(); leader == "" {
		return errors.New("this node knows of no leader")
	}
	return nil
}

// minLeaderPatience is how long subscriptions outlast a leader, also with short timers. An election takes less.
const minLeaderPatience = 6 * time.Second

// hearsLeader returns an error if the events of a leader do not reach this node. A node that follows a voter must also
// reach the leader, because that voter may be cut off.
func (n agent) hearsLeader(c *membership) error {
	err := n.connectedToLog()
	if n.source != nil {
		return cmp.Or(err, c.reporter.Err())
	}
	if source := c.standIn.Load(); err != nil && source != nil {
		if _, silent := nodes.CheckVoters(source.Health()); silent == nil {
			return c.reporter.Err()
		}
	}
	return err
}

// headsOfOthers returns the part that stores heads signed by other nodes, and compares this node's log with
// them.
func (n agent) headsOfOthers(own *witnesses.Signer) (*member.Heads, error) {
	kept, err := cluster.OpenWitnessFile(filepath.Join(n.StateDir, member.HeadsFile))
	if err != nil {
		return nil, err
	}
	return &member.Heads{
		Self: n.Node, Newest: own.Newest, Kept: kept, Logger: n.Logger,
		LastRevision: func() log.Revision { return n.log.View().Revision() },
		Member:       func(server string) bool { _, ok := n.log.View().NodeByServer(server); return ok },
		Compare: func(ctx context.Context, h *witness.Head) (server string, err error) {
			return witnesses.CompareHead(ctx, n.past, n.log.View(), h)
		},
	}, nil
}

// report describes this node for the leader. health has the results of its checks.
func (n agent) report(health map[string]error) member.Report {
	view := n.log.View()
	r := member.Report{
		Revision: view.Revision(), Chain: view.Chain(), Digest: view.Digest(), First: n.log.First(), Time: time.Now(), Voter: n.votes,
		UpgradeWait: n.env.UpgradeWait, Enforced: n.env.Enforced(),
	}
	health[member.CheckAppends] = n.env.DiskErr() // the check in health may be older, and also fails for faults of other nodes
	if health[status.CheckName] != nil {          // the leader knows by itself which nodes are dead
		health[status.CheckName] = n.env.Use[*status.Prober]().Faults(false)
	}
	r.Problems = problems(health)
	return r
}

// otherNodes returns the nodes that can be asked for their recorded flows.
func (n agent) otherNodes() (all []server.OtherNode) {
	for _, p := range n.peers.Others() {
		all = append(all, server.OtherNode{Name: p.Name, HTTP: n.peers.HTTP(), URL: "https://" + p.ID})
	}
	return all
}
