package endpoint

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// authorHeader names the user for whom a node forwards a change.
	authorHeader = "Varve-Author"
	// forwardTimeout lets the endpoint's node append the event, and then put it in force.
	forwardTimeout = time.Minute
)

type client = varvev1connect.EndpointServiceClient

// change makes a change at the endpoint's node, since only that node may append the event. It calls local if that is
// this node, and otherwise sends the request there with remote. A request from a node is never sent on.
func change[Q, A any](
	ctx context.Context, s *Service, ref fsm.EndpointRef, req *connect.Request[Q],
	local func(author string) error,
	remote func(client, context.Context, *connect.Request[Q]) (*connect.Response[A], error),
) (*varvev1.Endpoint, error) {
	author, err := s.author(ctx, req.Header())
	if err != nil {
		return nil, err
	}
	if err := s.confirmUnlessLocal(ctx, ref); err != nil {
		return nil, err
	}
	ep, ok := s.Log.View().Endpoint(ref)
	forwards := s.OtherNodes != nil && fanout.AsksAll(ctx)
	if !ok || ep.Node == s.Node || !forwards {
		if err := local(author); err != nil {
			return nil, endpointError(err)
		}
		return s.endpoint(ref)
	}

	owner, err := s.reach(ctx, ep)
	if err != nil {
		return nil, err
	}
	forwarded := connect.NewRequest(req.Msg)
	forwarded.Header().Set(authorHeader, connect.EncodeBinaryHeader([]byte(author)))
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	resp, err := remote(owner, ctx, forwarded)
	if err != nil {
		return nil, forwardError(ep, err)
	}
	// The caller's next command at this node must see the change.
	changed := resp.Any().(interface{ GetEndpoint() *varvev1.Endpoint }).GetEndpoint()
	return changed, s.Writer.Enforced(ctx, log.Revision(changed.GetRevision()))
}

// ifSeen makes a change fail if the endpoint has changed after a revision. With 0 it never fails.
func (s *Service) ifSeen(ref fsm.EndpointRef, seen uint64, local func(author string) error) func(author string) error {
	return func(author string) error {
		if ep, ok := s.Log.View().Endpoint(ref); ok && seen != 0 && uint64(ep.Revision) > seen {
			return apierr.ChangedSince("endpoint/"+ref.String(), seen)
		}
		return local(author)
	}
}

// author returns the name for the event. For a forwarded change, that is the user and the node that the user has called.
func (s *Service) author(ctx context.Context, h http.Header) (string, error) {
	actor := access.ActorFrom(ctx)
	if actor.Role != eventpb.Role_ROLE_NODE {
		return actor.Name, nil
	}
	from, ok := s.Log.View().NodeByServer(actor.ID)
	if !ok || s.Members.IsWorker(from) {
		return "", access.Denied("a node that never votes may not change the endpoints of node %s", s.Node)
	}
	user, err := connect.DecodeBinaryHeader(h.Get(authorHeader))
	if err != nil || len(user) == 0 {
		return "", apierr.Invalid("%s: a node must name the user, in base64", authorHeader)
	}
	return fmt.Sprintf("%s,via=%s", user, from.Name), nil
}

// reach returns a client for the node of an endpoint. It sends a read first, so that a silent node causes no doubt
// whether it has made the change.
func (s *Service) reach(ctx context.Context, ep *fsm.Endpoint) (client, error) {
	if self, ok := s.Log.View().Node(s.Node); ok && s.Members.IsWorker(self) {
		return nil, s.Access.NeedVoterError(fmt.Sprintf("endpoint %s: is on node %s, and this node never votes", ep.Ref, ep.Node))
	}
	others := s.OtherNodes.Targets(ctx)
	i := slices.IndexFunc(others, func(n fanout.Node) bool { return n.Name == ep.Node })
	if i < 0 {
		return nil, apierr.FailedPrecondition("endpoint %s: its node %s has no address for other nodes; run the command there",
			ep.Ref, ep.Node)
	}
	owner := varvev1connect.NewEndpointServiceClient(others[i].HTTP, others[i].URL)
	ctx, cancel := context.WithTimeout(ctx, fanout.ReachTimeout)
	defer cancel()
	_, err := owner.Get(ctx, connect.NewRequest(&varvev1.GetEndpointRequest{Namespace: ep.Ref.Namespace, Name: ep.Ref.Name}))
	if err != nil && !connect.IsWireError(err) {
		silent := connect.NewError(connect.CodeUnavailable, fmt.Errorf(
			"endpoint %s: nothing was changed: its node %s does not answer: %s; start its agent, or run the command there",
			ep.Ref, ep.Node, apierr.Message(err)))
		silent.Meta().Set(socket.UnchangedHeader, "true")
		return nil, silent
	}
	return owner, nil
}

// forwardError explains an error of the endpoint's node. It keeps only code and text: details would tell the client
// to call other servers, and that node may be less trusted.
func forwardError(ep *fsm.Endpoint, err error) error {
	switch code := connect.CodeOf(err); {
	case !connect.IsWireError(err):
		return connect.NewError(connect.CodeUnavailable, fmt.Errorf(
			"endpoint %s: its node %s has stopped answering, and may have made the change: %s; repeat the command",
			ep.Ref, ep.Node, apierr.Message(err)))
	case code == connect.CodePermissionDenied:
		return apierr.FailedPrecondition("endpoint %s: its node takes no changes from other nodes, as in older releases (%s); "+
			"upgrade it, or run the command on node %s", ep.Ref, apierr.Message(err), ep.Node)
	default:
		return connect.NewError(code, errors.New(apierr.Message(err)))
	}
}
