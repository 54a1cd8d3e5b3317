package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/encoded"
	"github.com/varve-net/varve/internal/x/offload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// Log is a node's copy of the replicated log. All methods may be called at any time from
// any goroutine.
type Log struct {
	config  Config
	history *history.History
	queue   *queue
	feed    feed
	view    atomic.Pointer[fsm.View]
	seed    *fsm.State // the state with which an empty log begins, or nil
	// seedBytes is nil, or the encoded state whose chain value is seedChain.
	seedBytes []byte
	seedChain log.Hash
	states    encoded.Cache
	// Open sets these: the revision of the newest snapshot, and the last one that was
	// applied after it.
	restored, opened log.Revision
	// committed is the last entry that was applied before the start, as far as that is known.
	committed appliedFields

	lock        *os.File
	files       files
	store       *store
	snapshots   newestSnapshot
	transport   *transport
	machine     *machine
	flight      inflight
	forwarding  *queue        // appends for Config.Forward
	outage      outage        // only forwardAll uses it
	yielded     time.Time     // when this server last gave up the leadership; only the proposer uses it
	publishMu   sync.Mutex    // held while view and feed change together
	observeMu   sync.Mutex    // makes the calls of config.Observe one at a time
	leadership  signal        // wakes when the leader changes, or there is none any more
	watcherDone chan struct{} // closed when first the proposer and then the watcher have ended
	clockLate   bool          // the last result of the watcher

	closing  sync.Once
	released chan struct{} // closed when Close has closed everything
	closeErr error

	background sync.WaitGroup        // for attend and forwardAll
	elections  chan raft.Observation // capacity 1: the leader has changed, or there is none any more
	restarts   chan struct{}         // capacity 1: Raft was told to end, and must be started again

	mu       sync.Mutex
	raft     *raft.Raft    // restartRaft replaces it
	cause    error         // why the log has stopped; ErrClosed after Close
	stopped  chan struct{} // closed when cause is set
	shutdown raft.Future   // of raft.Shutdown, or nil

	appending atomic.Pointer[time.Time] // since when records are being appended to the history; or nil
	bypassed  atomic.Pointer[bypass]    // see LeaderAnswered
	disk      offload.Queue             // a worker's writes to the history

	older    olderMark
	backfill backfiller
}

var (
	_ log.Appender = (*Log)(nil)
	_ log.Proposer = (*Log)(nil)
	_ log.Reader   = (*Log)(nil)
)

// Open opens the log in a directory, or creates an empty one. If this server is the only
// voter, it leads and has applied every event when Open returns. With several voters Open
// does not wait for the others, and View returns the state from before the node stopped.
// The error is ErrInUse if another Log uses the directory. It wraps a *log.CorruptError,
// which says what to do, if Raft's files are damaged or the files in the directory do not
// belong together. Damage to the history alone is not an error: the state comes from Raft's
// files, and only the damaged records cannot be read (history.Lost).
func Open(ctx context.Context, config Config) (*Log, error) {
	return openWith(config, func(l *Log) error {
		if err := l.open(ctx); err != nil {
			return err
		}
		l.config.Latest.log.Store(l)
		if config.Sources != nil {
			l.background.Go(l.backfillLoop)
		}
		return nil
	})
}

// openWith makes a Log and calls open. If that fails, it closes everything that was opened.
func openWith(config Config, open func(*Log) error) (*Log, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, fmt.Errorf("log: %w", err)
	}
	l := newLog(config)
	if err := open(l); err != nil {
		l.stop(err)
		return nil, fmt.Errorf("log %s: %w", config.Dir, errors.Join(wrapDiskError(err), l.release()))
	}
	return l, nil
}

func newLog(config Config) *Log {
	return &Log{
		config: config, queue: newQueue(&config), forwarding: newQueue(&config),
		elections: make(chan raft.Observation, 1), restarts: make(chan struct{}, 1),
		watcherDone: make(chan struct{}), released: make(chan struct{}), stopped: make(chan struct{}),
	}
}

// Replayed returns the number of events that Open applied after the snapshot.
func (l *Log) Replayed() uint64 { return uint64(l.opened - l.restored) }

