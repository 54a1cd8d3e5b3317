package stream

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// worker is a node that follows the log of a voter.
type worker struct {
	*raftlog.Log
	config raftlog.Config
	source *Source
}

func newWorker(t testing.TB, name string, dial func(context.Context) (net.Conn, error)) *worker {
	w := &worker{config: config(t.TempDir(), name)}
	w.config.Latest = new(raftlog.Latest)
	w.source = NewSource(Config{Dial: dial, Own: w.config.Latest, Logger: slog.New(slog.DiscardHandler)})
	w.start(t)
	t.Cleanup(func() {
		closeLog(t, w.Log)
		w.source.Close()
	})
	return w
}

func (w *worker) start(t testing.TB) {
	t.Helper()
	l, err := raftlog.Follow(t.Context(), w.config, w.source)
	if err != nil {
		t.Fatal(err)
	}
	w.Log = l
}

// same waits until a worker has all records of the voter, and compares everything.
func (w *worker) same(t testing.TB, voter *raftlog.Log) {
	t.Helper()
	head, chain := voter.Head()
	if err := w.Wait(t.Context(), head); err != nil {
		t.Fatal(err)
	}
	if at, got := w.Head(); at != head || got != chain || w.View().Digest() != voter.View().Digest() {
		t.Errorf("the worker is at revision %d, chain %s, digest %s; the voter at %d, %s, %s",
			at, got, w.View().Digest(), head, chain, voter.View().Digest())
	}
}

// Ten workers finally have the voter's log, although connections break, and the publisher and one worker
// restart.
func TestAllWorkersHaveTheLog(t *testing.T) {
	voter := openVoter(t)
	fill(t, voter, 100)
	s := newStation(t, voter)
	var workers []*worker
	for i := range 10 {
		workers = append(workers, newWorker(t, fmt.Sprint("w", i), s.dial))
	}
	fill(t, voter, 100)
	s.cut()
	fill(t, voter, 100)
	closeLog(t, workers[3].Log)
	fill(t, voter, 100)
	s.close()
	fill(t, voter, 100)
	s.open()
	workers[3].start(t)
	fill(t, voter, 100)
	for _, w := range workers {
		w.same(t, voter)
		if err := w.Backfill(t.Context(), w.source); err != nil {
			t.Error(err)
		}
		if first := w.First(); first != 1 {
			t.Errorf("a worker's history begins with revision %d", first)
		}
		if err := w.Verify(t.Context(), 1); err != nil {
			t.Error(err)
		}
		if err := w.source.Health().Diverged; err != nil {
			t.Error(err)
		}
	}
}

// slow is a connection that reads nothing while it is held.
type slow struct {
	net.Conn
	hold sync.RWMutex
}

func (s *slow) Read(b []byte) (int, error) {
	s.hold.RLock()
	defer s.hold.RUnlock()
	return s.Conn.Read(b)
}

// If a worker reads nothing for a while, messages to it are dropped. It does not delay others, and finally
// has all records.
func TestSlowWorker(t *testing.T) {
	voter := openVoter(t)
	s := newStation(t, voter)
	conns := make(chan *slow, 10)
	late := newWorker(t, "late", func(ctx context.Context) (net.Conn, error) {
		c, err := s.dial(ctx)
		held := &slow{Conn: c}
		conns <- held
		return held, err
	})
	fill(t, voter, 1)
	late.same(t, voter)
	quick := newWorker(t, "quick", s.dial)

	held := <-conns
	held.hold.Lock()
	for range 2 * maxPending / noiseBytes {
		appendNoise(t, voter)
	}
	quick.same(t, voter)
	held.hold.Unlock()
	late.same(t, voter)
}

// If a voter becomes silent, the worker changes to another one, although the connection is still open.
func TestSilentVoter(t *testing.T) {
	voter := openVoter(t)
	s := newStation(t, voter)
	conns := make(chan *slow, 10)
	w := newWorker(t, "w", func(ctx context.Context) (net.Conn, error) {
		c, err := s.dial(ctx)
		held := &slow{Conn: c}
		conns <- held
		return held, err
	})
	fill(t, voter, 1)
	w.same(t, voter)
	first := <-conns
	first.hold.Lock()
	defer first.hold.Unlock()
	fill(t, voter, 10)
	w.same(t, voter)
}

// BenchmarkIdleLatency measures the time from the answer to an append until a worker's View has the event.
func BenchmarkIdleLatency(b *testing.B) {
	voter := openVoter(b)
	s := newStation(b, voter)
	w := newWorker(b, "w", s.dial)
	fill(b, voter, 1)
	w.same(b, voter)
	var took []time.Duration
	for b.Loop() {
		head := fill(b, voter, 1)[0].Head
		began := time.Now()
		if err := w.Wait(b.Context(), head); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds()), "p50-us")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "p99-us")
}

// A voter with a full disk still sends heads, but no new records.
func TestStuckVoter(t *testing.T) {
	stuck := newStation(t, openVoter(t))
	again := make(chan struct{})
	var dials atomic.Int64
	source := NewSource(Config{Logger: slog.New(slog.DiscardHandler), Dial: func(ctx context.Context) (net.Conn, error) {
		if dials.Add(1) == 2 {
			close(again)
		}
		return stuck.dial(ctx)
	}})
	defer source.Close()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	ended := make(chan error)
	source.Expect(1000)
	go func() { ended <- source.Follow(ctx, func([]log.Record) error { return nil }) }()
	select {
	case <-again:
	case <-ctx.Done():
		t.Error("the worker stays with the voter")
	}
	stop()
	<-ended
}
