package flows

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
)

// Read reads the details. It calls flow for each flow that was seen in a period, and gap for each part of the
// period for which the record is incomplete. Both are sorted by time, and gap may be nil. A
// flow that was seen in several blocks comes once for each block. FromNS and toNS are
// nanoseconds since the Unix epoch, both inclusive. Read also returns the counts in memory.
// If one of the functions returns an error, Read stops and returns it.
func (s *Store) Read(ctx context.Context, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	return s.read(ctx, s.snapshot(), fromNS, toNS, flow, gap)
}

// Follow first reads all flows since a time, and summaries before the details. Then it calls live once. After that
// it calls flow for each event, with a Count of 1, until ctx ends or a function fails. If
// the reader is too slow, a Gap says how many events it missed.
func (s *Store) Follow(ctx context.Context, fromNS int64, flow func(*Flow) error, gap func(Gap) error, live func() error) error {
	return s.follow(ctx, newWindow(fromNS, 0, flow, gap), live)
}

// follow is [Store.Follow] for a window, whose end it sets.
func (s *Store) follow(ctx context.Context, w *window, live func() error) error {
	to := &follower{flows: make(chan Flow, followBuffer), withLate: w.withLate}
	s.mu.Lock()
	segments := s.snapshotLocked()
	w.toNS = s.now().UnixNano()
	if segments.pending != nil {
		w.toNS = segments.pending.toNS // the follower gets what comes later, so that is no gap
	}
	s.followers[to] = struct{}{}
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		delete(s.followers, to)
		s.mu.Unlock()
	}()
	var err error
	if len(segments.segments) > 0 && w.fromNS >= segments.segments[0].fromNS {
		err = w.finish(ctx, segments, piece{}, w.fromNS)
	} else {
		err = w.readAll(ctx, segments, false)
	}
	if err != nil {
		return err
	}
	if err := live(); err != nil {
		return err
	}
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case f := <-to.flows:
			s.mu.Lock()
			missed := to.missed
			to.missed = 0
			s.mu.Unlock()
			if missed > 0 {
				if err := w.gap(Gap{FromNS: f.FirstNS, ToNS: f.FirstNS, Overflowed: missed}); err != nil {
					return err
				}
			}
			if err := w.flow(&f); err != nil {
				return err
			}
		}
	}
}

// snapshot is a copy of the store's metadata, so that reading does not block the store.
type snapshot struct {
	segments  []segment
	summaries []segment
	summed    piece  // the newest details that the summaries have
	pending   *block // the counts in memory; nil for a read-only store
}

func (s *Store) snapshot() snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.snapshotLocked()
}

func (s *Store) snapshotLocked() snapshot {
	out := snapshot{summed: s.summaries.summedUpTo()}
	for _, seg := range s.summaries.segments {
		out.summaries = append(out.summaries, *seg)
	}
	for _, seg := range s.segments {
		out.segments = append(out.segments, *seg)
	}
	if s.readOnly || s.isBlind() {
		return out
	}
	out.pending = &block{fromNS: s.fromNS, toNS: s.now().UnixNano(), gap: s.gap, overflowed: s.overflowed, ending: endingRunning, resumesNS: s.resumesNS}
	for _, f := range s.counts {
		out.pending.fromNS = min(out.pending.fromNS, f.FirstNS)
		out.pending.flows = append(out.pending.flows, *f)
	}
	sortByAge(out.pending.flows)
	return out
}

func (s *Store) read(ctx context.Context, snap snapshot, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	w := newWindow(fromNS, toNS, flow, gap)
	return w.finish(ctx, snap, piece{}, fromNS)
}

// finish reports the details after a piece, the counts in memory, and the last gap. It reads no file that ends before sinceNS.
func (w *window) finish(ctx context.Context, snap snapshot, after piece, sinceNS int64) error {
	err := eachBlock(ctx, snap.segments, after, sinceNS, w.toNS, &w.damage, func(b *block, _ piece) error { return w.block(b) })
	if err == nil && snap.pending != nil {
		err = w.block(snap.pending)
	}
	if err != nil {
		return err
	}
	return w.end()
}

