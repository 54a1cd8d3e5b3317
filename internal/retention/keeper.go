package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// The code in keeper*.go maintains a node's history in the background. It writes checkpoints, so
// that a short replay gives the state at any revision. It packs sealed segments and deletes
// old ones according to the retention limits. Once a day it reads the whole history to find
// damage.
//
// While events come in, it works at most a twentieth of the time. Nothing waits for it. If a
// step fails, it reports the error and tries again.

// KeeperLog is the log that a keeper maintains: a raftlog.Log.
type KeeperLog interface {
	View() fsm.View
	History() *history.History
	// Changed returns a channel that is closed when the head changes.
	Changed() <-chan struct{}
	// Snapshot writes a snapshot of the head, so that a restart needs no earlier record.
	Snapshot(context.Context) error
	// CheckSpace returns log.ErrNoSpace if appends need the space that is left on the disk.
	CheckSpace() error
	// Sparing returns a writer to w. It fails with log.ErrNoSpace before it uses up the
	// space that appends need.
	Sparing(w io.Writer) io.Writer
}

// KeeperConfig holds the settings of a Keeper. A zero number means the default.
type KeeperConfig struct {
	Log  KeeperLog
	Past *past.Past
	// A new checkpoint is due after this many Events, changed Rows or Bytes of records,
	// whichever limit is reached first. Rows limit the time of a replay for any kind of
	// event, and Bytes limit the time of reading. The defaults are 65536, 262144 and 32
	// MiB.
	Events log.Revision
	Rows   uint64
	Bytes  int64
	// Records are kept until one of these limits is exceeded; 0: for ever. Every revision
	// that is kept can be replayed. MaxBytes counts records and checkpoints together.
	MaxAge   time.Duration
	MaxBytes int64
	// Archived returns the newest revision in all copies of the log, such as the archive; nil: there is none. Later
	// records stay beyond MaxAge, and up to twice MaxBytes.
	Archived func() log.Revision
	// MostRows limits the state for which gaps between checkpoints are filled at once, since that needs a second state in
	// memory. With more rows, they wait until a question about the past has met one. 0: no limit.
	MostRows int
	Logger   *slog.Logger
	Now      func() time.Time // default: the system's clock; then MaxAge follows a jump ahead only after an hour
}

const (
	defaultEvents = 65536
	defaultRows   = 4 * defaultEvents
	defaultBytes  = 32 << 20
	// idleInterval is how long the head must not change before the node counts as idle. A busy node
	// is checked at the same interval.
	idleInterval = time.Second
	// pauseFactor says how long a keeper pauses on a busy node, as a multiple of its last working
	// time.
	pauseFactor = 19
	// checkEvery is the time between two checks of the whole history.
	checkEvery = 24 * time.Hour
	// retry is how long a keeper waits after an error.
	retry = 10 * time.Second
)

// Keeper maintains one history.
type Keeper struct {
	KeeperConfig
	ageNow  func() time.Time      // the time from which MaxAge counts back; only for retain
	damaged map[log.Revision]bool // segments that could not be packed or split
	cost    uint64                // rows that changed up to the newest checkpoint made here
	checked time.Time             // the last check of the whole history
	warned  time.Time             // the last check for records that will be deleted soon
	turn    int                   // the task that the next round tries first
}

// NewKeeper returns a Keeper.
func NewKeeper(config KeeperConfig) *Keeper {
	if config.Events == 0 {
		config.Events = defaultEvents
	}
	if config.Rows == 0 {
		config.Rows = defaultRows
	}
	if config.Bytes == 0 {
		config.Bytes = defaultBytes
	}
	ageNow := config.Now
	if config.Now == nil {
		steady := timing.SteadyFrom(config.Log.View().TimeNS())
		config.Now, ageNow = time.Now, func() time.Time { return steady.Of(time.Now()) }
	}
	return &Keeper{KeeperConfig: config, ageNow: ageNow, damaged: map[log.Revision]bool{}}
}

