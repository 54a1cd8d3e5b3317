package nodes

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/log/eventpb"
)

// HandOver implements ClusterService.
func (s *ClusterService) HandOver(
	ctx context.Context, _ *connect.Request[varvev1.HandOverRequest],
) (*connect.Response[varvev1.HandOverResponse], error) {
	err := s.Members.CheckOwners(s.Node)
	if err != nil {
		return nil, err
	}
	moved, withdrawn, err := s.Members.Owners.Relieve(ctx)
	if err != nil {
		return nil, apierr.FailedPrecondition("%w", err)
	}
	return connect.NewResponse(&varvev1.HandOverResponse{Node: s.Node, Moved: uint32(moved), Withdrawn: uint32(withdrawn)}), nil
}

// SpreadAddresses implements ClusterService. The leader plans the moves, and the log has them as the caller's.
func (s *ClusterService) SpreadAddresses(
	ctx context.Context, req *connect.Request[varvev1.SpreadAddressesRequest],
) (*connect.Response[varvev1.SpreadAddressesResponse], error) {
	plan, err := s.planSpread(ctx)
	if err != nil {
		return nil, err
	}
	out := &varvev1.SpreadAddressesResponse{Moves: plan.Moves}
	if req.Msg.DryRun || len(plan.Moves) == 0 {
		return connect.NewResponse(out), nil
	}
	moved := new(eventpb.AddressesMoved)
	for _, m := range plan.Moves {
		i := slices.IndexFunc(moved.Moves, func(x *eventpb.AddressMove) bool { return x.Node == m.To })
		if i < 0 {
			i, moved.Moves = len(moved.Moves), append(moved.Moves, &eventpb.AddressMove{Node: m.To, Reason: plan.Reason})
		}
		a, _ := netip.ParseAddr(m.Address) // the log rejects what is none
		moved.Moves[i].Addresses = append(moved.Moves[i].Addresses, a.AsSlice())
	}
	results, err := s.Writer.AppendAs(ctx, access.ActorFrom(ctx), &eventpb.Event{
		ExpectedRevision: &plan.StreamRevision, Payload: &eventpb.Event_AddressesMoved{AddressesMoved: moved},
	})
	if err != nil {
		return nil, err
	}
	revision := changes.NewestOf(results)
	out.Revision = uint64(revision)
	if err := s.Writer.Enforced(ctx, revision); err != nil {
		return nil, err
	}
	return connect.NewResponse(out), nil
}

func (s *ClusterService) planSpread(ctx context.Context) (*varvev1.PlanSpreadResponse, error) {
	m := s.Members
	leader, _ := m.Leader()
	leader = cmp.Or(leader, m.Peers.Leader())
	if leader == "" || leader == m.Self {
		return m.PlanSpread()
	}
	ctx, cancel := context.WithTimeout(ctx, membership.LeaderTimeout)
	defer cancel()
	r, err := m.Peers.Node(leader).PlanSpread(ctx, connect.NewRequest(&varvev1.PlanSpreadRequest{}))
	if err != nil {
		return nil, connect.NewError(connect.CodeUnavailable, fmt.Errorf("the leader: %s", apierr.Message(err)))
	}
	return r.Msg, nil
}
