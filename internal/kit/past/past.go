// Package past computes the state at any revision or time, and the tables that a node had
// then. It reads the log of a running agent, or an archive: a directory or an exported file.
//
// To get the state at a revision, it replays the log from the nearest earlier state that it
// has: the empty log, a checkpoint, or a state that was requested recently.
//
//	checkpoint        kept Views of the last question      requested revision
//	    |..............|..........|.....|...|..|..............|
//	                              ^ a replay to a neighbour starts from the View before it
package past

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
)

// Errors of this package. The errors that wrap them name the revision or time.
var (
	// ErrFuture: the question is about a revision or a time in the future.
	ErrFuture = errors.New("is in the future")
	// ErrClock: a clock was wrong, so the log does not know which revision was in force at a time.
	ErrClock = errors.New("a clock was wrong")
	// ErrMoment: the text names no moment. The message lists examples that do.
	ErrMoment = errors.New("is neither a revision nor a time")
)

// Log gives a Past its records. It is a raftlog.Log, or a history.History wrapped in a HistoryLog.
type Log interface {
	Head() (log.Revision, log.Hash)
	// First returns the oldest revision that is kept.
	First() log.Revision
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
}

// costlyLog is a Log that downloads its records. A replay then reads none of them for questions that may come next,
// and skips only a checkpoint that is damaged or gone.
type costlyLog interface{ ReadsAreCostly() }

// Checkpoints gives a Past the stored states from which a replay can start.
type Checkpoints interface {
	// Checkpoints returns the revisions that have a checkpoint, sorted.
	Checkpoints() []log.Revision
	// OpenCheckpoint opens a checkpoint, in the format of View.WriteSnapshot.
	OpenCheckpoint(log.Revision) (io.ReadCloser, error)
}

// Config holds the dependencies of a Past.
type Config struct {
	Log     Log
	Cluster string
	// Checkpoints is optional. Without it, every replay starts at revision 0.
	Checkpoints Checkpoints
	// Now returns the time from which "-2h" counts back; default: the system's clock.
	Now func() time.Time
	// Logger is optional. It gets warnings about damaged checkpoints.
	Logger *slog.Logger
	// MaxRows is for [projections.Projection].
	MaxRows int
}

// Past answers questions about the past. It is safe for concurrent use. Only one replay
// runs at a time.
type Past struct {
	Config
	replayLock chan struct{} // a lock of capacity 1; the replay that runs holds it
	last       *fsm.State    // the state after the last replay, or nil; guarded by turn
	views      *lru.Cache[log.Revision, fsm.View]
	longest    atomic.Uint64 // see LongestReplay
	tables     tablesCache
	records    recordCache
}

// New returns a Past.
func New(config Config) *Past {
	if config.Now == nil {
		config.Now = time.Now
	}
	if config.Logger == nil {
		config.Logger = slog.New(slog.DiscardHandler)
	}
	p := &Past{Config: config, replayLock: make(chan struct{}, 1), views: newLRU[log.Revision, fsm.View](keptViews), tables: newTablesCache()}
	p.records.log = config.Log
	return p
}

// keptViews is how many Views are kept as starting points. Each needs memory only for what differs from its
// neighbours, a few megabytes at most.
const keptViews = 40

// keepBefore lists the distances before a requested revision at which a replay keeps Views. So a
// question about a slightly earlier revision also needs only a short replay.
var keepBefore = [...]log.Revision{8192, 2048, 512, 128, 32}

// View returns the state at a revision, exactly as every replica had it then. The error is
// ErrFuture, log.ErrCompacted, that of ctx, or a *log.CorruptError that names the first
// damaged record on the way.
func (p *Past) View(ctx context.Context, revision log.Revision) (fsm.View, error) {
	if err := p.acquire(ctx); err != nil {
		return fsm.View{}, err
	}
	defer p.release()
	return p.view(ctx, revision)
}

// ViewOnce does the same as View, but keeps nothing. Use it for a revision that will hardly be
// requested again.
func (p *Past) ViewOnce(ctx context.Context, revision log.Revision) (fsm.View, error) {
	if err := p.acquire(ctx); err != nil {
		return fsm.View{}, err
	}
	state, err := p.start(ctx, revision, 0)
	p.release()
	if err == nil {
		err = replay.Run(ctx, p.Log, revision, state)
	}
	if err != nil {
		return fsm.View{}, fmt.Errorf("state at revision %d: %w", revision, err)
	}
	v := state.View()
	if v.Revision() != revision {
		return fsm.View{}, fmt.Errorf("state at revision %d: %w", revision, &log.CorruptError{Revision: v.Revision() + 1, What: "the record is missing"})
	}
	return v, nil
}

