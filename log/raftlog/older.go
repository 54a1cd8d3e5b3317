package raftlog

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// olderFile exists while records from before the first snapshot of the history must
// still be fetched.
const olderFile = "older"

// olderMark guards olderFile.
type olderMark struct {
	mu      sync.Mutex
	resumes int          // counts the calls of resumeHistoryAt
	reached log.Revision // the lowest First of the history since the last one; 0: unknown
}

// resumeHistoryAt continues the history after a state that does not follow its last record. The
// history never has a gap: its earlier records are dropped, and fetched again with
// everything else that is missing (Backfill). After a crash between any two steps,
// nearestState finds the checkpoint.
func (l *Log) resumeHistoryAt(view fsm.View) error {
	if view.Revision() == 0 {
		return nil
	}
	defer l.backfill.due.wake()
	l.older.mu.Lock()
	defer l.older.mu.Unlock()
	l.older.resumes, l.older.reached = l.older.resumes+1, 0
	if err := errors.Join(l.writeCheckpoint(view, unlimited), l.markOlderMissing()); err != nil {
		return err
	}
	l.history.AwaitOlder(l.config.Sources != nil)
	switch last, _ := l.history.Last(); {
	case last == 0:
		return l.history.Begin(view.Revision(), view.Chain())
	case last < view.Revision():
		return errors.Join(l.history.Skip(view.Revision(), view.Chain()), l.history.DropBefore(view.Revision()+1))
	}
	return nil
}

func (l *Log) markOlderMissing() error {
	return durable.Replace(filepath.Join(l.config.Dir, olderFile), 0o640, func(io.Writer) error { return nil })
}

func (l *Log) olderMissing() bool {
	_, err := os.Stat(filepath.Join(l.config.Dir, olderFile))
	return err == nil
}

// olderWanted reports whether records before the first one must be fetched. That ends when retention deletes records
// here. resumes is for unlessResumed.
func (l *Log) olderWanted() (wanted bool, resumes int) {
	l.older.mu.Lock()
	defer l.older.mu.Unlock()
	first := l.First()
	if l.older.reached == 0 {
		l.older.reached = first
	}
	return first > 1 && first <= l.older.reached && l.olderMissing(), l.older.resumes
}

// unlessResumed calls fn with the lock of the mark, unless the history has begun again since olderWanted.
func (l *Log) unlessResumed(resumes int, fn func()) {
	l.older.mu.Lock()
	defer l.older.mu.Unlock()
	if l.older.resumes == resumes {
		fn()
	}
}

func (l *Log) markOlderComplete() error {
	l.history.AwaitOlder(false)
	if !l.olderMissing() {
		return nil
	}
	err := os.Remove(filepath.Join(l.config.Dir, olderFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
