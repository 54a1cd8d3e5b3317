package nodes

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/x/socket"
)

const (
	// askTimeout is how long a node may take to answer. The checks of a node without a leader take 6 seconds.
	askTimeout = 8 * time.Second
	// askAtMost limits how many nodes a worker asks, since all workers may do that at once.
	askAtMost = 64
)

// answer is what a running node of the cluster says.
type answer struct {
	// status is nil if the node has another CA, or refuses this one because the cluster has removed it.
	status  *varvev1.StatusResponse
	otherCA bool
	address string
	// voters are set if the cluster has a leader.
	voters []epoch.Voter
}

// withMembers adds the nodes of a state to some voters, up to a limit.
func withMembers(voters []member.Peer, view fsm.View, limit int) []member.Peer {
	nodes := slices.Clone(voters)
	for n := range recorded.Members(view) {
		p := (member.Peer{ID: n.ServerID, Name: n.Name, Address: n.PeerAddress})
		if !n.Left && len(nodes) < limit && !slices.Contains(voters, p) {
			nodes = append(nodes, p)
		}
	}
	return nodes
}

// ask asks nodes of a cluster how it is. It returns the answers by the nodes' names. A state directory without credentials
// gets none.
func ask(ctx context.Context, stateDir string, nodes []member.Peer, view fsm.View) map[string]answer {
	credentials, err := trust.Open(filepath.Join(stateDir, member.CredentialsFile))
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	answers := map[string]answer{}
	for _, p := range nodes {
		asking.Go(func() {
			a, ok := askNode(ctx, credentials, p.Address, view)
			mu.Lock()
			defer mu.Unlock()
			// A node that has moved is asked at two addresses, and another machine may have the old one.
			if ok && (answers[p.Name].status == nil || a.status.GetServerId() == p.ID) {
				answers[p.Name] = a
			}
		})
	}
	asking.Wait()
	return answers
}

func askNode(ctx context.Context, credentials *trust.Credentials, address string, view fsm.View) (a answer, ok bool) {
	if address == "" {
		return a, false
	}
	c, err := api.New(address, api.WithoutSession(), api.WithCredentials(credentials))
	if err != nil {
		return a, false
	}
	defer c.Close()
	status, err := c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		a.otherCA = errors.Is(err, trust.ErrOtherAuthority)
		return a, a.otherCA || connect.CodeOf(err) == connect.CodeUnauthenticated
	}
	a.status, a.address = status.Msg, address
	// The leader must prove a quorum without this node. A leader that needs this node's vote would lose it for good.
	request := connect.NewRequest(&varvev1.ClusterStatusRequest{})
	request.Header().Set(api.LinearizableHeader, socket.Probe)
	if s, err := c.Cluster.Status(ctx, request); err == nil && !s.Msg.Partial {
		// The node that answers names the leader later, also if the state knows none of the voters.
		a.voters = []epoch.Voter{{ID: a.status.ServerId, Name: a.status.Node, Address: address}}
		for _, n := range s.Msg.Nodes {
			votes := n.Role == member.RoleLeader || n.Role == member.RoleVoter
			if known, ok := view.Node(n.Name); ok && n.Name != a.status.Node && votes {
				a.voters = append(a.voters, epoch.Voter{ID: known.ServerID, Name: n.Name, Address: n.Address})
			}
		}
	}
	return a, true
}