func (l *Log) open(ctx context.Context) (err error) {
	if err := l.openHistory(); err != nil {
		return err
	}
	if l.seed != nil {
		from := l.seed.View()
		if last, _ := l.history.Last(); last != from.Revision() {
			if err := l.history.Begin(from.Revision(), from.Chain()); err != nil {
				return err
			}
		}
	}
	if err := l.recoverPanics(l.start); err != nil {
		return err
	}
	alone, err := l.isOnlyVoter()
	if err != nil {
		return err
	}
	if !alone {
		if err := cmp.Or(l.publishLastState(ctx), l.recoverPanics(l.applyCommitted)); err != nil {
			return err
		}
	}
	l.background.Go(l.superviseRaft)
	if alone {
		l.Vote()
		if err := l.leadAlone(ctx); err != nil {
			return err
		}
	}
	l.opened = l.View().Revision()
	if l.config.Forward != nil {
		l.background.Go(l.forwardAll)
	}
	go l.propose()
	go l.makeSnapshots()
	return nil
}

// openHistory locks the directory and opens the history, which all nodes have.
func (l *Log) openHistory() (err error) {
	if err := os.MkdirAll(l.config.Dir, 0o750); err != nil {
		return err
	}
	if l.lock, err = lock(l.config.Dir); err != nil {
		return err
	}
	l.history, err = history.Open(filepath.Join(l.config.Dir, historyDir), l.config.SegmentBytes, l.config.Logger)
	if err == nil && l.config.Sources != nil {
		l.history.AwaitGaps(0)
		l.history.AwaitOlder(l.olderMissing())
	}
	return err
}

// recoverPanics calls a function in which bbolt or Raft may panic, and returns the panic as
// an error.
func (l *Log) recoverPanics(open func() error) (err error) {
	// bbolt panics on damaged pages. If its file was cut short, reading the mapped memory
	// causes a fault. Raft panics when it cannot read its data.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			if err = l.Err(); err == nil {
				err = &log.CorruptError{What: fmt.Sprintf("%s cannot be read (%v); restore the directory from a copy", filepath.Join(l.config.Dir, stableFile), p)}
			}
		}
	}()
	return open()
}

// start opens the files that Raft needs, and starts Raft.
func (l *Log) start() error {
	c := &l.config
	var err error
	if l.snapshots, err = openSnapshots(c, l.fail); err != nil {
		return err
	}
	l.store = &store{snapshots: l.snapshots, stop: l.failDisk, restartRaft: l.askRestart, refusalReason: l.refusalReason, writeTimeout: 2 * c.Raft.ElectionTimeout}
	if l.transport, err = newTransport(c); err != nil {
		return err
	}
	l.store.abstains.Store(c.Abstain)
	l.transport.abstains = l.store.abstains.Load
	l.transport.hangs, l.transport.onStored, l.store.sendAhead = l.store.hangs, l.announceCommit, l.sendAhead
	newest, err := l.snapshots.newest()
	if err != nil {
		return err
	}
	last, _ := l.history.Last()
	fresh := newest.Index == 0 && (last == 0 || c.Join) || l.seed != nil // a worker that becomes a voter already has a history
	if err := l.openFiles(fresh, l.snapshots); err != nil {
		return err
	}
	if err := l.checkContinuity(newest.Index); err != nil {
		return err
	}
	if err := l.dropOutdatedEntries(newest.Index); err != nil {
		return err
	}
	l.committed = l.files.progress.committed().appliedFields
	if err := l.resumeProgress(); err != nil {
		return err
	}
	l.machine = &machine{log: l, state: fsm.New(c.Cluster), unsaved: snapshotTrigger{due: make(chan struct{}, 1)}}
	if l.seed != nil {
		l.machine.state = l.seed
	}
	view := l.machine.state.View()
	l.view.Store(&view)
	l.feed.reset(view.Revision(), view.Chain())
	l.store.Store, l.store.StableStore, l.store.progress = l.files.entries, l.files.stable, &l.files.progress
	l.background.Go(inbox{log: l, loss: l.transport.loss}.run)
	return l.startRaft()
}

// startRaft starts Raft with the data on disk.
func (l *Log) startRaft() error {
	l.store.running.Store(false)
	r, err := raft.NewRaft(l.config.Raft, l.machine, l.store, l.store, l.snapshots, l.transport)
	if err != nil {
		return cmp.Or(l.Err(), err)
	}
	l.store.running.Store(true)
	r.RegisterObserver(raft.NewObserver(l.elections, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	}))
	l.mu.Lock()
	l.raft, l.shutdown = r, nil
	l.mu.Unlock()
	return nil
}

// currentRaft returns the running Raft, or nil.
func (l *Log) currentRaft() *raft.Raft {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.raft
}

