package flows

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/log"
)

// Limits of a [Summary]. Flows beyond them are left out, and counted as overflowed.
const (
	MaxSummaryFlows = 100_000
	MaxSummaryBytes = 8 << 20
)

// PolicyChanged reports whether a policy may have changed after one revision, up to another.
type PolicyChanged func(after, upTo log.Revision) bool

// Summary is a period of a record in which equal flows are one, unless a policy has changed between them or nothing was
// recorded for a while. So a replay can judge each flow at its first revision. The zero Summary is empty.
//
// That is all for format 1, which [Store.Summarise] makes. Format 2, from [Store.Summaries], keeps hours apart. It also
// joins the pods of a workload, and floods of addresses, ports, paths and names: see [Spread].
type Summary struct {
	blocks []*block       // one for each time of recording
	newest map[rowKey]int // the newest flow with each key, as an index in the last block
	flows  int
	added  int // bytes of the flows that the last block has got since it was fitted
}

// Span returns the period. Both times are 0 if the summary is empty.
func (s *Summary) Span() (fromNS, toNS int64) {
	if len(s.blocks) == 0 {
		return 0, 0
	}
	return s.blocks[0].fromNS, s.blocks[len(s.blocks)-1].toNS
}

// Len returns the number of flows.
func (s *Summary) Len() int { return s.flows }

// Append adds a later summary.
func (s *Summary) Append(later *Summary, changed PolicyChanged) {
	for _, b := range later.blocks {
		s.add(b, changed)
	}
	if s.flows > 2*MaxSummaryFlows {
		s.shrink(MaxSummaryFlows)
	}
}

// hourOf returns the number of the hour in which a block begins.
func hourOf(b *block) int64 { return b.fromNS / int64(time.Hour) }

func (s *Summary) add(b *block, changed PolicyChanged) {
	into := s.blockFor(b)
	into.fromNS, into.toNS = min(into.fromNS, b.fromNS), max(into.toNS, b.toNS)
	into.lost, into.overflowed = into.lost+b.lost, into.overflowed+b.overflowed
	into.ending, into.coarse = b.ending, into.coarse || b.coarse
	for _, p := range b.pieces {
		n := len(into.pieces)
		if n > 0 && into.pieces[n-1].segment == p.segment && into.pieces[n-1].to == p.from {
			into.pieces[n-1].to = p.to
		} else {
			into.pieces = append(into.pieces, p)
		}
	}
	for i := range b.flows {
		rest, transfer := b.flows[i].Split()
		if rest != nil {
			row := *rest
			row.Zones = Zones{} // else a workload's connections would need a row for each zone
			s.addRow(into, &row, changed)
		}
		if transfer != nil {
			s.addRow(into, transfer, changed)
		}
	}
}

// addRow adds a flow to the last block.
func (s *Summary) addRow(into *block, f *Flow, changed PolicyChanged) {
	key := f.rowKey()
	if at, ok := s.newest[key]; ok {
		have := &into.flows[at]
		if f.Context != 0 || f.FirstRevision <= have.FirstRevision || !changed(have.FirstRevision, f.FirstRevision) {
			have.join(f)
			return
		}
	}
	s.newest[key] = len(into.flows)
	into.flows = append(into.flows, *f)
	s.flows++
	s.added += f.size()
	if into.summed && s.added > maxBlockBytes {
		s.fitLast()
	}
}

// blockFor returns the block that takes the flows of another one.
func (s *Summary) blockFor(b *block) *block {
	if s.newest != nil {
		last := s.blocks[len(s.blocks)-1]
		mayShare := b.summed == last.summed && (!b.summed || hourOf(b) == hourOf(last))
		if b.fromNS <= last.toNS && mayShare {
			return last
		}
		s.fitLast()
	}
	next := &block{fromNS: b.fromNS, gap: b.gap || !b.summed, summed: b.summed, resumesNS: b.resumesNS}
	s.blocks = append(s.blocks, next)
	s.newest = map[rowKey]int{}
	return next
}

// fitLast makes the last block as coarse as it must be.
func (s *Summary) fitLast() {
	if s.added == 0 {
		return
	}
	s.added = 0
	last := s.blocks[len(s.blocks)-1]
	if !last.summed {
		return
	}
	s.flows -= len(last.flows)
	last.fit()
	s.flows += len(last.flows)
	s.newest = make(map[rowKey]int, len(last.flows))
	for i := range last.flows {
		s.newest[last.flows[i].rowKey()] = i
	}
}

// shrink leaves at most limit flows. It first joins equal flows across changes of policies. Then each container keeps
// its most frequent flows, so that a flood does not displace those of others.
func (s *Summary) shrink(limit int) {
	rebuild := func() {
		blocks := s.blocks
		*s = Summary{}
		for _, b := range blocks {
			s.add(b, func(_, _ log.Revision) bool { return false })
		}
	}
	if rebuild(); s.flows <= limit {
		return
	}
	type ranked struct {
		*Flow
		in   *block
		rank int // among the flows of its owner
	}
	var all []ranked
	for _, b := range s.blocks {
		for i := range b.flows {
			all = append(all, ranked{Flow: &b.flows[i], in: b})
		}
	}
	slices.SortStableFunc(all, func(x, y ranked) int {
		return cmp.Or(cmp.Compare(y.Count, x.Count), cmp.Compare(y.Volume.Bytes(), x.Volume.Bytes()))
	})
	owned := map[owner]int{}
	for i := range all {
		all[i].rank = owned[all[i].owner()]
		owned[all[i].owner()]++
		if all[i].isLate() { // it displaces no connections
			all[i].rank += len(all)
		}
	}
	slices.SortStableFunc(all, func(x, y ranked) int { return cmp.Compare(x.rank, y.rank) })
	for _, f := range all[limit:] {
		f.in.overflowed += f.events()
		*f.Flow = Flow{}
	}
	for _, b := range s.blocks {
		b.flows = slices.DeleteFunc(b.flows, func(f Flow) bool { return f.Count == 0 && !f.isLate() })
	}
	rebuild()
}

