package logapi

import (
	"context"
	"fmt"
	"io"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
)

// Export implements LogService.
func (s *Service) Export(
	ctx context.Context, req *connect.Request[varvev1.ReadRequest], stream *connect.ServerStream[varvev1.ExportChunk],
) error {
	keep, err := s.newFilter(req.Msg.Filter)
	if err != nil {
		return err
	}
	if err := s.States.AwaitRevision(ctx, "first", log.Revision(req.Msg.First)); err != nil {
		return err
	}
	first, last, err := s.span(ctx, req.Msg, keep)
	if err != nil {
		return err
	}
	justAfterLast := last != 0 && first == last+1
	allDeleted := justAfterLast && first == s.Log.First() && last == s.Past.Newest()
	if first > last && !allDeleted {
		return apierr.Invalid("there are no records from revision %d to %d", first, last)
	}
	var before fsm.View
	if err := s.whenFetched(ctx, func() (err error) {
		before, err = s.Past.View(ctx, first-1)
		if err != nil {
			return apierr.FromPast(ctx, fmt.Errorf("export: %w", err))
		}
		return nil
	}); err != nil {
		return err
	}
	out := &serving.Chunks{Send: func(b []byte) error { return stream.Send(&varvev1.ExportChunk{Data: b}) }}
	if err := s.export(ctx, out, before, last, keep); err != nil {
		if apierr.As(err) != nil {
			return err
		}
		return apierr.FromPast(ctx, fmt.Errorf("export: %w", err))
	}
	return out.Flush()
}

// export writes a state and the records after it as a file.
func (s *Service) export(ctx context.Context, w io.Writer, before fsm.View, last log.Revision, keep subscription.Filter) error {
	first := before.Revision() + 1
	if first > last {
		return s.Files.WriteState(w, before)
	}
	end, err := s.Past.Record(ctx, last)
	if err != nil {
		return err
	}
	e, err := history.NewExporter(w, &eventpb.ArchiveHeader{
		Cluster: s.Cluster, Node: s.Node, First: uint64(first), Last: uint64(last), Chain: end.Chain[:],
		CreatedUnixNs: time.Now().UnixNano(), Version: s.Version, Filter: keep.String(),
	}, before.Chain())
	if err != nil {
		return err
	}
	e.Sign = s.Files.Sign(last, end.Chain)
	if first > 1 {
		if err := e.State(before.WriteSnapshot); err != nil {
			return err
		}
	}
	err = s.Log.Read(ctx, first, last, func(r log.Record) error {
		if keep.All() {
			return e.Add(r, true)
		}
		m, err := keep.Keep(ctx, r)
		if err != nil {
			return err
		}
		return e.Add(r, m != nil)
	})
	if err != nil {
		return err
	}
	return e.Close()
}
