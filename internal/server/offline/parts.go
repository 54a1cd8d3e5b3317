package offline

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/projections"
)

// errArchive is the error for calls that an archive cannot answer.
var errArchive = connect.NewError(connect.CodeFailedPrecondition,
	errors.New("this is an archive, which can only be read; ask an agent, without --log"))

var (
	errNoKernel = connect.NewError(connect.CodeFailedPrecondition,
		errors.New("an archive has no kernel; `varve observe` shows its recorded flows, and an agent answers without --log"))
	errNoEvents = connect.NewError(connect.CodeFailedPrecondition,
		errors.New("an archive gets no new events; `varve log read` shows those that it has, and an agent answers without --log"))
)

// archivedLog implements server.Log for an archive.
type archivedLog struct {
	*past.Archive
	view func() fsm.View // of the newest revision
}

func (l archivedLog) Append(context.Context, ...*eventpb.Event) ([]log.Result, error) {
	return nil, errArchive
}

func (l archivedLog) Propose(context.Context, ...*eventpb.Event) (log.Pending, error) {
	return nil, errArchive
}

func (l archivedLog) Head() (log.Revision, log.Hash) { return l.Log.Head() }

func (l archivedLog) First() log.Revision { return l.Log.First() }

func (l archivedLog) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return l.Log.Read(ctx, first, last, fn)
}

func (l archivedLog) Subscribe(_ context.Context, after log.Revision, _ func(log.Record) error) error {
	if after+1 < l.First() {
		return log.ErrCompacted
	}
	return errNoEvents
}

func (l archivedLog) View() fsm.View { return l.view() }

// ClockBehind returns 0, since an archive has no clock.
func (l archivedLog) ClockBehind() time.Duration { return 0 }

// CheckClock returns nil, since an archive has no clock.
func (l archivedLog) CheckClock() error { return nil }

func (l archivedLog) History() *history.History { return l.Archive.History }

// projector computes the node's tables at the newest revision.
type projector struct {
	archive *past.Archive
	view    func() fsm.View
	node    string
}

func (p projector) Wait(context.Context, log.Revision) error { return nil }

func (p projector) Current() *projections.Tables {
	t, err := p.archive.Tables(context.Background(), p.view().Revision(), p.node)
	if err != nil {
		return nil
	}
	return t
}

func (p projector) InForce() (fsm.View, *projections.Tables) { return p.view(), p.Current() }

func (p projector) Hold(_ context.Context, fn func(fsm.View, *projections.Tables) error) error {
	return fn(p.view(), p.Current())
}

func (p projector) Err() error {
	head := p.archive.Newest()
	if p.view().Revision() != head {
		return fmt.Errorf("the state at revision %d cannot be computed from this archive", head)
	}
	return nil
}
