package raftlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// Follow opens the log of a node that does not vote. It offers the same as that of a voter,
// but gets its records from a Source, and Config.Forward commits appends. Follow returns
// when there is a state. That is the state that this node had when it stopped, for which it
// needs no source. With an empty directory, it is the newest state of the source. Earlier
// records are fetched later, in the background, as far back as the source has them.
//
// Each record must continue the hash chain, and must have the same effect on the state here
// as on the voters. Otherwise the log stops with a *log.CorruptError. It also does that if
// the voters' log is not the one that this node has followed before.
//
// To make a voter of a worker, call Close, and then Open with Config.Join in the same
// directory. Open finds the history and creates Raft's files. To make a worker of a voter,
// call Close and then Follow, which removes these files. Before that, the voter must be
// removed from the members (Log.Remove): a server that forgets its votes must not vote.
func Follow(ctx context.Context, config Config, source Source) (*Log, error) {
	config.Transport, config.Join = nil, false // so that the same Config can be used for both roles
	if config.Sources == nil {
		config.Sources = slices.Values([]Source{source})
	}
	return openWith(config, func(l *Log) error {
		w, began := &worker{log: l, source: source, checkpointDue: make(chan fsm.View, 1)}, time.Now()
		if err := w.open(ctx); err != nil {
			return err
		}
		l.config.Latest.log.Store(l)
		w.start(min(mapsFactor*time.Since(began), mostBackfillDelay))
		return nil
	})
}

// worker updates a Log from a Source.
type worker struct {
	log    *Log
	source Source
	state  *fsm.State

	standIn bool // the log is that of a voter, and Raft stores the records later; see FollowWhileStuck
	leftOut leftOut

	// Only the jobs of log.disk use the next two lines.
	storeErr      error         // after this error nothing more is stored
	events, bytes uint64        // applied since the last checkpoint
	checkpointDue chan fsm.View // views for which a checkpoint is due
}

// followRetry is how long a worker waits after an error of its source.
const followRetry = time.Second

func (w *worker) open(ctx context.Context) (err error) {
	l := w.log
	if err := l.openHistory(); err != nil {
		return err
	}
	if err := removeRaftFiles(l.config.Dir); err != nil {
		return err
	}
	empty := fsm.New(l.config.Cluster).View()
	l.view.Store(&empty)
	if err := w.publishLastState(ctx); err != nil {
		if ctx.Err() != nil || errors.Is(err, log.ErrUpgradeNeeded) {
			return err
		}
		l.config.Logger.Warn("cannot read the last state from the history; taking it from a voter", "error", err)
		w.state = nil
	}
	for tried := false; w.state == nil; tried = true {
		err := w.fetchState(ctx)
		if errors.Is(err, log.ErrUpgradeNeeded) || errors.Is(err, errOtherCluster) {
			return err
		}
		if err != nil && !tried {
			l.config.Logger.Warn("cannot get a state from the voters; trying again", "error", err)
		}
		if err != nil {
			if !timing.Sleep(ctx, followRetry) {
				return errors.Join(ctx.Err(), err)
			}
		}
	}
	l.opened = l.View().Revision()
	return nil
}

// publishLastState publishes the state that this worker had when it stopped. An empty directory has none.
func (w *worker) publishLastState(ctx context.Context) error {
	l := w.log
	state := l.nearestState(l.View())
	l.restored = state.View().Revision()
	last, _ := l.history.Last()
	if l.restored > last { // a crash came before the history could continue there
		return w.installFirstState(state)
	}
	if last == 0 {
		return nil
	}
	if err := replay.Run(ctx, l.history, last, state); err != nil {
		return err
	}
	w.state = state
	l.publish(state.View(), nil)
	return nil
}

var errOtherCluster = errors.New("the voters belong to another cluster")

// fetchState installs the newest state of the source. It is needed if there is no state
// here, or if the source no longer has the next records.
func (w *worker) fetchState(ctx context.Context) error {
	state, err := w.log.fetchedState(w.source.Snapshot(ctx))
	if err != nil {
		return err
	}
	view, cluster := state.View(), w.log.config.Cluster
	last, chain := w.log.history.Last()
	if w.state != nil {
		last, chain = w.head()
	}
	switch {
	case view.Cluster() != cluster:
		return fmt.Errorf("%w: theirs is %q, that of this node is %q", errOtherCluster, view.Cluster(), cluster)
	case view.Revision() < last:
		return fmt.Errorf("the voter has revision %d, but this node already had %d", view.Revision(), last)
	case view.Revision() == last && last > 0 && view.Chain() != chain:
		return w.divergedError(last)
	}
	w.log.config.Logger.Info("took the state from a voter", "revision", view.Revision())
	if w.state == nil {
		return w.installFirstState(state)
	}
	w.state = state
	w.store(view, backlogBytes+1, func() error { return w.resumeAt(view) }) // only one state may wait
	w.log.publish(view, nil)
	return w.log.Err()
}

// head returns the revision and the chain value of the worker's state.
func (w *worker) head() (log.Revision, log.Hash) {
	view := w.state.View()
	return view.Revision(), view.Chain()
}

func (w *worker) installFirstState(state *fsm.State) error {
	view := state.View()
	if err := w.log.resumeHistoryAt(view); err != nil {
		return err
	}
	w.state = state
	w.log.publish(view, nil)
	return nil
}

// Old records can wait until policy is in force. Building the maps takes about mapsFactor times as long as reading the state.
const (
	mapsFactor        = 2
	mostBackfillDelay = 10 * time.Second
)

// start follows the source until the log is closed or fails.
func (w *worker) start(backfillDelay time.Duration) {
	l := w.log
	ctx := l.untilStopped()
	l.background.Go(func() { w.followAndFlush(ctx) })
	l.background.Go(func() {
		if l.sleep(backfillDelay) {
			l.backfillLoop()
		}
	})
	l.background.Go(func() { w.writeCheckpoints(ctx) })
	if l.config.Forward != nil {
		l.background.Go(l.forwardAll)
	}
	go l.forwardOrReject()
}

// untilStopped returns a context that ends when the log stops.
func (l *Log) untilStopped() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	l.background.Go(func() {
		<-l.stopped
		cancel()
	})
	return ctx
}

// forwardOrReject passes all appends to Forward. Without Forward, it rejects them.
func (l *Log) forwardOrReject() {
	defer close(l.watcherDone)
	for {
		batch, ok := l.queue.take()
		if !ok {
			return
		}
		answerAll(l.route(batch), nil, log.ErrNotLeader)
	}
}
