package archive

import (
	"context"
	"fmt"
	"time"
)

func (w *TableWriter) current() tableStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.status
}

func (w *TableWriter) noteBatch(b *batch) {
	w.newest = b
	w.mu.Lock()
	defer w.mu.Unlock()
	if b.done && b.Number != w.status.written.Number {
		w.status.written = b
		w.status.writtenAt = w.now()
	}
}

func (w *TableWriter) noteResult(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil && w.status.err == nil {
		w.status.failingSince = w.now()
		w.log.Logger.Error("the archive's Parquet tables fail; the agent keeps trying", "error", err)
	}
	w.status.err = err
}

// Check is the check for `varve status`. It bears an error until the next round has failed too.
func (w *TableWriter) Check(context.Context) (string, error) {
	s := w.current()
	place := w.log.Archive.String() + "/" + tableRoot
	text := place + " waits for a batch"
	if b := s.written; b.Number > 0 {
		text = fmt.Sprintf("%s has the events up to revision %d", place, b.Revisions[b.Branch])
		if w.flows != nil {
			text += ", and the flows up to " + time.Unix(0, b.CutNS).UTC().Format(time.RFC3339)
		}
	}
	idle := w.now().Sub(s.writtenAt).Round(time.Second)
	switch {
	case s.err != nil && w.now().Sub(s.failingSince) > 2*tableRounds*w.log.Interval:
		return "", fmt.Errorf("%s: %w", text, s.err)
	case idle > 2*w.period():
		return "", fmt.Errorf("%s; nothing was added for %s; see `varve status` on the leader, which also needs --archive-parquet", text, idle)
	case s.err != nil:
		return fmt.Sprintf("%s; %v", text, s.err), nil
	}
	return text, nil
}
