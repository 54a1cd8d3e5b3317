package nodes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
)

// WriteHandover writes the log of a state directory, in the format of `varve log export`. The agent may have the log open.
func WriteHandover(ctx context.Context, w io.Writer, stateDir string, logger *slog.Logger) error {
	a, err := past.OpenArchive(ctx, stateDir, logger)
	if err != nil {
		return err
	}
	defer a.History.Close()
	last, chain := a.History.Last()
	before, err := a.ViewOnce(ctx, a.History.First()-1)
	if err == nil {
		err = a.History.Verify(ctx, a.History.First())
	}
	if err != nil {
		logger.Warn("this node's history is incomplete, so it hands over only its state", "error", err)
		before, err = a.ViewOnce(ctx, last)
	}
	if err != nil {
		return err
	}
	first := before.Revision() + 1
	header := &eventpb.ArchiveHeader{Cluster: a.Cluster, First: uint64(first), Last: uint64(last), Chain: chain[:]}
	e, err := history.NewExporter(w, header, before.Chain())
	if err == nil && first > 1 {
		err = e.State(before.WriteSnapshot)
	}
	if err == nil && first <= last {
		err = a.History.Read(ctx, first, last, func(r log.Record) error { return e.Add(r, true) })
	}
	if err != nil {
		return err
	}
	return e.Close()
}

// HandoverLog is a log that has arrived. Its records give its state, but nothing proves that the worker has not forged both.
type HandoverLog struct {
	From  string // the worker
	State *fsm.State
	file  *os.File // it has no name, so a crash leaves nothing behind
}

// ReadHandover stores the output of [WriteHandover] on the disk of a folder, and verifies it. The caller must close the result.
func ReadHandover(ctx context.Context, r io.Reader, dir, from string) (*HandoverLog, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	file, err := os.CreateTemp(dir, "handover")
	if err != nil {
		return nil, err
	}
	l := &HandoverLog{From: from, file: file}
	if err := l.read(ctx, r); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

func (l *HandoverLog) read(ctx context.Context, r io.Reader) error {
	if err := os.Remove(l.file.Name()); err != nil {
		return err
	}
	if _, err := io.Copy(l.file, r); err != nil {
		return err
	}
	source, err := past.ReadSource(ctx, l.path())
	if err != nil {
		return err
	}
	l.State = source.State
	return nil
}

func (l *HandoverLog) path() string { return fmt.Sprint("/proc/self/fd/", l.file.Fd()) }

// WriteHistory creates a history with the log's records.
func (l *HandoverLog) WriteHistory(dir string, logger *slog.Logger) error {
	from, err := history.OpenFile(l.path(), logger)
	if err != nil {
		return err
	}
	defer from.Close()
	h, err := history.Open(dir, 0, logger)
	if err != nil {
		return err
	}
	err = h.AppendFrom(from)
	if err == nil && from.First() > 1 {
		err = copyCheckpoint(from, h, from.First()-1)
	}
	return errors.Join(err, h.Close())
}

func copyCheckpoint(from, to *history.History, at log.Revision) error {
	state, err := from.OpenCheckpoint(at)
	if err != nil {
		return err
	}
	defer state.Close()
	return to.WriteCheckpoint(at, func(w io.Writer) error {
		_, err := io.Copy(w, state)
		return err
	})
}

// Close frees the log's disk space. l may be nil.
func (l *HandoverLog) Close() {
	if l != nil {
		l.file.Close()
	}
}
