package logapi

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// Subscribe implements LogService.
func (s *Service) Subscribe(
	ctx context.Context, req *connect.Request[varvev1.SubscribeRequest], stream *connect.ServerStream[varvev1.Record],
) error {
	epoch := func() uint64 { return s.Log.View().Recovery().Epoch }
	var sub subscription.Subscription
	err := s.whenFetched(ctx, func() (err error) {
		sub, err = s.subscription(ctx, req.Msg)
		return err
	})
	if req.Msg.Marks {
		sub.Epoch = epoch
		stream.ResponseHeader().Set(socket.EpochHeader, strconv.FormatUint(epoch(), 10))
		stream.ResponseHeader().Set(api.NodeHeader, s.Node)
	}
	if err != nil {
		return err
	}
	if s.Members != nil && isOldFollower(req, sub.Filter) {
		defer s.Members.OldFollowers.Add(access.ActorFrom(ctx).Name)()
	}
	// Sending the header tells the client that the subscription is active.
	out := newRecordStream(ctx, stream)
	if err := errors.Join(out.Send(nil), out.Flush()); err != nil {
		return err
	}
	return s.subscriptionError(sub.After, sub.Run(ctx, out))
}

// isOldFollower reports whether a request comes from api.Follow of another release, and asks for all records.
func isOldFollower(req *connect.Request[varvev1.SubscribeRequest], keep subscription.Filter) bool {
	follows := keep.All() && (req.Msg.Marks || len(req.Msg.AfterChain) > 0)
	isOther := req.Header().Get(socket.VocabularyHeader) != log.CurrentVocabulary().ID()
	return isGo(req.Header()) && follows && isOther
}

// subscriptionError converts the error of a subscription that began after a revision.
func (s *Service) subscriptionError(after log.Revision, err error) error {
	switch {
	case errors.Is(err, subscription.ErrNoLeader), errors.Is(err, history.ErrNotFetched):
		return connect.NewError(connect.CodeUnavailable, err)
	case errors.Is(err, log.ErrCompacted):
		err = fmt.Errorf("after: %d, but the oldest record in the log is %d; those between were deleted, so read them from an archive, "+
			"and go on from there or without after and after_chain: %w", after, s.Log.First(), err)
	}
	return apierr.FromStream(err)
}

// subscription checks a request, and finds where it begins.
func (s *Service) subscription(
	ctx context.Context, req *varvev1.SubscribeRequest,
) (sub subscription.Subscription, err error) {
	sub = subscription.Subscription{Log: s.Log, After: log.Revision(req.After), Lost: s.Members.CheckLeader, Lacks: s.lacks}
	sub.Filter, err = s.newFilter(req.Filter)
	if err != nil {
		return sub, err
	}
	head, _ := s.Log.Head()
	switch oldest := max(s.oldest(), 1); {
	case req.Tail != nil && *req.Tail == 0:
		sub.After = head
	case req.Tail != nil:
		oldest, err = s.tailStart(ctx, oldest, head, *req.Tail, sub.Filter)
		if err != nil {
			return sub, err
		}
		fallthrough
	case sub.After == 0 && (!req.Marks || len(req.AfterChain) == 0): // a mark of the empty log is a position too
		sub.After = oldest - 1
		if err := s.checkFetched(oldest, s.Log.First()-1); err != nil { // where the history will begin is not known yet
			return sub, err
		}
	default:
		if err := s.CheckResume(ctx, sub.After, req.AfterChain); err != nil {
			return sub, err
		}
	}
	if req.Marks { // a subscription without marks waits for a later revision
		if err := s.awaitPosition(ctx, sub.After); err != nil {
			return sub, err
		}
		if head, _ := s.Log.Head(); sub.After > head {
			return sub, apierr.FailedPrecondition(
				"after: %d, but the log ends at revision %d; you have read another log, so begin again with after: 0", sub.After, head,
			)
		}
		if chain, err := s.Past.ChainAt(ctx, sub.After); err == nil { // the record may be deleted
			sub.Chain = &chain
		}
	}
	return sub, nil
}

// lacks returns an error if the node does not have a committed record yet.
func (s *Service) lacks(ctx context.Context, revision log.Revision) error {
	if err := s.Log.Read(ctx, revision, revision, func(log.Record) error { return nil }); errors.Is(err, history.ErrNotFetched) {
		return err
	}
	return nil
}
