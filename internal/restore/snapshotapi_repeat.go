package restore

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/log"
)

// attempt identifies a request. A repeat of it has the same name, and no other request does.
type attempt struct{ id, name string }

// attemptOf takes a request's id, and all that decides what it changes.
func attemptOf(id string, request proto.Message, source []byte) attempt {
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(request) // it was decoded before
	sum := sha256.Sum256(fmt.Appendf(encoded, " %x %s", source, cmp.Or(id, rand.Text())))
	return attempt{id, fmt.Sprintf("%x", sum[:16])}
}

// repeated returns the answer of an earlier attempt; nil if the log has none.
func (s *SnapshotService) repeated(ctx context.Context, a attempt) (*connect.Response[varvev1.RestoreSnapshotResponse], error) {
	if len(a.id) > changes.MaxRequestIDBytes {
		return nil, apierr.Invalid("request_id: %d bytes; at most %d", len(a.id), changes.MaxRequestIDBytes)
	}
	first := s.Log.View().RequestRevision(a.id)
	if first == 0 {
		return nil, nil
	}
	record, err := s.Past.Record(ctx, first)
	var m *varvev1.Record
	if err == nil {
		m, err = s.Complete(ctx, record)
	}
	switch {
	case errors.Is(err, log.ErrCompacted):
		return nil, apierr.FailedPrecondition("request_id %q: revision %d has it, but this node no longer has that record; "+
			"nothing was changed", a.id, first)
	case err != nil:
		return nil, apierr.FromPast(ctx, err)
	case !strings.HasSuffix(m.Event.Stream, a.name):
		return nil, connect.NewError(connect.CodeAborted,
			fmt.Errorf("conflict: request_id %q: another request has used it at revision %d; give each request its own id", a.id, first))
	case record.Outcome != log.OutcomeApplied:
		return nil, apierr.FailedPrecondition("rejected at revision %d, nothing was changed: %s; use a new request id", first, record.Reason)
	}
	objects := m.Event.GetObjectsRestored()
	resp := &varvev1.RestoreSnapshotResponse{
		SnapshotRevision: cmp.Or(objects.GetSource(), m.Event.GetSnapshotRestored().GetSource()).GetRevision(),
		Revision:         m.Revision,
		Restore:          strings.TrimPrefix(m.Event.Stream, "restore/"),
		Reverts:          objects.GetReverts(),
		Vouched:          "the log",
	}
	for _, c := range m.Changes {
		action := map[bool]string{false: "set", true: "deleted"}[c.Deleted]
		resp.Streams = append(resp.Streams, &varvev1.RestoredStream{Action: action, Stream: c.Stream, Revision: m.Revision})
	}
	return connect.NewResponse(resp), s.Writer.Enforced(ctx, first)
}
