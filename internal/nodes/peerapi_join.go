package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// Joiner implements JoinService, which answers machines that have only a token.
type Joiner struct {
	Cluster string
	Node    string
	Log     PeerLog
	Past    *past.Past
	Members *membership.Node
	Logger  *slog.Logger
}

var _ varvev1connect.JoinServiceHandler = (*Joiner)(nil)

// Join implements JoinService.
func (s *Joiner) Join(ctx context.Context, req *connect.Request[varvev1.JoinRequest]) (*connect.Response[varvev1.JoinResponse], error) {
	r, m := req.Msg, s.Members
	token, err := m.Admitter.Token(r.Token)
	if r.NodeToken != "" {
		token, err = m.Admitter.NodeToken(ctx, r.NodeToken, r.Node)
	} else if err != nil {
		return nil, s.Members.RefuseToken(s.Node, access.Denied("%w", err))
	}
	if err != nil {
		return nil, connect.NewError(connect.CodePermissionDenied, err)
	}
	if err := upgrade.AdmitNode(s.Log.View(), r.Version, r.Vocabulary); err != nil {
		return nil, connect.NewError(connect.CodeFailedPrecondition, err)
	}
	out := &varvev1.JoinResponse{Cluster: s.Cluster}
	out.Authority, _ = m.Authorities()
	if r.AskVoters {
		out.Peers = peersProto(slices.DeleteFunc(m.Peers.Voters(), func(p member.Peer) bool { return p.Address == "" }))
		return connect.NewResponse(out), nil
	}
	leader, leads := m.Leader()
	if !leads {
		out.Peers = peersProto(slices.DeleteFunc(m.Peers.Voters(), func(p member.Peer) bool { return p.ID != leader }))
		return connect.NewResponse(out), nil
	}
	n, known := s.Log.View().NodeByServer(r.ServerId)
	known = known && n.Name == r.Node
	asked := member.JoinRequest{
		Node: r.Node, PublicKey: r.PublicKey, PeerAddress: r.PeerAddress, Ranges: r.EndpointCidrs,
		Version: r.Version, Zone: r.Zone, Worker: r.Worker, Time: time.Unix(0, r.TimeUnixNs), Cluster: r.Cluster, NodeToken: r.NodeToken,
	}
	switch {
	case r.NodeToken != "" && known && r.ServerId != m.Self:
		return s.keep(ctx, r, out)
	case r.NodeToken != "" || r.ServerId == "":
		out.Certificate, err = m.Admitter.Admit(ctx, asked, token)
	case !known:
		err = fmt.Errorf(
			"this cluster does not have the node %s of the copy; to join as a new node, add --reset, which disconnects its containers", r.Node,
		)
	default:
		if err = trust.CheckClock(time.Unix(0, r.TimeUnixNs), time.Now()); err == nil {
			err = cmp.Or(member.CheckUnused(token, asked), mayStandIn(ctx, m.Admitter, n, token))
		}
		if err == nil {
			err = m.Admitter.Use(ctx, token, asked)
		}
		if err == nil {
			s.Logger.Warn("a machine continues a node from a copy", "node", n.Name, "address", r.PeerAddress, "token", token.ID)
			return s.keep(ctx, r, out)
		}
	}
	switch {
	case errors.Is(err, raftlog.ErrStalled):
		return nil, connect.NewError(connect.CodeUnavailable, err)
	// the machine tries another node
	case errors.Is(err, log.ErrNotLeader), errors.Is(err, log.ErrUncertain), errors.Is(err, member.ErrAskAgain):
		return connect.NewResponse(out), nil
	case err != nil:
		return nil, connect.NewError(connect.CodeFailedPrecondition, err)
	}
	out.Peers = peersProto(m.Coordinator.Peers())
	out.Certificate, out.Authority = m.Admitter.Authority.WithIssuers(out.Certificate)
	return connect.NewResponse(out), nil
}

// mayStandIn returns nil if a machine with a token may continue a node from a copy. The token must be one with which the
// machine could also replace the node, and must give all rights that the node has.
func mayStandIn(ctx context.Context, g *member.Admitter, n *fsm.Node, token *fsm.Credential) error {
	if token.Revision <= n.Revision {
		return fmt.Errorf("the token is older than the last change of node %s; create another one with `varve token create`", n.Name)
	}
	if token.Worker && !n.Worker {
		return fmt.Errorf("the token is only for workers, but node %s may vote; create one with `varve token create --voter`", n.Name)
	}
	gone, err := g.AwaitSilence(ctx, n.ServerID)
	if err == nil && !gone {
		return fmt.Errorf("node %s still runs at %s; stop its agent there, or this one", n.Name, n.PeerAddress)
	}
	return err
}

// keep gives a node a certificate for the id that it has. The node comes from an older epoch, or from a copy without keys.
func (s *Joiner) keep(
	ctx context.Context, r *varvev1.JoinRequest, out *varvev1.JoinResponse,
) (_ *connect.Response[varvev1.JoinResponse], err error) {
	out.Certificate, err = s.Members.Admitter.IssueCertificate(r.ServerId, r.PublicKey, r.PeerAddress)
	if err != nil {
		return nil, connect.NewError(connect.CodeFailedPrecondition, err)
	}
	out.Certificate, out.Authority = s.Members.Admitter.Authority.WithIssuers(out.Certificate)
	end := member.Report{Revision: log.Revision(r.Revision)}
	copy(end.Chain[:], r.Chain)
	out.Kept, out.Diverged, out.Peers = true, hasOtherEvents(ctx, s.Members, s.Past, &end), peersProto(s.Members.Coordinator.Peers())
	return connect.NewResponse(out), nil
}
