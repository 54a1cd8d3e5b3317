// Package memlog is a log in memory with the real state, for tests of code that reads the log.
// It does not import raftlog, so the tests of every package above fsm can use it.
package memlog

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Log is a log in memory. Its Writer appends events. Other goroutines may read while the test
// appends or drops records, but not while it changes a field or makes a checkpoint.
type Log struct {
	testevent.Writer
	Records   []log.Record            // Records[i] has revision i+1; dropped records stay here
	Views     []fsm.View              // by revision; set it to nil to keep none, which is faster
	Snapshots map[log.Revision][]byte // the checkpoints

	NowNS         int64                    // if not 0, the time of each new event
	Fault         func(log.Revision) error // optional; its error ends a Read before that record
	IgnoreContext bool                     // Read continues after the end of its context
	RecordsRead   atomic.Int64

	mu      sync.Mutex
	state   *fsm.State
	dropped log.Revision
	changed chan struct{}
}

// T is a *testing.T, *testing.B or *rapid.T.
type T interface{ Fatal(...any) }

// New returns an empty log.
func New(t T, cluster string) *Log {
	state := fsm.New(cluster)
	return open(t, state, nil, []fsm.View{state.View()})
}

// Of returns a log that begins with a copy of a history.
func Of(t T, records []log.Record, views []fsm.View) *Log {
	return open(t, fsm.Resume(views[len(records)]), slices.Clone(records), slices.Clone(views))
}

func open(t T, state *fsm.State, records []log.Record, views []fsm.View) *Log {
	l := &Log{Records: records, Views: views, state: state, changed: make(chan struct{})}
	l.Writer = testevent.Writer{T: t, Cluster: views[len(records)].Cluster(), State: l}
	l.Snapshots = map[log.Revision][]byte{}
	return l
}

// UpTo returns another log, which has the records up to a revision.
func (l *Log) UpTo(last log.Revision) *Log { return Of(l.T, l.Records[:last], l.Views[:last+1]) }

// Apply is fsm.State.Apply. It keeps the record, if the event takes a revision.
func (l *Log) Apply(event []byte) (log.Record, log.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.NowNS != 0 {
		e, err := log.Unmarshal(event)
		l.must(err)
		e.TimeUnixNs = l.NowNS
		event, err = log.Marshal(e)
		l.must(err)
	}
	record, result, err := l.state.Apply(event)
	if record.Revision == 0 {
		return record, result, err
	}
	l.Records = append(l.Records, record)
	if l.Views != nil {
		l.Views = append(l.Views, l.state.View())
	}
	close(l.changed)
	l.changed = make(chan struct{})
	return record, result, err
}

// Append is that of log.Appender, but it applies the events one by one, not as a group.
func (l *Log) Append(_ context.Context, events ...*eventpb.Event) (results []log.Result, err error) {
	for _, e := range events {
		event, err := log.Marshal(e)
		if err != nil {
			return nil, err
		}
		_, result, err := l.Apply(event)
		if err != nil {
			return nil, err
		}
		results = append(results, result)
	}
	return results, nil
}

// Fill applies encoded events, such as those of a genhistory.Mix, and returns l.
func (l *Log) Fill(events iter.Seq2[[]byte, error]) *Log {
	for event, err := range events {
		l.must(err)
		_, _, err = l.Apply(event)
		l.must(err)
	}
	return l
}

func (l *Log) must(err error) {
	if err != nil {
		l.T.Fatal(err)
	}
}

// DropUpTo hides the records up to a revision, as retention does. A lower revision shows them again.
func (l *Log) DropUpTo(last log.Revision) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropped = last
}

// kept returns all records, and the last revision that is dropped.
func (l *Log) kept() ([]log.Record, log.Revision) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Records, l.dropped
}

// First is that of log.Reader.
func (l *Log) First() log.Revision {
	_, dropped := l.kept()
	return dropped + 1
}

// Head is that of log.Reader.
func (l *Log) Head() (log.Revision, log.Hash) {
	records, _ := l.kept()
	if len(records) == 0 {
		return 0, log.Hash{}
	}
	last := records[len(records)-1]
	return last.Revision, last.Chain
}

// Read is that of log.Reader. It ends at the head, and erases each Event after the call of fn.
func (l *Log) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	records, dropped := l.kept()
	if first <= dropped {
		return fmt.Errorf("revision %d: %w", first, log.ErrCompacted)
	}
	var event []byte
	for at := first; at <= min(last, log.Revision(len(records))); at++ {
		if ctx.Err() != nil && !l.IgnoreContext {
			return ctx.Err()
		}
		if l.Fault != nil {
			if err := l.Fault(at); err != nil {
				return err
			}
		}
		l.RecordsRead.Add(1)
		r := records[at-1]
		event = append(event[:0], r.Event...)
		r.Event = event
		if err := fn(r); err != nil {
			return err
		}
		clear(event)
	}
	return nil
}

// Lacks returns a Fault for a log whose records from first to last are damaged.
func Lacks(first, last log.Revision) func(log.Revision) error {
	return func(at log.Revision) error {
		if at < first || at > last {
			return nil
		}
		return &log.CorruptError{Revision: at, What: "the test has damaged it"}
	}
}

// ReadRecent is Read.
func (l *Log) ReadRecent(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return l.Read(ctx, first, last, fn)
}

// View returns the state at the head.
func (l *Log) View() fsm.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state.View()
}

// Changed is closed when the head changes.
func (l *Log) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

// Wait returns when a revision has been applied, or ctx ends.
func (l *Log) Wait(ctx context.Context, revision log.Revision) error {
	for changed := l.Changed(); l.View().Revision() < revision; changed = l.Changed() {
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Checkpoint stores a state as the checkpoint of its revision.
func (l *Log) Checkpoint(v fsm.View) {
	var b bytes.Buffer
	l.must(v.WriteSnapshot(&b))
	l.Snapshots[v.Revision()] = b.Bytes()
}

// Checkpoints is that of past.Checkpoints.
func (l *Log) Checkpoints() []log.Revision { return slices.Sorted(maps.Keys(l.Snapshots)) }

// OpenCheckpoint is that of past.Checkpoints.
func (l *Log) OpenCheckpoint(at log.Revision) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(l.Snapshots[at])), nil
}
