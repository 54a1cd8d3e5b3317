package reach

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// assert adds assertions of all three kinds.
func (q *quarter) assert(count int) {
	for w := range count {
		q.Admin(&eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: &eventpb.AssertionSet{
			Ref:    &eventpb.AssertionRef{Namespace: fmt.Sprint("ns", w%namespaces), Name: fmt.Sprint("app", w)},
			Expect: eventpb.AssertionSet_Expect(1 + w%3),
			From:   []string{fmt.Sprint("namespace:ns", (w+1)%namespaces)},
			To:     fmt.Sprint("app", w),
			Ports:  []string{"8080"},
		}}})
	}
}

// BenchmarkCheck checks each event of the cluster of BenchmarkQuarter against 100 assertions.
func BenchmarkCheck(b *testing.B) {
	const events = 100_000
	q := newQuarter(b, 0)
	q.assert(100)
	first := len(q.records)
	q.grow(first + events)
	records := past.New(past.Config{Log: q, Cluster: "default"})
	for b.Loop() {
		w := wholeLog(records)
		w.period.first, w.also = log.Revision(first), assertion.NewChecker(w.evaluator).Step
		if _, err := w.walk(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/events, "ns/event")
}

// BenchmarkAppend appends the same events to a Raft log on disk, one at a time, while a monitor follows it.
func BenchmarkAppend(b *testing.B) {
	for _, count := range []int{0, 100} {
		b.Run(fmt.Sprint(count, " assertions"), func(b *testing.B) {
			q := newQuarter(b, 0)
			q.assert(count)
			first := len(q.records)
			q.grow(first + b.N)
			l, _ := testlog.Open(b)
			appendAll := func(records []log.Record) {
				for _, r := range records {
					e, _ := log.Unmarshal(r.Event) // the state has decoded it
					e.Origin.Cluster = testlog.Cluster
					if result, err := log.AppendOne(b.Context(), l, e); err != nil {
						b.Fatal(result, err)
					}
				}
			}
			appendAll(q.records[:first])
			m := &monitor{log: l, logger: slog.New(slog.DiscardHandler), seen: l.View()}
			m.round(b.Context())
			ctx, stop := context.WithCancel(b.Context())
			var running sync.WaitGroup
			defer running.Wait()
			defer stop()
			running.Go(func() {
				for range timing.Ticks(ctx, time.Second) {
					m.round(ctx)
				}
			})
			b.ResetTimer()
			appendAll(q.records[first : first+b.N])
			b.StopTimer()
		})
	}
}
