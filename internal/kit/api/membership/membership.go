// Package membership has what the API knows of this node's place in its cluster.
package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/kit/speakerlink"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/catchup"
	"github.com/varve-net/varve/log"
)

// Node has the parts that the API needs for calls about the cluster.
type Node struct {
	Root        []byte          // certificate of the cluster's authority, DER
	Rotator     *member.Rotator // nil: the CA is always Root
	Peers       *member.Peers
	Admitter    *member.Admitter
	Coordinator *member.Coordinator // nil: this node does not vote
	Self        string              // id of this node's server
	// Report describes this node for the leader, with the result of server.Server.Health.
	Report func(health map[string]error) member.Report
	// Commit appends events that another node has accepted. It is AppendEncoded of raftlog.Log.
	Commit func(ctx context.Context, each bool, events [][]byte) ([]log.Result, error)
	// ProveLead returns when this voter has proved that it is the leader. It is Linearize of raftlog.Log.
	ProveLead func(context.Context) error
	// Await returns when this node has the log up to a revision.
	Await func(context.Context, log.Revision) error
	Heads *member.Heads
	// Current returns why this node may lack new events of its cluster, or nil.
	Current func() error
	// LeaderLost returns the error that ends subscriptions, if Current has failed for longer than an election takes.
	LeaderLost func() error
	// Changed returns a channel that is closed when this node's log has new events.
	Changed func() <-chan struct{}
	Mesh    *mesh.Mesh // nil: this node does not vote, and follows no other cluster
	// Address is this node's address for other nodes, "HOST:PORT"; empty: they cannot reach it.
	Address string
	Owners  AddressOwners // nil: this node announces no addresses
	// UpgradeEndsNS returns when the leader finishes an upgrade, as in ReportResponse. It may be nil.
	UpgradeEndsNS func() int64
	OldFollowers  Followers
	// NeedsVote reports whether a node has a voter's rights only while it votes; nil: none does.
	NeedsVote func(*fsm.Node) bool
}

// IsWorker reports whether a node has only a worker's rights now. m may be nil.
func (m *Node) IsWorker(n *fsm.Node) bool {
	needsVote := m != nil && m.NeedsVote != nil && m.NeedsVote(n)
	if n.Worker || !needsVote {
		return n.Worker
	}
	if m.Coordinator != nil {
		return n.ServerID != m.Self && !slices.Contains(m.Coordinator.MemberNames(), n.Name)
	}
	return !slices.ContainsFunc(m.Peers.Voters(), func(p member.Peer) bool { return p.ID == n.ServerID })
}

// Leader returns the id of the leader, if it is known, and whether it is this node.
func (m *Node) Leader() (id string, self bool) {
	if m.Coordinator != nil {
		return m.Coordinator.Leads()
	}
	return m.Peers.Leader(), false
}

// LeaderTimeout is how long this node waits for an answer of the leader.
const LeaderTimeout = 2 * time.Second

// OwnAddress returns the address at which other machines reach this node now; empty: they cannot.
func (m *Node) OwnAddress(view fsm.View) string {
	if n, ok := view.NodeByServer(m.Self); ok && n.PeerAddress != "" {
		return n.PeerAddress
	}
	return m.Address
}

// AddressOwners is a node's part in choosing who announces the addresses of services.
type AddressOwners interface {
	// Announcing answers the leader's question about this node.
	Announcing(context.Context, *varvev1.AnnouncingRequest) *varvev1.AnnouncingResponse
	// Reaches reports whether the machine at "HOST:PORT" answers.
	Reaches(ctx context.Context, address string) bool
	// Relieve returns when other nodes announce this node's addresses, or when that has failed. withdrawn is how many
	// prefixes the node no longer announces by BGP.
	Relieve(context.Context) (moved, withdrawn int, err error)
	// PlanSpread returns, on the leader, the moves that would spread the addresses evenly.
	PlanSpread() (*varvev1.PlanSpreadResponse, error)
	// AnswerSpeaker checks and answers the question of another node's BGP speaker.
	AnswerSpeaker(speakerlink.Query) (speakerlink.Answer, error)
}

// PlanSpread returns the leader's plan. It fails on other nodes.
func (m *Node) PlanSpread() (*varvev1.PlanSpreadResponse, error) {
	if leader, _ := m.Leader(); m.Owners == nil || leader != m.Self {
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("no leader answers; `varve cluster status` says why"))
	}
	plan, err := m.Owners.PlanSpread()
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, err)
	}
	return plan, nil
}

// CheckOwners returns an error if this node announces no addresses. node is its name.
func (m *Node) CheckOwners(node string) error {
	if m.Owners == nil {
		return apierr.FailedPrecondition("node %s announces no addresses", node)
	}
	return nil
}

// CatchUp waits until this node has every event that any node has acknowledged before the call.
func (m *Node) CatchUp(ctx context.Context) error { return m.Raft().CatchUp(ctx) }

// Raft returns what catching up needs of this node.
func (m *Node) Raft() catchup.RaftNode {
	n := catchup.RaftNode{Self: m.Self, ProveLead: m.ProveLead, Newest: m.Peers.Newest, Await: m.Await}
	if m.Coordinator != nil {
		n.Voter, n.CheckQuorum = m.Coordinator.Log, m.Coordinator.CheckQuorum
	}
	return n
}

// RefuseToken returns the error for a token that this node's log does not accept. A node without a leader may only lack it.
// node is the name of this node. m may be nil.
func (m *Node) RefuseToken(node string, refusal error) error {
	if m != nil && m.Current != nil {
		if why := m.Current(); why != nil {
			return connect.NewError(connect.CodeUnavailable,
				fmt.Errorf("node %s cannot check the token: %w; try again, or use the address of another node", node, why))
		}
	}
	return refusal
}

// Authorities returns the certificates (DER) of the CAs that this node trusts, and that of the oldest one.
func (m *Node) Authorities() (all, oldest []byte) {
	if m.Rotator == nil {
		return m.Root, m.Root
	}
	return m.Rotator.Credentials.Authorities(), m.Rotator.Credentials.Authority()
}

// CheckLeader returns an error if this node belongs to a cluster, and has lost its leader. m may be nil.
func (m *Node) CheckLeader() error {
	if m == nil || m.LeaderLost == nil {
		return nil
	}
	return m.LeaderLost()
}
