package snapshotapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	yamlof "github.com/varve-net/varve/internal/feature/manifest"
	"github.com/varve-net/varve/internal/feature/serving/access"
	"github.com/varve-net/varve/internal/view/recorded"
	"github.com/varve-net/varve/internal/view/undo"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/server/internal/apierr"
)

const (
	// restorePart is the size of the part that one event stages.
	restorePart = 256 << 10
	// maxSnapshotBytes is the largest file that a client may upload.
	maxSnapshotBytes = 1 << 30
	// abandonTimeout is how long removing the staged parts may take.
	abandonTimeout = 10 * time.Second
)

var errRestoring = errors.New("another snapshot is being restored; try again when that is done")

// Restore implements SnapshotService.
func (s *Service) Restore(ctx context.Context, stream *connect.ClientStream[varvev1.RestoreSnapshotRequest]) (*connect.Response[varvev1.RestoreSnapshotResponse], error) {
	source, options, err := s.receive(ctx, stream)
	if err == nil && !options.dryRun {
		err = s.Guard.ConfirmView(ctx)
	}
	if err != nil {
		return nil, err
	}
	r := restoration{dryRun: options.dryRun}
	r.want, r.vouched, err = s.verifySource(ctx, source, options.unverified)
	if r.otherLog = options.otherLog && errors.Is(err, errOtherLog) && r.want.Cluster() == s.Cluster; r.otherLog {
		r.vouched, err = "nobody: it is from another log", nil
	}
	if err != nil {
		return nil, err
	}
	scope := options.scope
	r.whole = !r.otherLog && !scope.GetAll() && len(scope.GetOnly())+len(scope.GetExcept()) == 0
	return s.restoreScope(ctx, r, scope)
}

// RestoreAt implements SnapshotService.
func (s *Service) RestoreAt(ctx context.Context, req *connect.Request[varvev1.RestoreAtRequest]) (*connect.Response[varvev1.RestoreSnapshotResponse], error) {
	if req.Msg.At == "" {
		return nil, apierr.Invalid("at: missing; give a revision or a time")
	}
	if err := access.MayRestore(ctx, req.Msg.DryRun); err != nil {
		return nil, err
	}
	c, err := s.stateToRestore(ctx, req.Msg.At)
	if err != nil {
		return nil, err
	}
	return s.restoreScope(ctx, restoration{want: c.View, vouched: "the log", dryRun: req.Msg.DryRun}, req.Msg.Scope)
}

// restoration is a restore or a revert on its way to the log.
type restoration struct {
	have, want fsm.View
	plan       *undo.Plan
	vouched    string
	// reverts is the last revision that a revert undoes; 0 for a restore.
	reverts log.Revision
	// whole says that snapshot-restored replaces all policies and namespaces. Nodes of every release can read that.
	whole            bool
	otherLog, dryRun bool
	partial          bool // as undo.Revert.Partial
}

// restoreScope restores the objects of r.want that a scope chooses.
func (s *Service) restoreScope(ctx context.Context, r restoration, chosen *varvev1.RestoreScope) (*connect.Response[varvev1.RestoreSnapshotResponse], error) {
	r.have = s.Log.View()
	scope, err := undo.NewScope(chosen.GetAll(), chosen.GetOnly(), chosen.GetExcept(), r.have, r.want)
	if err != nil {
		return nil, apierr.Invalid("scope.%v", err)
	}
	r.plan = undo.NewPlan(r.have, undo.Changes(r.have, r.want), undo.Options{Scope: scope, Kubernetes: s.Workloads != nil && !r.whole || recorded.Log(r.have), OtherLog: r.otherLog})
	for _, c := range r.plan.Changes {
		if set := c.To.GetPolicy(); set != nil && r.otherLog {
			if err := s.checkManifest(c.To.Stream, set); err != nil {
				return nil, err
			}
		}
	}
	return s.carryOut(ctx, r)
}

