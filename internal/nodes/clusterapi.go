package nodes

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// The code in clusterapi*.go implements ClusterService and NodeService: users' calls about this cluster and its nodes.

// ClusterService has the handlers of varve.v1.ClusterService.
type ClusterService struct {
	Cluster    string
	Node       string
	Version    string // of this binary
	Archive    bool   // the server answers from an archive
	Log        states.Source
	Past       *past.Past
	Authority  *trust.Authority        // nil: this node does not vote
	Members    *membership.Node        // nil for an archive
	Health     func() map[string]error // the last result of each health check
	MeshStatus func(
		context.Context, *connect.Request[varvev1.ClusterMeshStatusRequest],
	) (*connect.Response[varvev1.ClusterMeshStatusResponse], error)
	OtherNodes fanout.Nodes
	Access     access.Authenticator
	States     *states.Reader
	Writer     *changes.Writer
	Guard      *middleware.Linearizer
	Issuer     *membership.CredentialIssuer

	rotating  sync.Mutex // locked while a rotation of the CA begins
	joinTimes sync.Map   // when nodes joined, in ns since 1970; key: log.Revision
}

var _ varvev1connect.ClusterServiceHandler = (*ClusterService)(nil)

// Status asks the leader, because only the leader gets reports from all nodes. Without a leader, the answer
// has only what this node's log says.
func (s *ClusterService) Status(
	ctx context.Context, req *connect.Request[varvev1.ClusterStatusRequest],
) (*connect.Response[varvev1.ClusterStatusResponse], error) {
	if req.Msg.At != "" || s.Archive {
		return s.statusAt(ctx, req.Msg.At)
	}
	m := s.Members
	if m.Coordinator != nil {
		if states, err := m.Coordinator.States(m.Report(s.Health())); err == nil { // else another node leads
			return connect.NewResponse(s.clusterStatus(ctx, states)), nil
		}
	}
	var why error
	leader, _ := m.Leader()
	leader = cmp.Or(leader, m.Peers.Leader(), m.Peers.NamedLeader())
	if leader != "" && leader != m.Self {
		wait, cancel := context.WithTimeout(ctx, membership.LeaderTimeout)
		defer cancel()
		r, err := m.Peers.Cluster(leader).Status(wait, connect.NewRequest(req.Msg))
		if err == nil && !r.Msg.Partial {
			return connect.NewResponse(r.Msg), nil
		}
		if n, ok := s.Log.View().NodeByServer(leader); ok && err != nil {
			why = fmt.Errorf("node %s at %s: %s", n.Name, n.PeerAddress, apierr.Message(err))
		}
	}
	out := s.withoutLeader(ctx, why)
	if n, ok := s.Log.View().NodeByServer(leader); ok && why != nil {
		for _, x := range out.Nodes {
			x.Silent = x.Name == n.Name // nothing is known of the others
		}
	}
	return connect.NewResponse(out), nil
}

// Reported returns the last revision of each node that the leader knows. Without an answer it is empty.
func (s *ClusterService) Reported(ctx context.Context) map[string]log.Revision {
	all := map[string]log.Revision{}
	if status, err := s.Status(ctx, connect.NewRequest(new(varvev1.ClusterStatusRequest))); err == nil {
		for _, n := range status.Msg.Nodes {
			all[n.Name] = log.Revision(n.Revision)
		}
	}
	return all
}

// statusAt answers from the log, which does not say who has voted or led, and who was healthy.
func (s *ClusterService) statusAt(ctx context.Context, at string) (*connect.Response[varvev1.ClusterStatusResponse], error) {
	c, err := s.States.At(ctx, at)
	if err != nil {
		return nil, err
	}
	out := &varvev1.ClusterStatusResponse{
		Cluster:      s.Cluster,
		Revision:     uint64(c.View.Revision()),
		At:           c.At,
		Partial:      true,
		Pools:        pools(c.View),
		ServicePools: servicePools(c.View),
	}
	for n := range c.View.Nodes() {
		x := member.State{Node: n}
		if n.Worker {
			x.Role = member.RoleWorker
		}
		if !n.Left {
			out.Nodes = append(out.Nodes, s.clusterNode(ctx, &x))
		}
	}
	return connect.NewResponse(out), nil
}

