package raftlog

import (
	"context"
	"errors"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

const (
	// backlogBytes is how much may wait for a worker's disk. Later records are left out, and fetched again.
	backlogBytes = 32 << 20
	// recordBytes is the memory of a waiting record, without its event.
	recordBytes = 256
)

// leftOut has the newest state of a worker while it leaves out records.
type leftOut struct {
	mu   sync.Mutex
	view *fsm.View // nil: every record is stored, or waits for the disk
}

// store runs write, which brings the history to a view and holds a number of bytes until then. It waits for that
// unless the disk hangs. If too much is waiting, the history skips to the newest view when the disk answers again.
// An error of write stops the log.
//
//	history    waiting for the disk    left out     state
//	|---------|-----------------------|.............|
func (w *worker) store(view fsm.View, bytes int, write func() error) {
	if w.standIn {
		return
	}
	waiting, _ := w.log.disk.Backlog()
	w.leftOut.mu.Lock()
	already := w.leftOut.view != nil
	leaveOut := already || waiting > backlogBytes
	if leaveOut {
		w.leftOut.view = &view
	}
	w.leftOut.mu.Unlock()
	if already {
		return
	}
	if leaveOut {
		w.log.config.Logger.Warn("the disk does not answer; records will be fetched later, and the state is still updated",
			"revision", view.Revision())
		bytes, write = 0, w.skipLeftOut
	}
	w.log.disk.Do(bytes, func() {
		if w.storeErr == nil {
			w.storeErr = write()
			if w.storeErr != nil {
				w.log.fail(w.storeErr)
			}
		}
	})
}

// skipLeftOut continues the history after the records that were left out.
func (w *worker) skipLeftOut() error {
	w.leftOut.mu.Lock()
	view := *w.leftOut.view
	w.leftOut.view = nil
	w.leftOut.mu.Unlock()
	err := w.appendHistory(view.Revision(), view.Chain(), nil)
	w.maybeCheckpoint(view, nil)
	return err
}

// followAndFlush follows the source until ctx ends, and then waits until the history has what was waiting for it.
func (w *worker) followAndFlush(ctx context.Context) {
	w.follow(ctx)
	_ = w.log.disk.Flush(context.WithoutCancel(ctx)) // only a context can make it fail
}

// resumeAt continues the history after a state from the source. If the disk is full, the next records do that.
func (w *worker) resumeAt(view fsm.View) error {
	err := wrapDiskError(w.log.resumeHistoryAt(view))
	if errors.Is(err, log.ErrNoSpace) {
		w.log.config.Logger.Warn("cannot store the state; it is still in force", "error", err)
		return nil
	}
	return err
}