// carryOut appends the events of a plan, and waits until they are in force.
func (s *Service) carryOut(ctx context.Context, r restoration) (*connect.Response[varvev1.RestoreSnapshotResponse], error) {
	// Only one restore at a time.
	if !s.restoring.TryLock() {
		return nil, connect.NewError(connect.CodeAborted, errRestoring)
	}
	defer s.restoring.Unlock()
	resp := &varvev1.RestoreSnapshotResponse{
		SnapshotRevision: uint64(r.want.Revision()), Revision: uint64(r.have.Revision()), Vouched: r.vouched, Reverts: uint64(r.reverts),
	}
	for _, c := range r.plan.Changes {
		resp.Streams = append(resp.Streams, &varvev1.RestoredStream{Action: c.Action(), Stream: c.Object().Stream})
	}
	for _, c := range r.plan.LeftOut {
		resp.LeftOut = append(resp.LeftOut, &varvev1.LeftOutStream{Action: c.Action(), Stream: c.Object().Stream, Reason: c.Reason})
	}
	resp.KubernetesManifests, resp.KubernetesCommands = r.plan.Kubernetes(r.want, yamlof.OfObject)
	if len(resp.Streams) == 0 {
		return connect.NewResponse(resp), nil
	}
	events, after, err := s.rehearse(access.ActorFrom(ctx), r)
	if err != nil {
		return nil, err
	}
	if resp.Warnings = r.plan.Warnings(r.have, r.want, after); r.dryRun {
		return connect.NewResponse(resp), nil
	}
	revision, err := s.restore(ctx, r, events)
	if err != nil {
		return nil, err
	}
	resp.Restore = events[0].Stream[len("restore/"):]
	resp.Revision = uint64(revision)
	for _, changed := range resp.Streams {
		changed.Revision = resp.Revision
	}
	if err := s.Writer.InForce(ctx, revision); err != nil {
		return nil, err
	}
	return connect.NewResponse(resp), nil
}

func (r restoration) events() []*eventpb.Event {
	id := make([]byte, 16)
	rand.Read(id) // never fails
	if r.whole {
		return r.want.RestoreEvents(hex.EncodeToString(id), restorePart)
	}
	last := r.plan.Event(hex.EncodeToString(id), r.want)
	if last.Reverts = uint64(r.reverts); r.partial {
		last.Restore = undo.PartialPrefix + last.Restore
	}
	return fsm.ObjectEvents(last, restorePart)
}

// rehearse makes the events of a restore, and applies them to a copy of the state. So if the log would reject
// them, or this node's maps are too small, it returns an error before anything is recorded.
func (s *Service) rehearse(actor access.Actor, r restoration) (events []*eventpb.Event, after fsm.View, err error) {
	actor.Role = eventpb.Role_ROLE_RESTORER
	events = r.events()
	state := fsm.Resume(r.have)
	for i, e := range events {
		if events[i], err = s.Writer.EventOf(actor, e); err != nil {
			return nil, after, err
		}
		b, err := log.Marshal(events[i])
		if err != nil {
			return nil, after, r.refused(fmt.Errorf("%s: %w", describePart(e), err))
		}
		_, result, err := state.Apply(b)
		if err != nil {
			return nil, after, connect.NewError(connect.CodeInternal, err)
		}
		if result.Outcome != log.OutcomeApplied {
			return nil, after, r.refused(errors.New(result.Reason))
		}
	}
	after = state.View()
	if r.whole && after.DeclaredDigest() != r.want.DeclaredDigest() {
		return nil, after, connect.NewError(connect.CodeInternal, fmt.Errorf("the restore would give the digest %s, but the file has %s", after.DeclaredDigest(), r.want.DeclaredDigest()))
	}
	if r.otherLog {
		if err := r.plan.CheckAddresses(r.want, after); err != nil {
			return nil, after, r.refused(err)
		}
	}
	return events, after, s.Preflight.State(after)
}

func (r restoration) refused(err error) error {
	switch {
	case r.reverts != 0:
		return apierr.FailedPrecondition("%w: %w", undo.ErrRefused, err)
	case r.whole:
		return apierr.FailedPrecondition("the restore is refused, nothing was changed: %w", err)
	}
	return apierr.FailedPrecondition("the restore is refused, nothing was changed: %w (--except STREAM leaves an object out)", err)
}

