package server

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/feature/subscription"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/policy"
)

type logService struct{ *Server }

func (s logService) Append(ctx context.Context, req *connect.Request[varvev1.AppendRequest]) (*connect.Response[varvev1.AppendResponse], error) {
	events, err := s.group(ctx, req.Msg)
	if err != nil {
		return nil, err
	}
	results, err := s.Log.Append(ctx, events...)
	if err != nil {
		return nil, appendError(err)
	}
	s.checkRepeats(ctx, events, results)
	resp := &varvev1.AppendResponse{}
	resp.Results, resp.Head = resultsProto(results)
	return connect.NewResponse(resp), nil
}

// group returns the events of one atomic request.
func (s logService) group(ctx context.Context, req *varvev1.AppendRequest) ([]*eventpb.Event, error) {
	if len(req.Events) == 0 {
		return nil, invalid("events: empty; give at least one")
	}
	if (req.Session == 0) != (req.SessionSeq == 0) {
		return nil, invalid("session_seq: %d in session %d; give both, from 1, or none", req.SessionSeq, req.Session)
	}
	session, err := s.sessionFor(ctx, req.Session)
	if err != nil {
		return nil, err
	}
	events := make([]*eventpb.Event, len(req.Events))
	for i, e := range req.Events {
		// Keep only the fields that a client may set.
		e = &eventpb.Event{Payload: e.GetPayload(), RequestId: e.GetRequestId(), ExpectedRevision: e.ExpectedRevision}
		if req.Session != 0 {
			e.Session, e.SessionSeq = session, req.SessionSeq+uint64(i)
		}
		if err := s.fillPolicy(e.GetPolicySet()); err != nil {
			return nil, fieldError(i, err)
		}
		if events[i], err = s.event(ctx, e); err != nil {
			return nil, fieldError(i, err)
		}
	}
	if err := s.checkNumbers(ctx, events); err != nil {
		return nil, err
	}
	return events, s.preflightDelegate(ctx, events)
}

func resultsProto(results []log.Result) (out []*varvev1.AppendResult, head uint64) {
	out = make([]*varvev1.AppendResult, len(results))
	for i, r := range results {
		out[i] = &varvev1.AppendResult{Outcome: varvev1.Outcome(r.Outcome), Revision: uint64(r.Revision), Reason: r.Reason, Rejection: uint32(r.Rejection)}
		head = max(head, uint64(r.Head))
	}
	return out, head
}

// fillPolicy compiles the rules of a policy from its manifest. If the client has also sent rules, they must
// be the same, because users see only the manifest. Without a manifest, users see the rules themselves.
func (s logService) fillPolicy(set *eventpb.PolicySet) error {
	if set == nil || set.Manifest == "" {
		return nil
	}
	policies, warnings, err := policy.Parse("manifest", []byte(set.Manifest), policy.Options{Cluster: s.Cluster})
	if err != nil {
		return policyError(err)
	}
	if slices.ContainsFunc(warnings, func(w policy.Warning) bool { return w.Path == input.PassedOverPath }) {
		return invalid("policy_set.manifest: has objects that are no policies; give only the policy")
	}
	if len(policies) != 1 {
		return invalid("policy_set.manifest: %d documents; append one event for each", len(policies))
	}
	written := policies[0].Set
	if set.Ref != nil && !proto.Equal(set.Ref, written.Ref) {
		return invalid("policy_set.ref: differs from the manifest's kind, namespace and name; leave it out")
	}
	if len(set.Specs) > 0 && !slices.EqualFunc(set.Specs, written.Specs, func(a, b *eventpb.PolicySpec) bool { return proto.Equal(a, b) }) {
		return invalid("policy_set.specs: differ from the rules in the manifest; send only one of the two")
	}
	proto.Reset(set)
	proto.Merge(set, written)
	return nil
}

