package flows

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
)

// Read calls flow for each flow that was seen in a period, and gap for each part of the
// period for which the record is incomplete. Both are sorted by time, and gap may be nil. A
// flow that was seen in several blocks comes once for each block. FromNS and toNS are
// nanoseconds since the Unix epoch, both inclusive. Read also returns the counts in memory.
// If one of the functions returns an error, Read stops and returns it.
func (s *Store) Read(ctx context.Context, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	return s.read(ctx, s.snapshot(), fromNS, toNS, flow, gap)
}

// Follow first reads all flows since a time, like Read. Then it calls live once. After that
// it calls flow for each event, with a Count of 1, until ctx ends or a function fails. If
// the reader is too slow, a Gap says how many events it missed.
func (s *Store) Follow(ctx context.Context, fromNS int64, flow func(*Flow) error, gap func(Gap) error, live func() error) error {
	to := &follower{flows: make(chan Flow, followBuffer)}
	s.mu.Lock()
	segments := s.snapshotLocked()
	toNS := s.now().UnixNano()
	if segments.pending != nil {
		toNS = segments.pending.toNS // the follower gets what comes later, so that is no gap
	}
	s.followers[to] = struct{}{}
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		delete(s.followers, to)
		s.mu.Unlock()
	}()
	if err := s.read(ctx, segments, fromNS, toNS, flow, gap); err != nil {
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
			if missed > 0 && gap != nil {
				if err := gap(Gap{FromNS: f.FirstNS, ToNS: f.FirstNS, Overflowed: missed}); err != nil {
					return err
				}
			}
			if err := flow(&f); err != nil {
				return err
			}
		}
	}
}

// snapshot is a copy of the store's metadata, so that reading does not block the store.
type snapshot struct {
	segments []segment
	pending  *block // the counts in memory; nil for a read-only store
}

func (s *Store) snapshot() snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.snapshotLocked()
}

func (s *Store) snapshotLocked() snapshot {
	var out snapshot
	for _, seg := range s.segments {
		out.segments = append(out.segments, *seg)
	}
	if s.readOnly {
		return out
	}
	out.pending = &block{fromNS: s.fromNS, toNS: s.now().UnixNano(), gap: s.gap, overflowed: s.overflowed}
	for _, f := range s.counts {
		out.pending.fromNS = min(out.pending.fromNS, f.FirstNS)
		out.pending.flows = append(out.pending.flows, *f)
	}
	sortByAge(out.pending.flows)
	return out
}

func (s *Store) read(ctx context.Context, snap snapshot, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	if gap == nil {
		gap = func(Gap) error { return nil }
	}
	w := window{fromNS: fromNS, toNS: toNS, seenTo: fromNS, flow: flow, gap: gap}
	for i := range snap.segments {
		seg := &snap.segments[i]
		if seg.toNS != 0 && seg.toNS < fromNS || seg.fromNS > toNS {
			continue
		}
		err := seg.readSpan(seg.end, fromNS, toNS, func(b *block, _ int64) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return w.block(b)
		})
		if problem, ok := errors.AsType[*problemError](err); ok {
			w.damage, err = seg.path+": "+problem.Error(), nil
		}
		if seg.damage != "" {
			w.damage = seg.path + ": " + seg.damage
		}
		// The file may have been deleted in the meantime.
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if snap.pending != nil {
		if err := w.block(snap.pending); err != nil {
			return err
		}
	}
	return w.end()
}

// window reads blocks in their order and reports the flows and gaps of a period.
type window struct {
	fromNS, toNS int64
	seenTo       int64 // everything before it has been reported
	damage       string
	flow         func(*Flow) error
	gap          func(Gap) error
}

func (w *window) block(b *block) error {
	if b.toNS < w.fromNS || b.fromNS > w.toNS {
		return nil
	}
	// One block begins where the last one ended, unless nothing was recorded in between, or a file is lost.
	if b.fromNS > w.seenTo {
		if err := w.gap(Gap{FromNS: w.seenTo, ToNS: b.fromNS, Damaged: w.damage}); err != nil {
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
		if f.LastNS < w.fromNS || f.FirstNS > w.toNS {
			continue
		}
		if err := w.flow(f); err != nil {
			return err
		}
	}
	return nil
}

// end reports a gap if the blocks end before the period does. A read-only record seems to end where its damage begins.
func (w *window) end() error {
	if w.seenTo < w.toNS || w.seenTo == w.toNS && w.damage != "" {
		return w.gap(Gap{FromNS: w.seenTo, ToNS: w.toNS, Damaged: w.damage})
	}
	return nil
}

func sortByAge(all []Flow) {
	slices.SortFunc(all, func(x, y Flow) int { return cmp.Compare(x.FirstNS, y.FirstNS) })
}