// describePart describes a staged part for messages.
func describePart(e *eventpb.Event) string {
	staged := e.GetSnapshotStaged()
	if p := staged.GetPolicies(); len(p) == 1 {
		return "policy " + p[0].GetRef().GetName()
	}
	if o := staged.GetObjects(); len(o) == 1 {
		return o[0].Stream
	}
	return fmt.Sprintf("part %d", staged.GetPart())
}

// restore appends the events: first the parts, and last the event that puts them in force. If there is an
// error, it removes the staged parts, and nothing is in force.
func (s *Service) restore(ctx context.Context, r restoration, events []*eventpb.Event) (log.Revision, error) {
	for i, e := range events {
		last := i == len(events)-1
		if last {
			// Finish even if the client disconnects, so that the result is known.
			ctx = context.WithoutCancel(ctx)
		}
		results, err := s.Log.Append(ctx, e)
		if err == nil && results[0].Outcome == log.OutcomeApplied {
			if last {
				return results[0].Revision, nil
			}
			continue
		}
		if err == nil {
			err = r.refused(fmt.Errorf("rejected at revision %d: %s", results[0].Revision, results[0].Reason))
		} else {
			err = apierr.FromLog(fmt.Errorf("%s of %d: %w", describePart(e), len(events)-1, err))
		}
		if i > 0 {
			s.abandon(ctx, e, err)
		}
		return 0, err
	}
	return 0, nil
}

// abandon removes the parts that were staged before an event failed.
func (s *Service) abandon(ctx context.Context, failed *eventpb.Event, cause error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
	defer cancel()
	name := failed.Stream[len("restore/"):]
	e := &eventpb.Event{
		Actor: failed.Actor, Origin: failed.Origin, Stream: failed.Stream,
		Payload: &eventpb.Event_SnapshotAbandoned{SnapshotAbandoned: &eventpb.SnapshotAbandoned{Restore: name, Reason: truncateReason(apierr.Message(cause))}},
	}
	if _, err := s.Log.Append(ctx, e); err != nil {
		s.Logger.Warn("a failed restore could not be ended; it expires 10 minutes after its last part", "restore", name, "error", err)
	}
}

// maxAbandonReason is the longest reason that is recorded, in bytes.
const maxAbandonReason = 512

func truncateReason(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxAbandonReason)], "")
}

// restoreOptions are the options in the first message of a restore.
type restoreOptions struct {
	dryRun, unverified, otherLog bool
	scope                        *varvev1.RestoreScope
}

// receive reads the uploaded file and checks it.
func (s *Service) receive(ctx context.Context, stream *connect.ClientStream[varvev1.RestoreSnapshotRequest]) (*past.Source, restoreOptions, error) {
	var o restoreOptions
	f, err := os.CreateTemp("", "varve-restore-*")
	if err != nil {
		return nil, o, connect.NewError(connect.CodeInternal, err)
	}
	defer func() { _ = os.Remove(f.Name()) }()
	defer f.Close()
	size := 0
	for stream.Receive() {
		m := stream.Msg()
		o.dryRun, o.unverified = o.dryRun || m.DryRun, o.unverified || m.Unverified
		o.otherLog, o.scope = o.otherLog || m.OtherLog, cmp.Or(o.scope, m.Scope)
		if err := access.MayRestore(ctx, o.dryRun); err != nil {
			return nil, o, err
		}
		if size += len(m.Data); size > maxSnapshotBytes {
			return nil, o, apierr.Invalid("data: more than %d bytes", maxSnapshotBytes)
		}
		if _, err := f.Write(m.Data); err != nil {
			return nil, o, connect.NewError(connect.CodeResourceExhausted, err)
		}
	}
	if err := stream.Err(); err != nil {
		return nil, o, err
	}
	source, err := past.ReadSource(ctx, f.Name())
	switch {
	case errors.Is(err, log.ErrUpgradeNeeded), errors.Is(err, log.ErrCorrupt):
		return nil, o, apierr.Invalid("the file is refused, nothing was changed: %s", hideTempName(err, f.Name()))
	case err != nil:
		return nil, o, apierr.FromPast(ctx, err)
	}
	return source, o, nil
}

// hideTempName replaces the name of the temporary file in an error, because the client does not know it.
func hideTempName(err error, name string) string {
	return strings.NewReplacer("exported file "+name, "the file", "exported log "+name, "the file", name, "the file").Replace(err.Error())
}