// fieldError adds the number of the event in its group to an error.
func fieldError(i int, err error) error {
	code := connect.CodeOf(err)
	out := connect.NewError(code, fmt.Errorf("events[%d]: %s", i, message(err)))
	if ce := asConnect(err); ce != nil {
		for _, d := range ce.Details() {
			out.AddDetail(d)
		}
	}
	return out
}

// streamError returns errors of the client's stream unchanged, and gives all others a code.
func streamError(err error) error {
	if err == nil || asConnect(err) != nil {
		return err
	}
	if errors.Is(err, history.ErrNotFetched) {
		return connect.NewError(connect.CodeUnavailable, err)
	}
	if errors.Is(err, log.ErrCorrupt) || errors.Is(err, log.ErrUpgradeNeeded) {
		return connect.NewError(connect.CodeDataLoss, err)
	}
	return appendError(err)
}

func newFilter(f *varvev1.Filter) (subscription.Filter, error) {
	keep, err := subscription.NewFilter(f)
	if err != nil {
		return keep, invalid("%w", err)
	}
	return keep, nil
}

// Verify checks the log on disk, and compares the result with the current state.
func (s logService) Verify(ctx context.Context, req *connect.Request[varvev1.VerifyRequest]) (*connect.Response[varvev1.VerifyResponse], error) {
	if s.Log.History() == nil {
		return nil, failedPrecondition("only parts of the archive were fetched; run `varve log verify`")
	}
	if err := s.awaitWitnessed(ctx, req.Msg.Witnesses); err != nil {
		return nil, err
	}
	if err := s.whenFetched(ctx, func() error { return s.checkFetched(1, math.MaxUint64) }); err != nil {
		return nil, err
	}
	began := time.Now()
	view := s.Log.View()
	last, chain, digest := view.Revision(), view.Chain(), view.Digest()
	if s.Archive { // an archive may lack records that are needed to compute the state
		last, chain = s.Log.Head()
	}
	v, err := s.Past.Verify(ctx, s.Log.History(), last)
	resp := &varvev1.VerifyResponse{
		First: uint64(v.First), Last: uint64(v.Last), Chain: chain[:], StateDigest: digest[:],
		Checkpoints: uint64(v.Checkpoints), ReplayedFrom: uint64(v.From), ReplayNanoseconds: uint64(time.Since(began)),
	}
	if !v.Digest.IsZero() {
		resp.ReplayDigest = v.Digest[:]
	}
	var corrupt *log.CorruptError
	switch {
	case ctx.Err() != nil:
		return nil, appendError(ctx.Err())
	case errors.Is(err, history.ErrNotFetched):
		return nil, streamError(err)
	case errors.As(err, &corrupt):
		resp.BadRevision, resp.Problem = uint64(corrupt.Revision), corrupt.What
	case errors.Is(err, history.ErrLeftOut):
		// A filtered export: its chain can be verified, but no state can be computed.
	case err != nil:
		return nil, pastError(ctx, err)
	case v.Chain != chain:
		resp.BadRevision, resp.Problem = uint64(v.Last), fmt.Sprintf("the records have the chain value %s, the state has %s", v.Chain, chain)
	case v.Digest != digest && v.Last > 0:
		resp.BadRevision, resp.Problem = uint64(v.Last), fmt.Sprintf("a replay gives the state digest %s, the current state has %s", v.Digest, digest)
	}
	if segments, err := s.Log.History().Segments(); err == nil {
		for _, seg := range segments {
			resp.Bytes += uint64(seg.Bytes)
		}
	}
	if resp.Testimonies, err = s.checkWitnesses(ctx, req.Msg.Witnesses); err != nil {
		return nil, err
	}
	if h := s.Log.History(); h.Exported() != nil && resp.Problem == "" {
		resp.File = new(varvev1.FileSignature)
		switch signed, err := past.SignedBy(h); {
		case err != nil:
			resp.Problem = err.Error()
		case signed != nil:
			resp.File.Head = headProto(signed)
		}
	}
	return connect.NewResponse(resp), nil
}
