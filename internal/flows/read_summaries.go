package flows

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"slices"
)

// smallDetails is the size of details that can be replayed in about a second.
const smallDetails = 8 << 20

// ReadFinest is like [Store.Read], but reads summaries where the details are gone. A row of a summary that reaches
// beyond the period counts as a whole.
func (s *Store) ReadFinest(ctx context.Context, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	return newWindow(fromNS, toNS, flow, gap).readAll(ctx, s.snapshot(), false)
}

// ReadFast is like [Store.ReadFinest]. But if the details are large, it prefers the summaries that lie within the period
// and have joined nothing but pods.
func (s *Store) ReadFast(ctx context.Context, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	snap := s.snapshot()
	return newWindow(fromNS, toNS, flow, gap).readAll(ctx, snap, snap.hasLargeDetails(fromNS, toNS))
}

func (snap *snapshot) hasLargeDetails(fromNS, toNS int64) bool {
	var size float64
	for _, seg := range snap.segments {
		part := 1.0
		if seg.toNS > seg.fromNS {
			part = max(0, float64(min(toNS, seg.toNS))-float64(max(fromNS, seg.fromNS))) / float64(seg.toNS-seg.fromNS)
		}
		size += part * float64(seg.end)
	}
	return size > smallDetails
}

// readAll reports each block of the summaries or else its details, and then the details that have no summary yet.
func (w *window) readAll(ctx context.Context, snap snapshot, fast bool) error {
	sinceNS := max(w.fromNS, 0) - int64(MaxPause)
	var damage string
	// fill reports the details up to a time whose summaries are lost.
	fill := func(untilNS int64) error {
		defer func() { damage = "" }()
		if w.seenTo >= min(untilNS, w.toNS) {
			return nil
		}
		err := eachBlock(ctx, snap.segments, piece{}, w.seenTo, untilNS, &damage, func(b *block, at piece) error {
			summed := at.segment < snap.summed.segment || (at.segment == snap.summed.segment && at.to <= snap.summed.to)
			if b.toNS > untilNS || b.fromNS > w.toNS || !summed {
				return errFilled
			}
			if b.toNS <= w.seenTo {
				return nil
			}
			if b.fromNS > w.seenTo {
				w.damage = damage
			}
			return w.block(b)
		})
		if w.seenTo < min(untilNS, w.toNS) && damage != "" {
			w.damage = damage
		}
		if errors.Is(err, errFilled) {
			return nil
		}
		return err
	}
	var reported piece
	err := eachBlock(ctx, snap.summaries, piece{}, sinceNS, w.toNS, &damage, func(b *block, _ piece) error {
		if len(b.pieces) > 0 {
			first := b.pieces[0]
			repeats := first.segment < reported.segment || (first.segment == reported.segment && first.from < reported.to)
			if repeats && b.fromNS < w.seenTo { // a file was put back, after its details had been summed up again
				return fill(b.toNS)
			}
			reported = b.pieces[len(b.pieces)-1]
		}
		if err := fill(b.fromNS); err != nil {
			return err
		}
		within := w.fromNS <= b.fromNS && b.toNS <= w.toNS
		outside := b.toNS < w.fromNS || b.fromNS > w.toNS
		if outside || (fast && within && !b.coarse) {
			return w.block(b)
		}
		return w.detailsOf(ctx, snap, b)
	})
	if err == nil && len(snap.summaries) > 0 {
		err = fill(snap.summaries[len(snap.summaries)-1].toNS)
	}
	if err != nil {
		return err
	}
	return w.finish(ctx, snap, snap.summed, sinceNS)
}

var errFilled = errors.New("the summaries continue here")

// detailsOf reports the details of a summary's block. If some are gone, it reports the block.
func (w *window) detailsOf(ctx context.Context, snap snapshot, summary *block) error {
	var parts []segment
	for _, p := range summary.pieces {
		i := slices.IndexFunc(snap.segments, func(seg segment) bool { return seg.name == p.segment && seg.end >= p.to })
		if i < 0 {
			return w.block(summary)
		}
		part := segment{path: snap.segments[i].path, name: p.segment, end: p.to}
		err := part.heads(p.from, p.to, func(*block, int64) error { return ctx.Err() })
		if _, damaged := errors.AsType[*problemError](err); damaged || errors.Is(err, fs.ErrNotExist) {
			return w.block(summary)
		}
		parts = append(parts, part)
	}
	if parts == nil {
		return w.block(summary)
	}
	for i, p := range summary.pieces {
		before := piece{segment: p.segment, to: p.from}
		err := eachBlock(ctx, parts[i:i+1], before, math.MinInt64, math.MaxInt64, &w.damage, func(b *block, _ piece) error { return w.block(b) })
		if err != nil {
			return err
		}
	}
	return nil
}

// Summaries returns the stored summaries after a time, which is 0 or the end of the previous result. It stops after a
// full hour of the clock; more says so. withNewest adds the flows that have no stored summary yet. If the time lies
// within a summary whose details are gone, the rest of that summary is a gap.
func (s *Store) Summaries(ctx context.Context, afterNS int64, withNewest bool, changed PolicyChanged) (sum *Summary, more bool, err error) {
	snap := s.snapshot()
	sum = new(Summary)
	var details summer
	add := func(b *block, _ piece) error {
		if b.toNS <= afterNS {
			return nil
		}
		if len(sum.blocks) > 0 && hourOf(&block{fromNS: max(b.fromNS, afterNS)}) != hourOf(sum.blocks[0]) {
			return errSummaryFull
		}
		if err := b.load(); err != nil {
			return err
		}
		details.prepare(b, afterNS, changed)
		b.fromNS, b.pieces = max(b.fromNS, afterNS), nil
		sum.add(b, changed)
		afterNS = b.toNS
		return nil
	}
	var damage string // the result has a gap there
	err = eachBlock(ctx, snap.summaries, piece{}, afterNS+1, math.MaxInt64, &damage, func(b *block, at piece) error {
		if b.fromNS >= afterNS || b.toNS <= afterNS {
			return add(b, at)
		}
		return eachBlock(ctx, snap.segments, piece{}, afterNS+1, b.toNS, &damage, func(detail *block, at piece) error {
			if detail.toNS > b.toNS {
				return nil
			}
			return add(detail, at)
		})
	})
	if err == nil && withNewest {
		err = eachBlock(ctx, snap.segments, snap.summed, afterNS+1, math.MaxInt64, &damage, add)
	}
	if err == nil && withNewest && snap.pending != nil {
		err = add(snap.pending, piece{})
	}
	sum.fitLast()
	if errors.Is(err, errSummaryFull) {
		return sum, true, nil
	}
	return sum, false, err
}
