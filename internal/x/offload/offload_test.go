package offload

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallerWaitsOnlyForADiskThatAnswers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		var done []int
		q.Do(1, func() { time.Sleep(Patience / 2); done = append(done, 0) })
		if len(done) != 1 || q.Stalled() {
			t.Fatalf("after a slow job, %v have ended", done)
		}
		thaw, began := make(chan struct{}), time.Now()
		for i := range 3 {
			q.Do(10, func() { <-thaw; done = append(done, i+1) })
		}
		bytes, age := q.Backlog()
		backlogRight := bytes == 30 && age == Patience
		if !backlogRight || time.Since(began) != Patience || !q.Stalled() {
			t.Errorf("%d bytes have waited for %v, and the caller for %v", bytes, age, time.Since(began))
		}
		close(thaw)
		if err := q.Flush(t.Context()); err != nil || !slices.Equal(done, []int{0, 1, 2, 3}) {
			t.Errorf("%v have ended: %v", done, err)
		}
	})
}

func TestWriterCountsWhatItDrops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		from, to := io.Pipe()
		dropped := make(chan uint64, 1)
		w := &Writer{To: to, Dropped: func(lines uint64) { dropped <- lines }}
		const lines = 5000
		for i := range lines {
			fmt.Fprintf(w, "%01000d\n", i)
		}
		go func() { to.CloseWithError(w.queue.Flush(t.Context())) }()
		read := uint64(0)
		for s := bufio.NewScanner(from); s.Scan(); read++ {
			if s.Text() != fmt.Sprintf("%01000d", read) {
				t.Fatalf("line %d is out of order", read)
			}
		}
		if lost := <-dropped; read+lost != lines || read*1000 > writerBytes {
			t.Errorf("%d lines were kept and %d dropped, of %d", read, lost, lines)
		}
	})
}
