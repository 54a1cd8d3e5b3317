package clustermesh

import (
	"cmp"
	"context"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/log/eventpb"
)

var _ varvev1connect.MeetServiceHandler = (*MeshService)(nil)

// Meet implements MeetService.
func (s *MeshService) Meet(ctx context.Context, req *connect.Request[varvev1.MeetRequest]) (*connect.Response[varvev1.MeetResponse],
	error) {
	r := req.Msg
	token, err := trust.ParseToken(r.Token)
	c, ok := s.Log.View().Credential(token.ID)
	isInvitation := err == nil && ok && c.Role == eventpb.Role_ROLE_FOLLOWER
	if !isInvitation || !token.Matches(c.SecretHash[:]) || time.Now().UnixNano() > c.ExpiresNS {
		return nil, s.Members.RefuseToken(s.Node,
			access.Denied("the token is not known, was used, was revoked or has expired; make another one with `varve clustermesh invite`"))
	}
	if err := trust.CheckClock(time.Unix(0, r.TimeUnixNs), time.Now()); err != nil {
		return nil, connect.NewError(connect.CodeFailedPrecondition, err)
	}
	name := cmp.Or(c.Name, r.GetFacts().GetName())
	if name == s.Cluster {
		return nil, apierr.FailedPrecondition("both clusters are called %q; "+
			"invite again with a name for the one that connects (`varve clustermesh invite --as NAME`), "+
			"and add a name for this one to the command that it prints (`--as NAME`)", name)
	}
	if err := checkRanges(s.Log.View(), r.GetFacts().GetRanges()); err != nil {
		return nil, err
	}
	out := &varvev1.MeetResponse{Facts: s.describeCluster(), Called: name}
	if next := s.Log.View().Rotation().New; token.CheckAuthority(next) == nil { // the caller accepts only the token's CA
		out.Facts.Authority = next
	}
	if r.OnlyAsk {
		return connect.NewResponse(out), nil
	}
	_, err = s.connectCluster(ctx, access.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "token:" + token.ID}, name, r.Facts, token.ID)
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(out), nil
}
