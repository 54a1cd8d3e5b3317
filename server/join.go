package server

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// joinService answers machines that have only a token.
type joinService struct{ *Server }

var _ varvev1connect.JoinServiceHandler = joinService{}

func (s joinService) Join(ctx context.Context, req *connect.Request[varvev1.JoinRequest]) (*connect.Response[varvev1.JoinResponse], error) {
	r, m := req.Msg, s.Members
	token, err := m.Admitter.Token(r.Token)
	if r.NodeToken != "" {
		token, err = m.Admitter.NodeToken(ctx, r.NodeToken, r.Node)
	}
	if err != nil {
		return nil, connect.NewError(connect.CodePermissionDenied, err)
	}
	out := &varvev1.JoinResponse{Cluster: s.Cluster, Authority: m.Root}
	if r.AskVoters {
		out.Peers = peersProto(slices.DeleteFunc(m.Peers.Voters(), func(p member.Peer) bool { return p.Address == "" }))
		return connect.NewResponse(out), nil
	}
	leader, leads := m.leader()
	if !leads {
		out.Peers = peersProto(slices.DeleteFunc(m.Peers.Voters(), func(p member.Peer) bool { return p.ID != leader }))
		return connect.NewResponse(out), nil
	}
	if n, ok := s.Log.View().NodeByServer(r.ServerId); ok && r.NodeToken != "" && n.Name == r.Node && r.ServerId != m.Self {
		return s.keep(ctx, r, out)
	}
	out.Certificate, err = m.Admitter.Admit(ctx, member.JoinRequest{
		Node: r.Node, PublicKey: r.PublicKey, PeerAddress: r.PeerAddress, Ranges: r.EndpointCidrs,
		Version: r.Version, Zone: r.Zone, Worker: r.Worker, Time: time.Unix(0, r.TimeUnixNs), Cluster: r.Cluster,
	}, token)
	switch {
	case errors.Is(err, raftlog.ErrStalled):
		return nil, connect.NewError(connect.CodeUnavailable, err)
	case errors.Is(err, log.ErrNotLeader), errors.Is(err, log.ErrUncertain), errors.Is(err, member.ErrAskAgain): // the machine tries another node
		return connect.NewResponse(out), nil
	case err != nil:
		return nil, connect.NewError(connect.CodeFailedPrecondition, err)
	}
	out.Peers = peersProto(m.Coordinator.Peers())
	return connect.NewResponse(out), nil
}

// keep gives a node of an older epoch a certificate for the id that it has. The orchestrator has confirmed its name.
func (s joinService) keep(ctx context.Context, r *varvev1.JoinRequest, out *varvev1.JoinResponse) (_ *connect.Response[varvev1.JoinResponse], err error) {
	if out.Certificate, err = s.Members.Admitter.IssueCertificate(r.ServerId, r.PublicKey, r.PeerAddress); err != nil {
		return nil, connect.NewError(connect.CodeFailedPrecondition, err)
	}
	end := member.Report{Revision: log.Revision(r.Revision)}
	copy(end.Chain[:], r.Chain)
	out.Kept, out.Diverged, out.Peers = true, peersService(s).hasOtherEvents(ctx, &end), peersProto(s.Members.Coordinator.Peers())
	return connect.NewResponse(out), nil
}

// ServeJoins answers machines that want to join, and clusters that want to connect, until ctx ends. l must accept the
// TLS connections that have negotiated the protocol port.Join.
func (s *Server) ServeJoins(ctx context.Context, l net.Listener) error {
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewJoinServiceHandler(joinService{s}, connect.WithReadMaxBytes(maxJoinBytes)))
	mux.Handle(varvev1connect.NewMeetServiceHandler(meetService{s}, connect.WithReadMaxBytes(maxJoinBytes)))
	h := &http.Server{Handler: logPanics(mux, s.Logger), ReadHeaderTimeout: 10 * time.Second}
	return ServeHTTP(ctx, h, hideTLSListener{l})
}

// maxJoinBytes is the size limit for a request to join, since anybody can send one.
const maxJoinBytes = 64 << 10

// hideTLSListener hides that the connections use TLS. Otherwise package http would look for a function for their TLS
// protocol, instead of serving them.
type hideTLSListener struct{ net.Listener }

func (l hideTLSListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return hideTLSConn{c}, nil
}

type hideTLSConn struct{ net.Conn }