// Encode returns the summary as a file of a record. It first shrinks the summary to its limits.
func (s *Summary) Encode() ([]byte, error) {
	s.fitLast()
	for limit := MaxSummaryFlows; ; limit = s.flows / 2 {
		if s.flows > limit {
			s.shrink(limit)
		}
		var file bytes.Buffer
		w := NewWriter(&file)
		if slices.ContainsFunc(s.blocks, func(b *block) bool { return b.summed }) {
			file.Write(headerFor(true))
			w.begun = true
		}
		for _, b := range s.blocks {
			sorted := *b
			sorted.flows = slices.Clone(b.flows)
			sortByAge(sorted.flows)
			if err := w.write(&sorted); err != nil {
				return nil, err
			}
		}
		if file.Len() <= MaxSummaryBytes || s.flows == 0 {
			return file.Bytes(), nil
		}
	}
}

// ParseSummary reads what [Summary.Encode] has written. The error wraps log.ErrUpgradeNeeded for a later format.
func ParseSummary(file []byte) (*Summary, error) {
	if len(file) < headerSize {
		return nil, fmt.Errorf("the header has %d bytes", len(file))
	}
	if err := checkHeader(file[:headerSize]); err != nil {
		return nil, err
	}
	s := new(Summary)
	for rest := file[headerSize:]; len(rest) > 0; {
		if len(rest) < frame.Header || frame.Plain.Size(rest) > len(rest) {
			return nil, errors.New("the last block is cut off")
		}
		whole := rest[:frame.Plain.Size(rest)]
		if problem := frame.Plain.Check(whole); problem != "" {
			return nil, errors.New(problem)
		}
		b, err := decodeBlock(whole[frame.Header:])
		if err != nil {
			return nil, err
		}
		if _, toNS := s.Span(); b.fromNS < toNS || b.toNS < b.fromNS {
			return nil, errors.New("its times do not ascend")
		}
		if s.flows > 2*MaxSummaryFlows {
			return nil, errors.New("it has too many flows")
		}
		s.blocks, s.flows, rest = append(s.blocks, b), s.flows+len(b.flows), rest[len(whole):]
	}
	return s, nil
}

var errSummaryFull = errors.New("the summary is full")

// Summarise sums up in format 1 what was written to the files after a time, which is 0 or the end of the previous summary. So each
// flow gets into one summary. It stops after a full hour of the clock, or when the summary is full; more says so.
func (s *Store) Summarise(ctx context.Context, afterNS int64, changed PolicyChanged) (sum *Summary, more bool, err error) {
	snap := s.snapshot()
	sum = new(Summary)
	add := func(b *block, _ int64) error {
		if b.toNS <= afterNS {
			return nil
		}
		b.fromNS = max(b.fromNS, afterNS)
		fromNS, _ := sum.Span()
		if fromNS != 0 && (b.fromNS/int64(time.Hour) > fromNS/int64(time.Hour) || sum.flows+len(b.flows) > MaxSummaryFlows) {
			return errSummaryFull
		}
		for i := range b.flows {
			b.flows[i].Context, b.flows[i].DstNames = 0, nil
		}
		sum.add(b, changed)
		afterNS = b.toNS
		return ctx.Err()
	}
	for i := range snap.segments {
		if seg := &snap.segments[i]; err == nil && seg.overlaps(afterNS+1, math.MaxInt64) {
			err = seg.readSpan(seg.end, afterNS, math.MaxInt64, add)
			if _, damaged := errors.AsType[*problemError](err); damaged {
				err = nil // the summary has a gap there
			}
		}
	}
	b := snap.pending
	isIdle := b != nil && len(b.flows) == 0 && b.overflowed == 0
	if err == nil && isIdle {
		if !b.gap && len(snap.segments) > 0 {
			b.ending = snap.segments[len(snap.segments)-1].last.ending // the store may have stopped
		}
		err = add(b, 0) // an idle record is written only rarely, but it is complete until now
	}
	if errors.Is(err, errSummaryFull) {
		return sum, true, nil
	}
	return sum, false, err
}

// ReadSummaries is like [Store.Read], for summaries that follow each other. One that comes with an error that wraps
// log.ErrCorrupt is a gap; any other error ends the reading.
func ReadSummaries(all iter.Seq2[*Summary, error], fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	return newWindow(fromNS, toNS, flow, gap).summaries(all)
}

// ReadSummariesWithLate is like [ReadSummaries]. It also returns the rows with a Count of 0, as [Store.ReadReplies] does.
func ReadSummariesWithLate(all iter.Seq2[*Summary, error], fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error {
	w := newWindow(fromNS, toNS, flow, gap)
	w.withLate = true
	return w.summaries(all)
}

func (w *window) summaries(all iter.Seq2[*Summary, error]) error {
	for s, err := range all {
		if errors.Is(err, log.ErrCorrupt) {
			w.damage = err.Error()
			continue
		}
		if err != nil {
			return err
		}
		for _, b := range s.blocks {
			if err := w.block(b); err != nil {
				return err
			}
		}
	}
	return w.end()
}

// OpenReadOnlyUntil is like [OpenReadOnly], for a record that should reach at least to a time. What it lacks is a gap.
func OpenReadOnlyUntil(dir string, end time.Time) (*Store, error) {
	s, err := OpenReadOnly(dir)
	if err == nil && s.now().Before(end) {
		s.now = func() time.Time { return end }
	}
	return s, err
}
