package main

import (
	"context"
	"errors"
	"io"
	"iter"
	"log/slog"
	"os"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/retention"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/raftlog"
)

// kept is a log without Raft, with the methods that the keeper needs.
type kept struct {
	*history.History
	view fsm.View
}

func (k *kept) View() fsm.View                 { return k.view }
func (k *kept) Changed() <-chan struct{}       { return nil }
func (k *kept) Snapshot(context.Context) error { return nil }
func (k *kept) CheckSpace() error              { return nil }
func (k *kept) Sparing(w io.Writer) io.Writer  { return w }

// keptLog implements retention.KeeperLog.
type keptLog struct{ *kept }

func (k keptLog) History() *history.History { return k.kept.History }

// madeHistory is the final state of a new history, and the time that each part of the work took.
type madeHistory struct {
	state              *fsm.State
	apply, write, keep time.Duration
	plain              int64 // bytes, as appended
}

// batchEvents is the size of a batch. logEvents is how many events are appended through Raft to measure an append.
const (
	batchEvents = 256
	logEvents   = 100_000
)

// makeHistory appends generated events as an agent does, in batches, while a keeper packs them in the background. It
// calls each of visits with the state at its revision.
func makeHistory(ctx context.Context, h *history.History, m genhistory.Mix, visits map[log.Revision]func(fsm.View)) (*madeHistory, error) {
	return writeHistory(ctx, h, m, m.All(), visits)
}

// writeHistory is makeHistory for given events. m has their cluster and their number.
func writeHistory(ctx context.Context, h *history.History, m genhistory.Mix, events iter.Seq2[[]byte, error], visits map[log.Revision]func(fsm.View)) (*madeHistory, error) {
	r := &madeHistory{state: fsm.New(m.Cluster)}
	log0 := keptLog{&kept{History: h}}
	k := retention.NewKeeper(retention.KeeperConfig{
		Log: log0, Past: past.New(past.Config{Log: past.HistoryLog{History: h}, Cluster: m.Cluster, Checkpoints: h}), Logger: slog.New(slog.DiscardHandler),
	})
	var batch []log.Record
	for event, err := range events {
		if err != nil {
			return nil, err
		}
		began := time.Now()
		record, _, err := r.state.Apply(event)
		r.apply += time.Since(began)
		if err != nil {
			return nil, err
		}
		r.plain += int64(61 + len(record.Event) + len(record.Chain))
		if visit := visits[record.Revision]; visit != nil {
			visit(r.state.View())
		}
		if batch = append(batch, record); len(batch) < batchEvents && int(record.Revision) < m.Events {
			continue
		}
		began = time.Now()
		if err := h.Append(batch); err != nil {
			return nil, err
		}
		r.write += time.Since(began)
		batch = batch[:0]
		log0.view = r.state.View()
		began = time.Now()
		if err := k.RunPending(ctx); err != nil {
			return nil, err
		}
		r.keep += time.Since(began)
	}
	began := time.Now()
	err := h.Sync()
	r.write += time.Since(began)
	return r, err
}

// appendAll appends generated events to a new log with Raft, as an agent does, but without the API. It returns the
// microseconds per event.
func appendAll(ctx context.Context, dir string, m genhistory.Mix) (float64, error) {
	id := cluster.Identity{Cluster: m.Cluster, Node: genhistory.Node(0), ServerID: "bench"}
	l, err := raftlog.Open(ctx, raftlog.Config{Dir: dir, Cluster: m.Cluster, Raft: cluster.RaftConfig(id)})
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	var took time.Duration
	var batch []*eventpb.Event
	n := 0
	for event, err := range m.From(0) {
		if err != nil {
			return 0, err
		}
		if n++; len(batch) < batchEvents-1 && n < m.Events {
			batch = append(batch, event)
			continue
		}
		began := time.Now()
		_, err := l.Append(ctx, append(batch, event)...)
		took += time.Since(began)
		if err != nil {
			return 0, errors.Join(err, l.Close(ctx))
		}
		batch = batch[:0]
	}
	return float64(took.Microseconds()) / float64(m.Events), l.Close(ctx)
}
