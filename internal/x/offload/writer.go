package offload

import (
	"bytes"
	"io"
	"sync/atomic"
)

const (
	// writerBytes is how much output may wait in a Writer.
	writerBytes = 4 << 20
	// jobBytes is the memory of a job, without its data.
	jobBytes = 256
)

// Writer writes the lines of a logger through a [Queue]. If too many wait, it drops new ones.
type Writer struct {
	// To gets the lines. Its errors are ignored, as a logger does.
	To io.Writer
	// Dropped is called with the number of dropped lines, when there is room again. It may write to the Writer.
	Dropped func(lines uint64)

	queue   Queue
	dropped atomic.Uint64
}

// Write implements [io.Writer]. It never fails.
func (w *Writer) Write(p []byte) (int, error) {
	if waiting, _ := w.queue.Backlog(); waiting > writerBytes {
		w.dropped.Add(1)
		return len(p), nil
	}
	line := bytes.Clone(p)
	w.queue.Do(jobBytes+len(line), func() {
		_, _ = w.To.Write(line) // this is the log, so nobody can be told
		if waiting, _ := w.queue.Backlog(); waiting < writerBytes/2 {
			if lines := w.dropped.Swap(0); lines > 0 {
				go w.Dropped(lines)
			}
		}
	})
	return len(p), nil
}
