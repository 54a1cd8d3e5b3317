package agent

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/catchup"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/server"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// description has those answers of the orchestrator that are no settings.
type description struct {
	settings    *node.Config             // as they were without any answer
	addresses   []netip.Addr             // of this machine
	podFamilies []netip.Addr             // an address of each range that the orchestrator gives it, whether it uses them or not
	undescribed bool                     // the orchestrator has not answered, so the log's description counts
	invitation  *orchestrator.Invitation // nil if the machine does not have to join a cluster
}

// askOrchestrator returns the settings with the orchestrator's answers. A new machine also asks how to join
// the cluster.
func (s start) askOrchestrator(ctx context.Context, c node.Config, isNew bool) (_ node.Config, d description, err error) {
	d.settings = new(c)
	s.met.NotReady("waiting for the orchestrator's description of this machine")
	asking, cancel := ctx, context.CancelFunc(func() {})
	if !isNew { // the log still has the earlier answer
		asking, cancel = context.WithTimeout(ctx, node.OrchestratorTimeout)
	}
	defer cancel()
	m, err := c.Orchestrator.Machine(asking, c.Node, c.PodRanges)
	if err != nil {
		if !isNew {
			c.Logger.Warn("the orchestrator does not answer; the node uses its earlier answer", "error", err)
			d.undescribed = true
			return c, d, nil
		}
		return c, d, err
	}
	// A voter keeps its vote: it may be the only one, after the control plane was lost.
	keepsVote := member.Votes(c.StateDir)
	if s.change != nil {
		keepsVote = s.change.Joined == nil
	}
	c.TakeMachine(m, keepsVote && !isNew)
	d.addresses = m.Addresses
	for _, r := range m.Ranges {
		d.podFamilies = append(d.podFamilies, r.Addr())
	}
	if isNew && c.Registry() == nil {
		d.invitation, err = c.Orchestrator.Invitation(ctx, c.Node, !c.Worker)
	}
	return c, d, err
}

// review returns the machine to which the token of an Invitation belongs, and whether it may vote. The machine must
// not decide that itself, because voters have the key of the cluster's authority.
func (n agent) review(ctx context.Context, token string) (node string, votes bool, err error) {
	if node, err = n.Orchestrator.Review(ctx, token); err != nil {
		return "", false, err
	}
	m, err := n.Orchestrator.Machine(ctx, node, false)
	return node, m.Votes, err
}

// needsVote reports whether a node has a voter's rights only while it votes.
func (m machine) needsVote(view fsm.View, n *fsm.Node) bool {
	return m.Orchestrator != nil && m.VoterLabel().NeedsVote(view, n)
}

// allowRaft returns an error if a server may not speak Raft with this voter. It could pretend to be the leader. A voter
// without a leader may not know the present members, so it must listen to each node that may get a vote.
func (m machine) allowRaft(l *raftlog.Log, id string) error {
	if l == nil {
		return nil
	}
	view := l.View()
	n, known := view.NodeByServer(id)
	leader, _ := l.Leader()
	isMember := slices.ContainsFunc(l.Members(), func(member raftlog.Member) bool { return member.ID == id })
	if isMember || !known || leader == "" {
		return nil
	}
	if m.needsVote(view, n) {
		return fmt.Errorf("node %s has no vote", n.Name)
	}
	return nil
}

// voterLog is the log of a voter, which can catch up with the leader.
type voterLog struct {
	*raftlog.Log
	catchup.RaftNode
}

var _ catchup.Log = voterLog{}

func (n agent) followOrchestrator(e *enforcer, c *membership, api *server.Server) {
	if n.Orchestrator == nil {
		return
	}
	n.parts.Add(&machineFollower{agent: n, announcer: e.announcer})
	n.parts.Go(n.reportReady)
	n.parts.Go(func(ctx context.Context) {
		n.Orchestrator.ReportStuck(ctx, orchestrator.FollowConfig{Log: n.log, Cluster: n.Cluster, Node: n.Node}, n.env.AppendsErr)
	})
	if authority := c.Admitter.Authority; n.votes && authority != nil {
		follow := func(ctx context.Context) {
			token := authority.NewToken().Line()
			if n.watcher != nil {
				token = "" // the leader publishes it
			}
			followed := voterLog{n.log, catchup.RaftNode{
				Self: c.Self, Voter: n.log, ProveLead: c.ProveLead, CheckQuorum: c.Coordinator.CheckQuorum, Newest: c.Peers.Newest, Await: c.Await,
			}}
			n.Orchestrator.Follow(ctx, orchestrator.FollowConfig{
				Log: followed, Cluster: n.Cluster, Node: n.Node, Authority: token, Fits: e.grower.Checker().Policies, PodRanges: n.PodRanges,
				Enforced: func(ctx context.Context, on *fsm.Node, revision log.Revision) error {
					if on.Name == n.Node {
						return e.loop.Wait(ctx, revision)
					}
					_, err := n.peers.Node(on.ServerID).InForce(ctx, connect.NewRequest(&varvev1.InForceRequest{Revision: uint64(revision)}))
					return err
				},
				AllowsFamily: n.settings.EnablesFamily,
				Members:      c.Coordinator.MemberNames,
				Joining:      n.env.Use[*nodes.PortGuard]().SetJoining,
				Silent:       func(ctx context.Context) []string { return silentNodes(ctx, c.Membership, api.Health()) },
				Addresses: func() []string {
					all := append(slices.Clone(n.peers.Addresses()), e.announcer.PeerAddress())
					slices.Sort(all)
					return slices.DeleteFunc(slices.Compact(all), func(a string) bool { return a == "" })
				},
			})
		}
		n.parts.Go(func(ctx context.Context) { n.watcher.WhileCurrent(ctx, follow) })
	}
}

// workloads returns what finds out whether a container of the orchestrator may start.
func (n agent) workloads(e *enforcer) *endpoint.WorkloadSource {
	s := &endpoint.WorkloadSource{Log: n.log, Cluster: n.Cluster, Ask: n.Orchestrator.Workload, Policies: n.Orchestrator, Logger: n.Logger}
	s.Filter = func(view fsm.View, w *eventpb.WorkloadSet) *eventpb.WorkloadSet {
		if e.fallback.Needed() { // a label such as pod-template-hash would need a new identity
			return n.Orchestrator.FilterLabels(view, w)
		}
		return w
	}
	if n.watcher != nil {
		s.Membership = n.watcher
	}
	return s
}