func (s *ClusterService) clusterStatus(ctx context.Context, states []member.State) *varvev1.ClusterStatusResponse {
	voters, mayFail := member.MayFail(states)
	view := s.Log.View()
	out := &varvev1.ClusterStatusResponse{
		Cluster:      s.Cluster,
		Voters:       uint32(voters),
		MayFail:      uint32(mayFail),
		Revision:     uint64(view.Revision()),
		Problems:     member.Problems(states),
		Pools:        pools(view),
		ServicePools: servicePools(view),
	}
	out.CaRotation = s.rotationStatus()
	if err := s.Members.Coordinator.CheckQuorum(); err != nil {
		out.Problems = append([]string{"nothing can be appended: " + err.Error()}, out.Problems...)
	}
	for i := range states {
		x := &states[i]
		n := s.clusterNode(ctx, x)
		n.Lag = out.Revision - min(n.Revision, out.Revision)
		if x.Heard.IsZero() {
			n.Lag = 0 // the lag is unknown
		}
		if x.Role == member.RoleLeader {
			out.Leader = x.Name
		}
		out.Nodes = append(out.Nodes, n)
	}
	return out
}

func (s *ClusterService) clusterNode(ctx context.Context, x *member.State) *varvev1.ClusterNode {
	n := &varvev1.ClusterNode{
		Name: x.Name, Address: x.PeerAddress, Role: x.Role, Version: x.Node.Version, Revision: uint64(x.Report.Revision), Problems: x.Problems,
		Silent: x.Silent(), Zone: x.Zone, JoinedUnixNs: s.joinTime(ctx, x.Node),
	}
	if !x.Heard.IsZero() {
		n.HeardUnixNs = x.Heard.UnixNano()
	}
	for _, r := range x.EndpointCIDRs {
		n.EndpointCidrs = append(n.EndpointCidrs, r.String())
	}
	return n
}

func pools(view fsm.View) (out []*varvev1.AddressPool) {
	now := view.Settings()
	for _, p := range []fsm.Pool{now.IPv4Pool, now.IPv6Pool} {
		out = append(out, &varvev1.AddressPool{Cidr: p.CIDR.String(), MaskSize: uint32(p.MaskSize)})
	}
	return out
}

func servicePools(view fsm.View) []string {
	return []string{view.Settings().ServiceIPv4.String(), view.Settings().ServiceIPv6.String()}
}

// joinTime returns when a node joined, from the record of its first key; 0 if the log no longer has this
// record.
func (s *ClusterService) joinTime(ctx context.Context, n *fsm.Node) int64 {
	if len(n.Keys) == 0 {
		return 0
	}
	at := n.Keys[0].Revision
	if ns, ok := s.joinTimes.Load(at); ok {
		return ns.(int64)
	}
	r, err := s.Past.Record(ctx, at)
	if err != nil {
		return 0
	}
	s.joinTimes.Store(at, r.TimeNS)
	return r.TimeNS
}

// withoutLeader answers from this node's log, and adds the reason why the leader did not answer.
func (s *ClusterService) withoutLeader(ctx context.Context, why error) *varvev1.ClusterStatusResponse {
	view := s.Log.View()
	problem := "there is no leader: everything in force stays in force, but nothing can be appended; " +
		"check that most of the voters run and can reach each other"
	if why != nil {
		problem = fmt.Sprintf("the leader does not answer (%v): everything in force stays in force, but nothing can be appended here; "+
			"check that it runs, and that its port is open", why)
	}
	out := &varvev1.ClusterStatusResponse{
		Cluster:      s.Cluster,
		Revision:     uint64(view.Revision()),
		Partial:      true,
		Problems:     []string{problem},
		Pools:        pools(view),
		ServicePools: servicePools(view),
	}
	voters := map[string]bool{}
	for _, v := range s.Members.Peers.Voters() {
		voters[v.ID] = true
	}
	for n := range view.Nodes() {
		if n.Left {
			continue
		}
		x := member.State{Node: n, Role: member.RoleWorker}
		if voters[n.ServerID] {
			x.Role = member.RoleVoter
			out.Voters++
		}
		if n.ServerID == s.Members.Self {
			x.Report, x.Heard = s.Members.Report(s.Health()), time.Now()
		}
		out.Nodes = append(out.Nodes, s.clusterNode(ctx, &x))
	}
	return out
}

// CreateToken implements ClusterService.
func (s *ClusterService) CreateToken(
	ctx context.Context, req *connect.Request[varvev1.CreateTokenRequest],
) (*connect.Response[varvev1.CreateTokenResponse], error) {
	if err := s.Issuer.Check("let others in"); err != nil {
		return nil, err
	}
	if s.Members.OwnAddress(s.Log.View()) == "" {
		return nil, apierr.FailedPrecondition(
			"no other machine can reach this node: its agent runs with --cluster-address off, or the port is taken; see its log",
		)
	}
	if req.Msg.LifetimeNs < 0 {
		return nil, apierr.Invalid("lifetime: is negative")
	}
	if req.Msg.Worker && req.Msg.Voter {
		return nil, apierr.Invalid("worker, voter: give at most one of them")
	}
	ca := s.Authority.Certificate()
	token, expires, err := s.Members.Admitter.CreateToken(ctx,
		access.ActorFrom(ctx).Proto(), time.Duration(req.Msg.LifetimeNs), !req.Msg.Voter)
	if err != nil {
		return nil, apierr.FromLog(err)
	}
	if err := s.Issuer.Confirm(ctx, membership.Tokens, token.ID, ca); err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.CreateTokenResponse{
		Token:         token.Line(),
		Id:            token.ID,
		Address:       s.Members.OwnAddress(s.Log.View()),
		ExpiresUnixNs: expires.UnixNano(),
	}), nil
}