func (p *Past) acquire(ctx context.Context) error {
	select {
	case p.replayLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *Past) release() { <-p.replayLock }

func (p *Past) view(ctx context.Context, revision log.Revision) (fsm.View, error) {
	head, _ := p.Log.Head()
	if revision > head {
		return fsm.View{}, fmt.Errorf("revision %d: %w; the newest is %d", revision, ErrFuture, head)
	}
	if v, ok := p.views.Get(revision); ok {
		return v, nil
	}
	v, err := p.replayTo(ctx, revision, checkpointCost)
	if errors.Is(err, log.ErrCorrupt) {
		// A replay from an older state meets the damage, but a checkpoint after it may
		// help.
		v, err = p.replayTo(ctx, revision, 0)
	}
	if err != nil {
		return fsm.View{}, fmt.Errorf("state at revision %d: %w", revision, err)
	}
	return v, nil
}

// replayTo replays the log up to a revision, and keeps Views on the way. It reads a checkpoint
// only if that saves more than minSaved events.
func (p *Past) replayTo(ctx context.Context, revision, minSaved log.Revision) (fsm.View, error) {
	state, err := p.nearest(ctx, revision, minSaved)
	if err != nil {
		return fsm.View{}, err
	}
	if start := state.View(); slices.Contains(p.checkpointsBefore(revision), start.Revision()) {
		p.views.Add(start.Revision(), start) // a search for an earlier change begins there
	}
	p.longest.Store(max(p.longest.Load(), uint64(revision-state.View().Revision())))
	for _, stop := range revisionsToKeep(state.View().Revision(), revision) {
		if err := replay.Run(ctx, &p.records, stop, state); err != nil {
			return fsm.View{}, err
		}
		v := state.View()
		if v.Revision() != stop {
			return fsm.View{}, &log.CorruptError{Revision: v.Revision() + 1, What: "the record is missing"}
		}
		p.views.Add(stop, v)
	}
	p.last = state
	return state.View(), nil
}

// LongestReplay returns the most events that a call of [Past.View] had to replay.
func (p *Past) LongestReplay() log.Revision { return log.Revision(p.longest.Load()) }

// nearest returns the State from which to replay to a revision. That is the State of the last replay if no other is
// nearer, or else a new one from p.start. Continuing the old State costs nothing, and fsm.View.ChangesSince then
// knows what has changed since its last View.
func (p *Past) nearest(ctx context.Context, revision, minSaved log.Revision) (*fsm.State, error) {
	last := p.last
	p.last = nil // after a failed replay, nobody must continue with the half-changed State
	if last != nil {
		at := last.View().Revision()
		kept, _ := p.keptViewUpTo(revision)
		checkpoints := p.checkpointsBefore(revision)
		if at <= revision && p.hasRecords(at, revision) && kept.Revision() <= at && (len(checkpoints) == 0 || checkpoints[0] <= at+minSaved) {
			return last, nil
		}
	}
	return p.start(ctx, revision, minSaved)
}

// hasRecords reports whether the log still has all records for a replay between two revisions.
func (p *Past) hasRecords(from, to log.Revision) bool { return from == to || from+1 >= p.Log.First() }

// checkpointCost is how many events can be replayed in the time that it takes to read a
// checkpoint, or a little less.
const checkpointCost = 8192

// revisionsToKeep returns the revisions at which a replay keeps a View. The last one is to.
func revisionsToKeep(from, to log.Revision) []log.Revision {
	var out []log.Revision
	for _, back := range keepBefore {
		if to > back && to-back > from {
			out = append(out, to-back)
		}
	}
	return append(out, to)
}

// start returns the State from which the replay to a revision is shortest. It reads a
// checkpoint only if that saves more than minSaved events.
func (p *Past) start(ctx context.Context, revision, minSaved log.Revision) (*fsm.State, error) {
	kept, ok := p.keptViewUpTo(revision)
	from := log.Revision(0)
	if ok = ok && p.hasRecords(kept.Revision(), revision); ok {
		from = kept.Revision()
	}
	checkpoints := p.checkpointsBefore(revision)
	_, costly := p.Log.(costlyLog)
	if minSaved > 0 && !ok && !costly {
		checkpoints = p.withNeighbours(checkpoints, revision)
	}
	var skipped error
	for _, at := range checkpoints {
		if ok && at <= from+minSaved {
			break
		}
		state, err := p.checkpoint(ctx, at)
		if err == nil {
			return state, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if costly && !errors.Is(err, log.ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		skipped = errors.Join(skipped, err)
		p.Logger.Warn("skipped a checkpoint", "revision", at, "error", err)
	}
	if ok {
		return fsm.Resume(kept), nil
	}
	if first := p.Log.First(); first > 1 {
		return nil, errors.Join(fmt.Errorf("%w: the oldest that can be replayed is %s", log.ErrCompacted, p.oldest(first)), skipped)
	}
	return fsm.New(p.Cluster), nil
}

// nearDistance is how far before a requested revision the next questions are expected.
// maxReplay limits the replay that makes them cheap.
const (
	nearDistance = 512
	maxReplay    = 1 << 17
)

// withNeighbours removes a checkpoint that is only shortly before the requested revision,
// if there is an earlier one to start from. Otherwise the revisions before that checkpoint
// would need a replay of their own. The state of the checkpoint itself is still read from
// it.
//
//	earlier one           checkpoint   requested revision
//	   |......................|...............|
//	                   nearDistance
func (p *Past) withNeighbours(checkpoints []log.Revision, revision log.Revision) []log.Revision {
	if len(checkpoints) == 0 || checkpoints[0] == revision || revision-checkpoints[0] >= nearDistance {
		return checkpoints
	}
	another := log.Revision(0)
	switch {
	case len(checkpoints) > 1:
		another = checkpoints[1]
	case p.Log.First() > 1:
		return checkpoints
	}
	if revision-another > maxReplay {
		return checkpoints
	}
	return checkpoints[1:]
}

// oldest describes the oldest state that exists.
func (p *Past) oldest(first log.Revision) string {
	if p.Checkpoints != nil {
		if all := p.Checkpoints.Checkpoints(); len(all) > 0 {
			return fmt.Sprintf("revision %d", all[0])
		}
	}
	return fmt.Sprintf("none: records begin at revision %d and there is no checkpoint", first)
}

// checkpointsBefore returns the checkpoints up to a revision after which all records are
// kept, the newest first.
func (p *Past) checkpointsBefore(revision log.Revision) []log.Revision {
	if p.Checkpoints == nil {
		return nil
	}
	first := p.Log.First()
	var out []log.Revision
	for _, at := range p.Checkpoints.Checkpoints() {
		if at <= revision && at+1 >= first {
			out = append([]log.Revision{at}, out...)
		}
	}
	return out
}

// checkpoint reads a checkpoint. It returns an error if the checkpoint does not belong to
// the chain of the records.
func (p *Past) checkpoint(ctx context.Context, at log.Revision) (*fsm.State, error) {
	r, err := p.Checkpoints.OpenCheckpoint(at)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	state, err := replay.ReadSnapshot(r)
	if err != nil {
		return nil, fmt.Errorf("checkpoint of revision %d: %w", at, err)
	}
	return state, p.checkCheckpoint(ctx, state.View(), at)
}

// checkCheckpoint checks that a checkpoint has the revision of its name and belongs to this log.
func (p *Past) checkCheckpoint(ctx context.Context, v fsm.View, at log.Revision) error {
	problem := ""
	switch {
	case v.Revision() != at:
		problem = fmt.Sprintf("it has revision %d", v.Revision())
	case v.Cluster() != p.Cluster:
		problem = fmt.Sprintf("it belongs to cluster %q, the log to %q", v.Cluster(), p.Cluster)
	case at+1 == p.Log.First():
		if b, ok := p.Log.(withBeginning); ok && b.ChainBeforeFirst() != v.Chain() {
			problem = fmt.Sprintf("its chain value is %s, the records begin after %s", v.Chain(), b.ChainBeforeFirst())
		}
	case at >= p.Log.First():
		record, err := p.Record(ctx, at)
		if errors.Is(err, log.ErrCorrupt) {
			return p.checkContinued(ctx, v, at)
		}
		if err != nil {
			return err
		}
		if record.Chain != v.Chain() || record.TimeNS != v.TimeNS() {
			problem = fmt.Sprintf("its chain value is %s, the record's is %s", v.Chain(), record.Chain)
		}
	}
	if problem == "" {
		return nil
	}
	return &log.CorruptError{Revision: at, What: "the checkpoint does not belong to the log: " + problem}
}

// checkContinued checks a checkpoint whose own record is lost: the next record must continue its
// chain.
func (p *Past) checkContinued(ctx context.Context, v fsm.View, at log.Revision) error {
	head, chain := p.Log.Head()
	if at < head {
		next, err := p.Record(ctx, at+1)
		if err != nil {
			return err
		}
		if log.Next(v.Chain(), log.Leaf(next.Event)) == next.Chain {
			return nil
		}
	} else if v.Chain() == chain {
		return nil
	}
	return &log.CorruptError{Revision: at, What: fmt.Sprintf("the checkpoint does not belong to the log: the records after it do not continue its chain value %s", v.Chain())}
}

// Record returns one record. The caller owns its bytes.
func (p *Past) Record(ctx context.Context, revision log.Revision) (log.Record, error) {
	if head, _ := p.Log.Head(); revision > head || revision == 0 {
		return log.Record{}, fmt.Errorf("revision %d: %w; the newest is %d", revision, ErrFuture, head)
	}
	var found log.Record
	err := p.Log.Read(ctx, revision, revision, func(r log.Record) error {
		found = r
		found.Event = append([]byte(nil), r.Event...)
		return nil
	})
	if err == nil && found.Revision != revision {
		err = &log.CorruptError{Revision: revision, What: "the record is missing"}
	}
	return found, err
}
