package flows

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

const (
	// nameDelay is how much later than the kernel the log may get the DNS name of an address.
	nameDelay = time.Minute
	// sumAtOnce limits the bytes of details that are summed up between two blocks. That takes about a second.
	sumAtOnce = 16 << 20
	// mergeAfter is the age at which the summaries of an hour become one. Until then, a period needs at most a minute
	// of details at each end.
	mergeAfter = 3 * time.Hour
)

// summer turns details into the blocks of summaries.
type summer struct {
	last  time.Time    // of the last complete round
	since log.Revision // no policy has changed from here to the newest flow without a context
	upTo  log.Revision // of that flow
}

// prepare makes a loaded block of details ready for [Summary.add]. endNS is the end of the block before it.
func (m *summer) prepare(b *block, endNS int64, changed PolicyChanged) {
	b.summed = true
	if b.fromNS < endNS && endNS <= b.toNS && endNS-b.fromNS < int64(time.Minute) { // it has events that came late
		b.fromNS = endNS
	}
	for i := range b.flows {
		f := &b.flows[i]
		if f.Context != 0 || f.FirstRevision < m.since {
			continue
		}
		if f.LastRevision > f.FirstRevision && changed(f.FirstRevision, f.LastRevision) {
			continue
		}
		if m.since == 0 || (f.FirstRevision > m.upTo && changed(m.upTo, f.FirstRevision)) {
			m.since = f.FirstRevision
		}
		m.upTo = max(m.upTo, f.FirstRevision)
		// An older release has not recorded what its pods have in common, so they stay apart.
		h := fnv.New32a()
		fmt.Fprintln(h, m.since, f.SrcName, f.DstName)
		f.Context = max(1, h.Sum32())
	}
}

// sumUp writes summaries of the new details, if it is time for that or the store stops.
func (s *Store) sumUp(stops bool) error {
	now := s.now()
	if s.Changed == nil || (!stops && now.Sub(s.summer.last).Abs() < s.SummaryEvery-s.writeEvery/2) {
		return nil
	}
	s.mu.Lock()
	waits := s.sawDNS && !stops
	s.mu.Unlock()
	leavesCluster := func(f Flow) bool { return f.SrcName != "" && f.DstName == "" }
	var size int64
	err := s.sumUpWhile(func(b *block, at piece) bool {
		if size > sumAtOnce {
			return false
		}
		size += at.to - at.from
		age := now.Sub(time.Unix(0, b.toNS))
		mayWait := waits && !b.gap && age.Abs() < nameDelay
		return !mayWait || !slices.ContainsFunc(b.flows, leavesCluster)
	})
	if size <= sumAtOnce && err == nil {
		s.summer.last = now
	}
	return err
}

// sumUpBeyond sums up a segment that retention needs, and the block after it. So the summaries never end in a segment
// that gets another name. If that fails, the segment goes anyway: the disk may be full. sumUp reports the error.
func (s *Store) sumUpBeyond(seg *segment) {
	if s.Changed == nil || s.summaries.summedUpTo().segment > seg.name {
		return
	}
	beyond := 0
	_ = s.sumUpWhile(func(_ *block, at piece) bool { // sumUp reports it
		if at.segment > seg.name {
			beyond++
		}
		return beyond <= 1
	})
}

// sumUpWhile writes summaries of the details that have none, until take refuses a block.
func (s *Store) sumUpWhile(take func(*block, piece) bool) error {
	snap := s.snapshot()
	var endNS int64
	if len(snap.summaries) > 0 {
		endNS = snap.summaries[len(snap.summaries)-1].last.toNS
	}
	sum := new(Summary)
	var damage string // readers find it again, since the summaries have a gap there
	var failed error
	err := eachBlock(context.Background(), snap.segments, snap.summed, math.MinInt64, math.MaxInt64, &damage, func(b *block, at piece) error {
		if err := b.load(); err != nil {
			return err
		}
		if !take(b, at) {
			return errSummaryFull
		}
		s.summer.prepare(b, endNS, s.Changed)
		if s.AddNames != nil {
			s.AddNames(b.flows)
		}
		endNS, b.pieces = b.toNS, []piece{at}
		fromNS, _ := sum.Span()
		if fromNS != 0 && b.fromNS-fromNS > int64(2*time.Minute) {
			failed = s.store(sum)
			sum = new(Summary)
		}
		if failed != nil {
			return errSummaryFull
		}
		sum.add(b, s.Changed)
		return nil
	})
	if errors.Is(err, errSummaryFull) {
		err = failed
	}
	return errors.Join(err, s.store(sum))
}

// store appends a summary to the files. Each hour begins a new one.
func (s *Store) store(sum *Summary) error {
	sum.fitLast()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range sum.blocks {
		last := s.summaries.newest()
		aged := hourOf(b) != last.fromNS/int64(time.Hour) || b.toNS-last.fromNS > int64(s.MaxAge)/segmentParts
		if err := s.summaries.add(&s.Config, b, aged); err != nil {
			return err
		}
		s.summaries.newest().owners = nil // only details are trimmed
	}
	return nil
}

// expireSummaries merges and deletes old summaries. They may fill three quarters of the record.
func (s *Store) expireSummaries(now int64) (err error) {
	all := &s.summaries
	tooLarge := func() bool { return all.size() > s.MaxBytes/4*3 }
	for _, seg := range all.segments[:max(0, len(all.segments)-1)] {
		mayMerge := err == nil && s.Changed != nil && seg.mergeable
		if mayMerge && (seg.toNS < now-int64(mergeAfter) || tooLarge()) {
			err = s.merge(seg)
		}
	}
	for len(all.segments) > 1 && (all.segments[0].toNS < now-int64(SummaryAge(s.MaxAge)) || tooLarge()) {
		if err := remove(all.segments[0]); err != nil {
			return err
		}
		s.mu.Lock()
		all.segments = slices.Delete(all.segments, 0, 1)
		s.mu.Unlock()
	}
	return err
}

// merge joins the blocks of a file of summaries. The file keeps its name, and gets shorter. So a concurrent reader finds
// all its flows once.
func (s *Store) merge(seg *segment) error {
	sum := new(Summary)
	damaged := seg.read(seg.end, func(b *block, _ int64) error {
		sum.add(b, s.Changed)
		return nil
	})
	data, err := sum.Encode()
	if err != nil {
		return err
	}
	end := seg.end
	if damaged == nil && seg.damage == "" && int64(len(data)) < end { // readers report damage
		end = int64(len(data))
		err := durable.Replace(seg.path, 0o640, func(w io.Writer) error {
			_, err := w.Write(data)
			return err
		})
		if err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	seg.end, seg.mergeable = end, false
	return nil
}