// ListTokens implements ClusterService.
func (s *ClusterService) ListTokens(
	ctx context.Context, req *connect.Request[varvev1.ListTokensRequest],
) (*connect.Response[varvev1.ListTokensResponse], error) {
	then, err := s.States.At(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	out := &varvev1.ListTokensResponse{At: then.At}
	for c := range membership.Tokens.Valid(then.View, then.AskedNS) {
		out.Tokens = append(out.Tokens, &varvev1.JoinToken{
			Id:            c.ID,
			ExpiresUnixNs: c.ExpiresNS,
			Worker:        c.Worker,
			UsedBy:        member.UsedBy(c),
			Cluster:       c.Role == eventpb.Role_ROLE_FOLLOWER,
		})
	}
	return connect.NewResponse(out), nil
}

// RevokeToken implements ClusterService.
func (s *ClusterService) RevokeToken(
	ctx context.Context, req *connect.Request[varvev1.RevokeTokenRequest],
) (*connect.Response[varvev1.RevokeTokenResponse], error) {
	revision, err := s.Issuer.Revoke(ctx, membership.Tokens, req.Msg.Id)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.RevokeTokenResponse{Revision: revision}), nil
}

// RemoveNode implements ClusterService.
func (s *ClusterService) RemoveNode(
	ctx context.Context, req *connect.Request[varvev1.RemoveNodeRequest],
) (*connect.Response[varvev1.RemoveNodeResponse], error) {
	n, ok := s.Log.View().Node(req.Msg.Name)
	switch {
	case !ok || n.Left:
		return nil, apierr.NotFound("node %q is not in the cluster; `varve node list` shows all nodes%s",
			req.Msg.Name, apierr.NodeHint(s.Log.View(), req.Msg.Name))
	case n.ServerID == s.Members.Self:
		return nil, apierr.FailedPrecondition("node %q cannot remove itself; run the command on another node", req.Msg.Name)
	}
	if voters := s.Members.Peers.Voters(); len(voters) == 1 && voters[0].ID == n.ServerID {
		return nil, apierr.FailedPrecondition("node %q is the only voter; let machines join until there are three voters, then remove it",
			req.Msg.Name)
	}
	if !n.Worker {
		if err := s.awaitQuorumWithout(ctx, n.Name); err != nil {
			return nil, err
		}
	}
	s.saveLastFlows(ctx, n.ServerID)
	r, err := s.Writer.Append(ctx, &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: req.Msg.Name}}})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(&varvev1.RemoveNodeResponse{Revision: uint64(r.Revision)}), nil
}

// saveLastFlows asks a node for its newest flows, since nobody accepts them after its removal. It may be dead or
// hostile, so a failure stops nothing: later answers report the gap.
func (s *ClusterService) saveLastFlows(ctx context.Context, serverID string) {
	ctx, cancel := context.WithTimeout(ctx, fanout.ReachTimeout)
	defer cancel()
	_, _ = s.Members.Peers.Node(serverID).SendLastFlows(ctx, connect.NewRequest(new(varvev1.SendLastFlowsRequest))) // it may be dead
}

// AddNodeRange implements ClusterService.
func (s *ClusterService) AddNodeRange(
	ctx context.Context, req *connect.Request[varvev1.AddNodeRangeRequest],
) (*connect.Response[varvev1.AddNodeRangeResponse], error) {
	r, err := s.Writer.Append(ctx, &eventpb.Event{Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{
		Name: req.Msg.Name, EndpointCidr: req.Msg.EndpointCidr, Ipv6: req.Msg.Ipv6,
	}}})
	if err != nil {
		return nil, apierr.WithHint(err, apierr.NodeHint(s.Log.View(), req.Msg.Name))
	}
	if err := s.Members.Await(ctx, r.Revision); err != nil {
		return nil, err
	}
	out := &varvev1.AddNodeRangeResponse{Revision: uint64(r.Revision)}
	if n, ok := s.Log.View().Node(req.Msg.Name); ok {
		for _, p := range n.EndpointCIDRs {
			out.EndpointCidrs = append(out.EndpointCidrs, p.String())
		}
	}
	return connect.NewResponse(out), nil
}
