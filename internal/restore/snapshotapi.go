package restore

import (
	"context"
	"fmt"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/fit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// The code in snapshotapi*.go implements SnapshotService: saving and restoring snapshots, and reverting events.

// SnapshotLog is the part of server.Log that this package calls.
type SnapshotLog interface {
	View() fsm.View
	Append(ctx context.Context, group ...*eventpb.Event) ([]log.Result, error)
	Head() (log.Revision, log.Hash)
}

// SnapshotService has the handlers of varve.v1.SnapshotService.
type SnapshotService struct {
	Cluster   string
	Log       SnapshotLog
	Past      *past.Past
	Workloads endpoint.Workloads // nil without an orchestrator
	States    *states.Reader
	Writer    *changes.Writer
	Guard     *middleware.Linearizer
	Fit       *fit.Checker
	Files     *serving.Writer
	Staged    *changes.StagedAppender
	Complete  CompleteRecord
}

// CompleteRecord converts a record of the log, with all the changes that it has made.
type CompleteRecord func(context.Context, log.Record) (*varvev1.Record, error)

// Save implements SnapshotService.
func (s *SnapshotService) Save(
	ctx context.Context, req *connect.Request[varvev1.SaveSnapshotRequest], stream *connect.ServerStream[varvev1.ExportChunk],
) error {
	c, err := s.stateToRestore(ctx, req.Msg.At)
	if err != nil {
		return err
	}
	out := &serving.Chunks{Send: func(b []byte) error { return stream.Send(&varvev1.ExportChunk{Data: b}) }}
	if err := s.Files.WriteState(out, c.View); err != nil {
		return apierr.FromPast(ctx, fmt.Errorf("snapshot of revision %d: %w", c.View.Revision(), err))
	}
	return out.Flush()
}

// stateToRestore is [states.Reader.At], but refuses a time before the log: a restore of that state would delete every object.
func (s *SnapshotService) stateToRestore(ctx context.Context, at string) (*states.State, error) {
	c, err := s.States.At(ctx, at)
	ofPastTime := err == nil && !c.IsCurrent() && c.AskedNS != 0
	if ofPastTime && c.View.Revision() == 0 {
		return nil, apierr.Invalid("at: %s is before the first event of the log; choose a later time, or 0 for an empty snapshot", at)
	}
	return c, err
}
