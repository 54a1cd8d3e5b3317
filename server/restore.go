package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/past"
)

const (
	// restorePart is the size of the part that one event stages.
	restorePart = 256 << 10
	// maxSnapshotBytes is the largest file that a client may upload.
	maxSnapshotBytes = 1 << 30
	// abandonTimeout is how long removing the staged parts may take.
	abandonTimeout = 10 * time.Second
)

var (
	errMayNotRestore = errors.New("you may not restore a snapshot: run as root, join the group that the agent's --restore-group names, or call with a certificate of a restorer; you may use --dry-run")
	errNoRestorer    = errors.New("role: only somebody who may restore snapshots can give this right to others; run as root, or ask a restorer")
	errRestoring     = errors.New("another snapshot is being restored; try again when that is done")
)

// Restore implements SnapshotService.
func (s snapshotService) Restore(ctx context.Context, stream *connect.ClientStream[varvev1.RestoreSnapshotRequest]) (*connect.Response[varvev1.RestoreSnapshotResponse], error) {
	source, options, err := s.receive(ctx, stream)
	if err != nil {
		return nil, err
	}
	want, vouched, err := s.verifySource(ctx, source, options.unverified)
	if err != nil {
		return nil, err
	}
	// Only one restore at a time.
	if !s.restoring.TryLock() {
		return nil, connect.NewError(connect.CodeAborted, errRestoring)
	}
	defer s.restoring.Unlock()
	have := s.Log.View()
	resp := &varvev1.RestoreSnapshotResponse{
		SnapshotRevision: uint64(want.Revision()), Streams: differences(have, want), Revision: uint64(have.Revision()), Vouched: vouched,
	}
	if len(resp.Streams) == 0 {
		return connect.NewResponse(resp), nil
	}
	events, err := s.planRestore(ActorFrom(ctx), have, want)
	if err != nil || options.dryRun {
		return connect.NewResponse(resp), err
	}
	revision, err := s.restore(ctx, events)
	if err != nil {
		return nil, err
	}
	resp.Restore = events[0].Stream[len("restore/"):]
	resp.Revision = uint64(revision)
	for _, r := range resp.Streams {
		r.Revision = resp.Revision
	}
	if err := s.inForce(ctx, revision); err != nil {
		return nil, err
	}
	return connect.NewResponse(resp), nil
}

// planRestore makes the events of a restore, and applies them to a copy of the state. So if the log would reject
// them, or this node's maps are too small, it returns an error before anything is recorded.
func (s snapshotService) planRestore(actor Actor, have, want fsm.View) ([]*eventpb.Event, error) {
	id := make([]byte, 16)
	rand.Read(id) // never fails
	actor.Role = eventpb.Role_ROLE_RESTORER
	events := want.RestoreEvents(fmt.Sprintf("%x", id), restorePart)
	state := fsm.Resume(have)
	for i, e := range events {
		var err error
		if events[i], err = s.eventOf(actor, e); err != nil {
			return nil, err
		}
		b, err := log.Marshal(events[i])
		if err != nil {
			return nil, refused(fmt.Errorf("%s: %w", describePart(e), err))
		}
		_, r, err := state.Apply(b)
		if err != nil {
			return nil, connect.NewError(connect.CodeInternal, err)
		}
		if r.Outcome != log.OutcomeApplied {
			return nil, refused(errors.New(r.Reason))
		}
	}
	after := state.View()
	if got, want := after.DeclaredDigest(), want.DeclaredDigest(); got != want {
		return nil, connect.NewError(connect.CodeInternal, fmt.Errorf("the restore would give the digest %s, but the file has %s", got, want))
	}
	return events, s.preflightState(after)
}

func refused(err error) error {
	return failedPrecondition("the restore is refused, nothing was changed: %w", err)
}

// describePart describes a staged part for messages.
func describePart(e *eventpb.Event) string {
	staged := e.GetSnapshotStaged()
	if p := staged.GetPolicies(); len(p) == 1 {
		return "policy " + p[0].GetRef().GetName()
	}
	return fmt.Sprintf("part %d", staged.GetPart())
}

// restore appends the events: first the parts, and last the event that puts them in force. If there is an
// error, it removes the staged parts, and nothing is in force.
func (s snapshotService) restore(ctx context.Context, events []*eventpb.Event) (log.Revision, error) {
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
			err = refused(fmt.Errorf("rejected at revision %d: %s", results[0].Revision, results[0].Reason))
		} else {
			err = appendError(fmt.Errorf("%s of %d: %w", describePart(e), len(events)-1, err))
		}
		if i > 0 {
			s.abandon(ctx, e, err)
		}
		return 0, err
	}
	return 0, nil
}

// abandon removes the parts that were staged before an event failed.
func (s snapshotService) abandon(ctx context.Context, failed *eventpb.Event, cause error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
	defer cancel()
	name := failed.Stream[len("restore/"):]
	e := &eventpb.Event{
		Actor: failed.Actor, Origin: failed.Origin, Stream: failed.Stream,
		Payload: &eventpb.Event_SnapshotAbandoned{SnapshotAbandoned: &eventpb.SnapshotAbandoned{Restore: name, Reason: truncateReason(message(cause))}},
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

// differences returns the changes that a restore makes: first the streams that it sets, then those that it
// deletes.
func differences(have, want fsm.View) []*varvev1.RestoredStream {
	var out []*varvev1.RestoredStream
	add := func(action, stream string) {
		out = append(out, &varvev1.RestoredStream{Action: action, Stream: stream})
	}
	for n := range want.Namespaces() {
		if old, ok := have.Namespace(n.Name); !ok || !maps.Equal(old.Labels, n.Labels) {
			add("set", "namespace/"+n.Name)
		}
	}
	for p := range want.Policies() {
		if old, ok := have.Policy(p.Policy.Ref); !ok || !proto.Equal(old.Set, p.Set) {
			add("set", p.Policy.Ref.Stream())
		}
	}
	for p := range have.Policies() {
		if _, ok := want.Policy(p.Policy.Ref); !ok {
			add("deleted", p.Policy.Ref.Stream())
		}
	}
	for n := range have.Namespaces() {
		if _, ok := want.Namespace(n.Name); !ok {
			add("deleted", "namespace/"+n.Name)
		}
	}
	return out
}

// mayRestore returns an error if the caller may not restore snapshots.
func mayRestore(ctx context.Context, dryRun bool) error {
	if dryRun || ActorFrom(ctx).MayRestore {
		return nil
	}
	return connect.NewError(connect.CodePermissionDenied, errMayNotRestore)
}

// restoreOptions are the options in the first message of a restore.
type restoreOptions struct{ dryRun, unverified bool }

// receive reads the uploaded file and checks it.
func (s snapshotService) receive(ctx context.Context, stream *connect.ClientStream[varvev1.RestoreSnapshotRequest]) (*past.Source, restoreOptions, error) {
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
		if err := mayRestore(ctx, o.dryRun); err != nil {
			return nil, o, err
		}
		if size += len(m.Data); size > maxSnapshotBytes {
			return nil, o, invalid("data: more than %d bytes", maxSnapshotBytes)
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
		return nil, o, invalid("the file is refused, nothing was changed: %s", hideTempName(err, f.Name()))
	case err != nil:
		return nil, o, pastError(ctx, err)
	}
	return source, o, nil
}

// hideTempName replaces the name of the temporary file in an error, because the client does not know it.
func hideTempName(err error, name string) string {
	return strings.NewReplacer("exported file "+name, "the file", "exported log "+name, "the file", name, "the file").Replace(err.Error())
}