// Run maintains the history until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	failing := false
	var seen log.Revision
	for ctx.Err() == nil {
		changed := k.Log.Changed()
		head := k.Log.View().Revision()
		began := time.Now()
		did, err := k.round(ctx, head == seen)
		wait := idleInterval
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			failing, wait = true, retry
			k.Logger.Error("maintenance of the history failed; its records are safe, and the next try follows soon", "error", err)
		case failing:
			failing = false
			k.Logger.Info("maintenance of the history works again")
		}
		if did && err == nil && head != seen {
			k.spareAppends(ctx, pauseFactor*time.Since(began)-wait)
		}
		idle := !did && head == seen && err == nil
		seen = head
		if idle {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			case <-time.After(min(time.Minute, ageStep(cmp.Or(k.MaxAge, checkEvery)))): // records also expire by age
			}
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
}

// spareAppends pauses, but only as long as events come in.
func (k *Keeper) spareAppends(ctx context.Context, pause time.Duration) {
	for ; pause > 0; pause -= idleInterval {
		head := k.Log.View().Revision()
		if !timing.Sleep(ctx, min(pause, idleInterval)) || k.Log.View().Revision() == head {
			return
		}
	}
}

// RunPending does all pending work now. Unlike Run, it does not pause on a busy node.
func (k *Keeper) RunPending(ctx context.Context) error {
	for {
		k.turn = 0
		if did, err := k.round(ctx, false); !did || err != nil {
			return err
		}
	}
}

// round does the next task that is due, and reports whether there was one. It fills gaps
// between checkpoints only on an idle node. On a busy node the tasks take turns, because
// one of them may always be due.
func (k *Keeper) round(ctx context.Context, idle bool) (did bool, err error) {
	if idle {
		k.turn = 0 // packing first lets retention keep more
	}
	jobs := []func(context.Context) (bool, error){k.warnOfDeletion, k.checkpoint, k.pack, k.retain}
	for range jobs {
		job := jobs[k.turn]
		k.turn = (k.turn + 1) % len(jobs)
		if did, err = job(ctx); did || err != nil {
			return did, err
		}
	}
	if !idle {
		return false, nil
	}
	for _, job := range []func(context.Context) (bool, error){k.check, k.bridgeLoss, k.fill, k.index} {
		if did, err = job(ctx); did || err != nil {
			return did, err
		}
	}
	return false, nil
}

// check reads the whole history once a day. So damage is found while a copy may still
// exist.
func (k *Keeper) check(ctx context.Context) (bool, error) {
	if now := k.Now(); now.Sub(k.checked) < checkEvery {
		return false, nil
	}
	h := k.Log.History()
	if err := h.Check(ctx); err != nil {
		return true, fmt.Errorf("check the history: %w", err)
	}
	k.checked = k.Now()
	for _, l := range h.Lost() {
		k.Logger.Error("a part of the history is lost; the rest can still be read", "first", l.First, "last", l.Last, "error", l.Err)
	}
	return true, k.renewCheckpoints(ctx)
}

// renewCheckpoints computes the checkpoints again whose files cannot be read to their end.
func (k *Keeper) renewCheckpoints(ctx context.Context) error {
	for _, at := range k.Log.History().Checkpoints() {
		if ctx.Err() != nil || k.hasWholeCheckpoint(at) {
			continue
		}
		view, err := k.Past.ViewOnce(ctx, at)
		if err != nil {
			k.Logger.Error("a checkpoint is damaged, and cannot be computed from the history", "revision", at, "error", err)
			continue
		}
		if err := k.write(view); err != nil {
			return err
		}
		k.Logger.Warn("a checkpoint was damaged, and is written again", "revision", at)
	}
	return ctx.Err()
}

func (k *Keeper) hasWholeCheckpoint(at log.Revision) bool {
	r, err := k.Log.History().OpenCheckpoint(at)
	if err != nil {
		return false
	}
	defer r.Close()
	size, err := io.Copy(io.Discard, r)
	return err == nil && size > 0
}

// bridgeLoss writes a checkpoint after the last lost record, because no replay can cross the
// gap.
func (k *Keeper) bridgeLoss(context.Context) (bool, error) {
	lost := k.Log.History().Lost()
	view := k.Log.View()
	if len(lost) == 0 || k.lastCheckpoint(view.Revision()) >= lost[len(lost)-1].Last {
		return false, nil
	}
	return true, k.write(view)
}