// await waits for the result of a Raft future. Raft may stop without an answer, so await
// also returns when the log stops.
func (l *Log) await(ctx context.Context, f raft.Future) error {
	answered := make(chan error, 1)
	if endsAt(f, l.stopped) && ctx.Done() == nil {
		answered <- f.Error()
	} else {
		go func() { answered <- f.Error() }()
	}
	select {
	case err := <-answered:
		return cmp.Or(l.Err(), wrapRaftError(err))
	case <-l.stopped:
		return l.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// endsAt makes f.Error return when stopped is closed, and reports whether it can. Raft's futures have an exported field for
// that, but their types are private, and Raft sets it only in a few. Without it, a goroutine would wait for ever.
func endsAt(f raft.Future, stopped chan struct{}) bool {
	future := reflect.ValueOf(f)
	if future.Kind() != reflect.Pointer { // the future is only an error
		return false
	}
	field := future.Elem().FieldByName("ShutdownCh")
	if field.CanSet() {
		field.Set(reflect.ValueOf(stopped))
	}
	return field.CanSet()
}

// wrapRaftError adds the errors of package log, which callers know, to those of Raft.
func wrapRaftError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%w: %w", log.ErrNotLeader, err)
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown):
		return fmt.Errorf("%w: %w", log.ErrUncertain, err)
	}
	return err
}

// compareHeads checks that the replay and the history end at the same record.
func (l *Log) compareHeads() error {
	view := l.View()
	last, chain := l.history.Last()
	switch {
	case last > view.Revision():
		return shortRaftLogError{&log.CorruptError{Revision: view.Revision() + 1, What: fmt.Sprintf(
			"history goes up to revision %d, but the replay of the Raft log ends at %d: the Raft log has lost acknowledged events; restore both from the same copy",
			last, view.Revision())}}
	case last < view.Revision() || chain != view.Chain():
		return &log.CorruptError{Revision: view.Revision(), What: fmt.Sprintf(
			"history ends at revision %d with chain value %s, but the state is at revision %d with chain value %s; restore both from the same copy",
			last, chain, view.Revision(), view.Chain())}
	}
	l.config.Logger.Info("opened the log", "dir", l.config.Dir, "revision", last, "chain", chain)
	return nil
}

// Err returns nil while the log works, log.ErrClosed after Close, or else the error that
// stopped the log.
func (l *Log) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cause
}

// Done is closed when the log has stopped. Err says why. Close must still be called.
func (l *Log) Done() <-chan struct{} { return l.stopped }

// fail stops the log because of an error of its own. Any goroutine may call it, also Raft's. Only the first call has an
// effect. Raft keeps running until Close so that all waiting callers get an answer, but the machine applies nothing
// more.
func (l *Log) fail(err error) {
	if l.stop(err) {
		l.config.Logger.Error("the log stopped", "dir", l.config.Dir, "error", err)
	}
}

func (l *Log) stop(cause error) (first bool) {
	l.mu.Lock()
	first = l.cause == nil
	if first {
		l.cause = cause
		close(l.stopped)
	}
	cause = l.cause
	l.mu.Unlock()
	l.queue.close(cause)
	l.forwarding.close(cause)
	return first
}

// failDisk stops the log and Raft when the disk does not store what Raft must write. If
// Raft went on, it would step down, elect itself again and panic when it cannot save its
// term.
func (l *Log) failDisk(err error) {
	l.fail(err)
	l.shutdownRaft()
}

// shutdownRaft tells Raft to end, and does not wait for that.
func (l *Log) shutdownRaft() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.raft != nil && l.shutdown == nil {
		l.shutdown = l.raft.Shutdown()
	}
}

// Close shuts the log down cleanly: another voter becomes the leader, new appends fail, entries in progress are
// finished, the history is made durable, and the directory is unlocked. If ctx ends first, Close returns its error and
// goes on in the background.
func (l *Log) Close(ctx context.Context) error {
	l.closing.Do(func() {
		go func() {
			defer close(l.released)
			l.handOver()
			l.queue.close(log.ErrClosed)
			<-l.watcherDone
			l.stop(log.ErrClosed)
			l.closeErr = l.release()
		}()
	})
	select {
	case <-l.released:
		return l.closeErr
	case <-ctx.Done():
		return fmt.Errorf("close log %s: %w", l.config.Dir, ctx.Err())
	}
}

// release waits until Raft has ended, and closes everything that was opened.
func (l *Log) release() error {
	var errs []error
	l.background.Wait()
	l.shutdownRaft()
	if l.shutdown != nil {
		errs = append(errs, l.shutdown.Error())
	}
	if l.machine != nil {
		errs = append(errs, l.machine.endReplay())
	}
	errs = append(errs, l.files.close())
	if l.history != nil {
		errs = append(errs, l.history.Close())
	}
	if l.lock != nil {
		errs = append(errs, l.lock.Close())
	}
	return errors.Join(errs...)
}
