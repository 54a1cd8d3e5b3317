// Package offload runs writes to a disk on another goroutine, so that the caller can go on while the disk hangs.
// While the disk answers, the caller waits for each write as if it had made it itself.
package offload

import (
	"context"
	"sync"
	"time"
)

// Patience is how long a caller waits for the disk.
const Patience = 500 * time.Millisecond

// Queue runs jobs one at a time, in order. The zero value is ready to use, and has a goroutine only while it has
// jobs. It is safe for concurrent use. It has no limit: callers bound its memory with [Queue.Backlog].
type Queue struct {
	mu    sync.Mutex
	jobs  []job // the first one is running
	bytes int   // sum over jobs
}

type job struct {
	run   func()
	bytes int
	added time.Time
	done  chan struct{}
}

// Do adds a job that holds a number of bytes of memory. It returns when the job has ended, or when the oldest job
// has waited for [Patience]. So it returns at once while the disk hangs.
func (q *Queue) Do(bytes int, run func()) {
	j := job{run: run, bytes: bytes, added: time.Now(), done: make(chan struct{})}
	q.mu.Lock()
	q.jobs, q.bytes = append(q.jobs, j), q.bytes+bytes
	if len(q.jobs) == 1 {
		go q.work(j)
	}
	oldest := q.jobs[0].added
	q.mu.Unlock()
	select {
	case <-j.done:
	case <-time.After(Patience - time.Since(oldest)):
	}
}

func (q *Queue) work(j job) {
	for more := true; more; {
		j.run()
		q.mu.Lock()
		q.jobs[0] = job{}
		q.jobs, q.bytes = q.jobs[1:], q.bytes-j.bytes
		close(j.done)
		more = len(q.jobs) > 0
		if more {
			j = q.jobs[0]
		}
		q.mu.Unlock()
	}
}

// Backlog returns the bytes of the jobs that have not ended, and how long ago the oldest one was added.
func (q *Queue) Backlog() (bytes int, age time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.jobs) == 0 {
		return 0, 0
	}
	return q.bytes, time.Since(q.jobs[0].added)
}

// Stalled returns whether the oldest job has waited for [Patience].
func (q *Queue) Stalled() bool {
	_, age := q.Backlog()
	return age >= Patience
}

// Flush returns when all jobs have ended that were added before the call, or with the error of ctx.
func (q *Queue) Flush(ctx context.Context) error {
	q.mu.Lock()
	if len(q.jobs) == 0 {
		q.mu.Unlock()
		return nil
	}
	done := q.jobs[len(q.jobs)-1].done
	q.mu.Unlock()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