// eachBlock calls fn for the blocks after a piece, with their places, and does not load them. It skips the files
// outside a period, but for the next one, which says why the period may end in a gap.
// It describes a damaged file in damage, and continues with the next one.
func eachBlock(ctx context.Context, all []segment, after piece, fromNS, toNS int64, damage *string, fn func(*block, piece) error) error {
	// If an older release has trimmed the file of the piece, its blocks are in a later one.
	renamed := after.endNS != 0 && !slices.ContainsFunc(all, func(seg segment) bool { return seg.name == after.segment })
	for i := range all {
		seg := &all[i]
		next := i > 0 && all[i-1].fromNS <= toNS && seg.fromNS > toNS
		if seg.name < after.segment || !seg.overlaps(fromNS, toNS) && !next {
			continue
		}
		at := piece{segment: seg.name, to: headerSize}
		if seg.name == after.segment {
			at.to = max(at.to, after.to)
		}
		err := seg.heads(at.to, seg.end, func(b *block, end int64) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			at.from, at.to = at.to, end
			if renamed && b.toNS <= after.endNS {
				return nil
			}
			return fn(b, at)
		})
		problem, damaged := errors.AsType[*problemError](err)
		if damaged && next {
			continue
		}
		if damaged {
			*damage, err = seg.path+": "+problem.Error(), nil
		}
		if seg.damage != "" && !next {
			*damage = seg.path + ": " + seg.damage
		}
		// The file may have been deleted in the meantime.
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func newWindow(fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) *window {
	if gap == nil {
		gap = func(Gap) error { return nil }
	}
	return &window{fromNS: fromNS, toNS: toNS, seenTo: fromNS, flow: flow, gap: gap, periods: map[[2]int64]bool{}}
}

// window reads blocks in their order and reports the flows and gaps of a period.
type window struct {
	fromNS, toNS int64
	seenTo       int64 // everything before it has been reported
	damage       string
	previous     *block // the last one, without its flows; nil: there was none
	endsStopped  *bool  // what the block after the period says of the last gap; nil: there was none
	flow         func(*Flow) error
	gap          func(Gap) error
	withLate     bool
	withAfter    bool                  // see ReplyQuery.After
	client       func(pod string) bool // nil: all
	periods      map[[2]int64]bool     // of the reported blocks
}

func (w *window) block(b *block) error {
	if b.fromNS > w.toNS {
		if w.endsStopped == nil {
			w.endsStopped = new(w.restartsWith(b))
		}
		return w.repliesAfter(b)
	}
	// A file that was put back may repeat blocks that retention has moved. A clock that went back gives other bounds.
	period := [2]int64{b.fromNS, b.toNS}
	if w.periods[period] {
		return nil
	}
	w.periods[period] = b.fromNS < b.toNS
	w.endsStopped = nil
	stopped := w.restartsWith(b)
	w.previous = &block{toNS: b.toNS, ending: b.ending}
	if b.toNS < w.fromNS {
		w.damage = ""
		return nil
	}
	if err := b.loadOf(w.client); err != nil {
		return err
	}
	// One block begins where the last one ended, unless nothing was recorded in between, or a file is lost.
	if b.fromNS > w.seenTo {
		if err := w.gap(Gap{FromNS: w.seenTo, ToNS: b.fromNS, Damaged: w.damage, Stopped: stopped}); err != nil {
			return err
		}
		w.damage = ""
	}
	if from, to := max(b.fromNS, w.fromNS), min(b.toNS, w.toNS); from < to && (b.lost > 0 || b.overflowed > 0) {
		if err := w.gap(Gap{FromNS: from, ToNS: to, Lost: b.lost, Overflowed: b.overflowed}); err != nil {
			return err
		}
	}
	w.seenTo = max(w.seenTo, b.toNS)
	for i := range b.flows {
		f := &b.flows[i]
		if f.FirstNS > w.toNS {
			if err := w.earlierReplies(f); err != nil {
				return err
			}
			continue
		}
		if f.LastNS < w.fromNS || f.isLate() && !w.withLate || w.client != nil && !w.client(f.SrcName) {
			continue
		}
		if err := w.flow(f); err != nil {
			return err
		}
	}
	return nil
}

// stopped reports whether recording has stopped cleanly after the last block.
func (w *window) stopped() bool {
	return w.damage == "" && w.previous != nil && w.previous.ending == endingStopped
}

// restartsWith reports whether nothing but a clean stop lies between the last block and the next one.
func (w *window) restartsWith(next *block) bool {
	switch {
	case !next.gap || w.damage != "" || w.previous == nil:
		return false
	case w.previous.ending == endingUnknown:
		return true
	}
	return w.stopped() && (next.ending == endingUnknown || next.resumesNS != 0 && next.resumesNS <= w.previous.toNS)
}

// end reports a gap if the blocks end before the period does. A read-only record seems to end where its damage begins.
func (w *window) end() error {
	if w.seenTo < w.toNS || w.seenTo == w.toNS && w.damage != "" {
		stopped := w.stopped()
		if w.endsStopped != nil {
			stopped = *w.endsStopped
		}
		return w.gap(Gap{FromNS: w.seenTo, ToNS: w.toNS, Damaged: w.damage, Stopped: stopped})
	}
	return nil
}

// sortByAge puts a late row after the connections of the same time.
func sortByAge(all []Flow) {
	slices.SortFunc(all, func(x, y Flow) int {
		return cmp.Or(cmp.Compare(x.FirstNS, y.FirstNS), cmp.Compare(min(y.Count, 1), min(x.Count, 1)))
	})
}
