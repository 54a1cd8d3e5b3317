package logcmd

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/log"
)

// catchUp adds to the copy from an archive what a node no longer has. It adds nothing unless these records link the
// copy's chain to the node's oldest record, or to its head if it has none. The error wraps log.ErrCorrupt if the archive
// cannot close the gap.
func (l *logCopy) catchUp(ctx context.Context, c *api.Client, from *archive.Archive) (err error) {
	status, err := c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return err
	}
	oldest, err := oldestRecord(ctx, c)
	if err != nil {
		return err
	}
	have, chain := l.history.Last()
	last, theirs := log.Revision(status.Msg.Revision), status.Msg.Chain
	if oldest != nil {
		last, theirs = log.Revision(oldest.Revision)-1, oldest.Chain
	}
	if last <= have {
		return fmt.Errorf("the node has no record after revision %d yet", have)
	}
	r, err := from.OpenReader(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if head, _ := r.Head(); r.First() > have+1 || head < last {
		return &log.CorruptError{Revision: have + 1, What: fmt.Sprintf(
			"the node has deleted revisions %d to %d, and %s has only %d to %d; keep this copy, and start a new one",
			have+1, last, from, r.First(), head)}
	}
	if err := r.Read(ctx, have+1, last, func(record log.Record) error {
		chain = log.Next(chain, log.Leaf(record.Event))
		return nil
	}); err != nil {
		return err
	}
	if oldest != nil {
		event, err := log.Marshal(oldest.Event)
		if err != nil {
			return err
		}
		chain = log.Next(chain, log.Leaf(event))
	}
	if string(chain[:]) != string(theirs) {
		return &log.CorruptError{Revision: have + 1, What: fmt.Sprintf(
			"revisions %d to %d of %s do not link this copy to the node's log; "+
				"give the archive of this cluster, or keep this copy and start a new one", have+1, last, from)}
	}
	return r.Read(ctx, have+1, last, l.addRecord)
}

// oldestRecord returns the oldest record that a node has, or nil.
func oldestRecord(ctx context.Context, c *api.Client) (oldest *varvev1.Record, err error) {
	err = calls.ReadLog(ctx, c, &varvev1.ReadRequest{}, func(r *varvev1.Record) error {
		oldest = r
		return errStopReading
	})
	if errors.Is(err, errStopReading) {
		err = nil
	}
	return oldest, err
}
