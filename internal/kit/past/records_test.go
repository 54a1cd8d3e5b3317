package past

import (
	"context"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"

	"github.com/varve-net/varve/log"
)

// countedLog counts how often each record is read.
type countedLog struct {
	Log
	mu    sync.Mutex
	reads map[log.Revision]int
}

func (l *countedLog) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return l.Log.Read(ctx, first, last, func(r log.Record) error {
		l.mu.Lock()
		l.reads[r.Revision]++
		l.mu.Unlock()
		return fn(r)
	})
}

func TestQuestionsReadEachEventOnce(t *testing.T) {
	t.Parallel()
	f := churning(t, 1, 6000, 2500)
	pods, head := slices.Collect(f.View().Endpoints()), f.View().Revision()
	for _, narrow := range []bool{false, true} {
		counted := &countedLog{Log: notRunning{f}, reads: map[log.Revision]int{}}
		p := New(Config{Log: counted, Cluster: f.Cluster, Checkpoints: f})
		for i := range 10 {
			from, to := pods[i].Ref, pods[len(pods)-1-i].Ref
			var asked any = p
			if narrow {
				asked = p.Narrow(head, from, to)
			}
			WhyText(t, asked, head, from.String(), to.String())
		}
		if len(counted.reads) < 1000 {
			t.Fatalf("only %d events were read, so the test proves little", len(counted.reads))
		}
		for at, reads := range counted.reads {
			// The record of a checkpoint proves that it belongs to the log, each time that it is opened.
			if reads > 1 && !slices.Contains(f.Checkpoints(), at) {
				t.Fatalf("narrow %t: revision %d was read %d times", narrow, at, reads)
			}
		}
	}
}

func TestKeptRecordsAreThoseOfTheLog(t *testing.T) {
	t.Parallel()
	f := churning(t, 2, 3000, 2500)
	p, r := pastOf(f), rand.New(rand.NewPCG(1, 1))
	read := func(from func(context.Context, log.Revision, log.Revision, func(log.Record) error) error, first, last int) (all []log.Record) {
		err := from(t.Context(), log.Revision(first), log.Revision(last), func(r log.Record) error {
			r.Event = slices.Clone(r.Event)
			all = append(all, r)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	for i := range 300 {
		first := 1 + r.IntN(len(f.Records))
		last := first + r.IntN(1+3*i)
		if got, want := read(p.Read, first, last), read(f.Read, first, last); !reflect.DeepEqual(got, want) {
			t.Fatalf("revisions %d to %d: %d records differ from the log's %d", first, last, len(got), len(want))
		}
	}
}
