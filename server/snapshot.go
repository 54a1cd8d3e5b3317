package server

import (
	"context"
	"fmt"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

type snapshotService struct{ *Server }

// Save implements SnapshotService.
func (s snapshotService) Save(ctx context.Context, req *connect.Request[varvev1.SaveSnapshotRequest], stream *connect.ServerStream[varvev1.ExportChunk]) error {
	c, err := s.viewAt(ctx, req.Msg.At)
	if err != nil {
		return err
	}
	if !c.isCurrent() && c.view.Revision() == 0 && c.askedNS != 0 { // a restore of this snapshot would delete every policy
		return invalid("at: %s is before the first event of the log; choose a later time, or 0 for an empty snapshot", req.Msg.At)
	}
	out := &chunks{send: func(b []byte) error { return stream.Send(&varvev1.ExportChunk{Data: b}) }}
	if err := s.writeState(out, c.view); err != nil {
		return pastError(ctx, fmt.Errorf("snapshot of revision %d: %w", c.view.Revision(), err))
	}
	return out.flush()
}
