// Package logapi implements LogService: appending, reading, following, exporting and verifying the log.
package logapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/fit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
)

// Log is the part of server.Log that this package calls.
type Log interface {
	View() fsm.View
	Append(ctx context.Context, group ...*eventpb.Event) ([]log.Result, error)
	Propose(ctx context.Context, group ...*eventpb.Event) (log.Pending, error)
	Head() (log.Revision, log.Hash)
	First() log.Revision
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
	Subscribe(ctx context.Context, after log.Revision, fn func(log.Record) error) error
	History() *history.History
}

// Signer is the part of server.Signer that this package calls.
type Signer interface {
	Head(ctx context.Context) (*witness.Head, error)
}

// Service implements LogService.
type Service struct {
	Cluster       string
	Node          string
	Version       string
	Archive       bool          // the server answers from an archive
	FetchPatience time.Duration // how long a call waits for records that the node is fetching from other nodes
	Log           Log
	Past          *past.Past
	Signer        Signer           // nil: the server signs nothing
	Members       *membership.Node // nil for an archive
	States        *states.Reader
	Writer        *changes.Writer
	Fit           *fit.Checker
	Witnesses     *witnesses.Checker
	Files         *serving.Writer
	Backups       backup.LastBackupFolder // empty: the server records none
	Logger        *slog.Logger

	lost            lostPositions
	recordingBackup sync.Mutex
}

// Append implements LogService.
func (s *Service) Append(
	ctx context.Context, req *connect.Request[varvev1.AppendRequest],
) (*connect.Response[varvev1.AppendResponse], error) {
	events, err := s.group(ctx, req.Msg)
	if err != nil {
		return nil, err
	}
	results, err := s.Log.Append(ctx, events...)
	if err != nil {
		return nil, apierr.FromLog(err)
	}
	s.checkRepeats(ctx, events, results)
	resp := &varvev1.AppendResponse{}
	resp.Results, resp.Head = convert.Results(results)
	return connect.NewResponse(resp), nil
}

// group returns the events of one atomic request.
func (s *Service) group(ctx context.Context, req *varvev1.AppendRequest) ([]*eventpb.Event, error) {
	if len(req.Events) == 0 {
		return nil, apierr.Invalid("events: empty; give at least one")
	}
	if len(req.Events) > changes.MaxGroupEvents {
		return nil, connect.NewError(connect.CodeOutOfRange,
			fmt.Errorf("events: %d; a group has at most %d, so send several groups", len(req.Events), changes.MaxGroupEvents))
	}
	if (req.Session == 0) != (req.SessionSeq == 0) {
		return nil, apierr.Invalid("session_seq: %d in session %d; give both, from 1, or none", req.SessionSeq, req.Session)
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
		if err := s.Writer.FillPolicy(e.GetPolicySet()); err != nil {
			return nil, fieldError(i, err)
		}
		events[i], err = s.Writer.Event(ctx, e)
		if err != nil {
			return nil, fieldError(i, err)
		}
	}
	if err := s.checkNumbers(ctx, events); err != nil {
		return nil, err
	}
	return events, s.checkFit(ctx, events)
}

// fieldError adds the number of the event in its group to an error.
func fieldError(i int, err error) error {
	code := connect.CodeOf(err)
	out := connect.NewError(code, fmt.Errorf("events[%d]: %s", i, apierr.Message(err)))
	if ce := apierr.As(err); ce != nil {
		for _, d := range ce.Details() {
			out.AddDetail(d)
		}
	}
	return out
}

func (s *Service) newFilter(f *varvev1.Filter) (subscription.Filter, error) {
	keep, err := subscription.NewFilter(f)
	if err != nil {
		return keep, apierr.Invalid("%w", err)
	}
	keep.States = s.Past
	return keep, nil
}

// isGo reports whether a request may come from package api.
func isGo(header http.Header) bool {
	return strings.HasPrefix(header.Get("User-Agent"), "connect-go/") || strings.HasPrefix(header.Get("User-Agent"), "grpc-go-connect/")
}

// Verify checks the log on disk, and compares the result with the current state.
func (s *Service) Verify(
	ctx context.Context, req *connect.Request[varvev1.VerifyRequest],
) (*connect.Response[varvev1.VerifyResponse], error) {
	if s.Log.History() == nil {
		return nil, apierr.FailedPrecondition("only parts of the archive were fetched; run `varve log verify`")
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
		return nil, apierr.FromLog(ctx.Err())
	case errors.Is(err, history.ErrNotFetched):
		return nil, apierr.FromStream(err)
	case errors.As(err, &corrupt):
		resp.BadRevision, resp.Problem = uint64(corrupt.Revision), corrupt.What
	case errors.Is(err, history.ErrLeftOut):
		// A filtered export: its chain can be verified, but no state can be computed.
	case err != nil:
		return nil, apierr.FromPast(ctx, err)
	case v.Chain != chain:
		resp.BadRevision, resp.Problem = uint64(v.Last), fmt.Sprintf("the records have the chain value %s, the state has %s", v.Chain, chain)
	case v.Digest != digest && v.Last > 0:
		resp.BadRevision, resp.Problem = uint64(v.Last), fmt.Sprintf("a replay gives the state digest %s, the current state has %s",
			v.Digest, digest)
	}
	if segments, err := s.Log.History().Segments(); err == nil { // only for the size
		for _, seg := range segments {
			resp.Bytes += uint64(seg.Bytes)
		}
	}
	resp.Testimonies, err = s.Witnesses.Check(ctx, req.Msg.Witnesses)
	if err != nil {
		return nil, err
	}
	if h := s.Log.History(); h.Exported() != nil && resp.Problem == "" {
		resp.File = new(varvev1.FileSignature)
		switch signed, err := past.SignedBy(h); {
		case err != nil:
			resp.Problem = err.Error()
		case signed != nil:
			resp.File.Head = convert.Head(signed)
		}
	}
	return connect.NewResponse(resp), nil
}