// checkpoint writes a checkpoint of the newest state if the last one is old enough.
func (k *Keeper) checkpoint(ctx context.Context) (bool, error) {
	view := k.Log.View()
	last := k.lastCheckpoint(view.Revision())
	if view.Revision() <= last {
		return false, nil
	}
	if view.Cost() < k.cost {
		k.cost = 0 // another State, after a restart or a snapshot
	}
	if due := view.Revision()-last >= k.Events || view.Cost()-k.cost >= k.Rows; !due {
		bytes, err := k.bytesSince(last)
		if err != nil || bytes < k.Bytes {
			return false, err
		}
	}
	err := k.writeShared(ctx, last, view)
	if err == nil {
		k.cost = view.Cost()
	}
	return true, err
}

// lastCheckpoint returns the newest checkpoint up to a revision, or the beginning of the records.
func (k *Keeper) lastCheckpoint(revision log.Revision) log.Revision {
	h := k.Log.History()
	found := h.First() - 1
	for _, at := range h.Checkpoints() {
		if at <= revision {
			found = max(found, at)
		}
	}
	return found
}

// bytesSince estimates the size of the records after a revision, before they are packed.
func (k *Keeper) bytesSince(revision log.Revision) (int64, error) {
	segments, err := k.Log.History().Segments()
	if err != nil {
		return 0, err
	}
	var sum int64
	for _, s := range segments {
		if s.Last > revision && s.Last >= s.First { // a new segment has no records yet
			sum += s.Bytes * int64(s.Last-max(revision, s.First-1)) / int64(s.Last-s.First+1)
		}
	}
	return sum, nil
}

// pack packs the oldest sealed segment that is not packed yet.
func (k *Keeper) pack(context.Context) (bool, error) {
	return k.packNext(func(s history.Segment) bool { return s.Packed })
}

// index packs a segment again that an older version packed without an index of its streams.
func (k *Keeper) index(context.Context) (bool, error) {
	return k.packNext(func(s history.Segment) bool { return s.Indexed })
}

// packNext packs the oldest sealed segment for which done is false.
func (k *Keeper) packNext(done func(history.Segment) bool) (bool, error) {
	h := k.Log.History()
	segments, err := h.Segments()
	if err != nil {
		return false, err
	}
	for _, s := range segments {
		if !s.Sealed || done(s) || s.Damaged || k.damaged[s.First] {
			continue
		}
		if err := k.Log.CheckSpace(); err != nil {
			return true, fmt.Errorf("pack the history segment of revision %d: %w", s.First, err)
		}
		err := h.Pack(s.First)
		if errors.Is(err, log.ErrCorrupt) {
			// The segment stays as it is, so that someone can restore it. The error is
			// logged once.
			k.damaged[s.First] = true
			k.Logger.Error("a history segment is damaged", "error", err)
			return true, nil
		}
		return true, err
	}
	return false, nil
}

// fill writes the first missing checkpoint between two others, or before the newest state.
func (k *Keeper) fill(ctx context.Context) (bool, error) {
	h := k.Log.History()
	from := h.First() - 1
	for _, at := range append(h.Checkpoints(), k.Log.View().Revision()) {
		if at <= from {
			continue
		}
		if gap := k.Events * 3 / 2; at-from > gap {
			if k.isLarge() && k.Past.LongestReplay() <= gap {
				return false, nil
			}
			view, err := k.Past.ViewOnce(ctx, from+k.Events)
			if errors.Is(err, log.ErrCorrupt) || errors.Is(err, log.ErrCompacted) {
				// No replay can start here: a record on the way is damaged, or older
				// records are still being added to the history.
				k.Logger.Debug("no checkpoint between two others", "error", err)
				from = at
				continue
			}
			if err != nil {
				return true, err
			}
			return true, k.write(view)
		}
		from = at
	}
	return false, nil
}

// isLarge reports whether the state has more than MostRows.
func (k *Keeper) isLarge() bool { return k.MostRows > 0 && k.Log.View().Len() > k.MostRows }
