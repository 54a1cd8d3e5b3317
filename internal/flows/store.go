package flows

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// Defaults of Config.
const (
	DefaultMaxBytes = 256 << 20
	DefaultMaxAge   = 7 * 24 * time.Hour
	// DefaultSummaryAge has room for a monthly job.
	DefaultSummaryAge = 35 * 24 * time.Hour
)

// SummaryAge returns how long summaries stay in a record with a MaxAge. Who sets less than the default wants old flows gone.
func SummaryAge(maxAge time.Duration) time.Duration {
	if maxAge < DefaultMaxAge {
		return maxAge
	}
	return max(maxAge, DefaultSummaryAge)
}

// Times at which blocks are written.
const (
	// writeEvery limits how much is lost when the process is killed.
	writeEvery = 5 * time.Second
	// idleEvery is how often a store without flows writes an empty block, which shows that
	// it was recording.
	idleEvery = 30 * time.Second
)

// segmentParts is the number of segments in a full store. The oldest one is deleted as a
// whole.
const segmentParts = 16

// maxFlows limits the distinct flows that are counted between two blocks. Each needs about
// 450 bytes.
const maxFlows = 100_000

// followBuffer is how many flows can wait for a slow follower.
const followBuffer = 4096

// Config holds the settings of a Store.
type Config struct {
	Dir      string
	MaxBytes int64         // limit for all segments together
	MaxAge   time.Duration // limit for the age of a segment's newest flow
	// Lost returns the number of events, since some fixed time, that did not fit into the
	// ring buffer.
	Lost   func() (uint64, error)
	Logger *slog.Logger

	// Blind, if set, reports whether no flows can arrive at the moment. The record then has a gap.
	Blind func() bool

	// Changed switches summaries on. It is asked only about flows without a Context.
	Changed PolicyChanged
	// AddNames adds the DstNames that the log got only after some flows. It may be nil.
	AddNames func([]Flow)
	// SummaryEvery is the time between two summaries; 0: a minute.
	SummaryEvery time.Duration

	now        func() time.Time
	writeEvery time.Duration
}

// Store is a node's flow record. It is safe for concurrent use.
type Store struct {
	Config
	ageNow func() time.Time   // the time from which MaxAge counts back; only for the writer
	load   func()             // reads all files, once; see prepareLoad
	flush  chan chan struct{} // Run writes, and closes the channel that it got
	summer summer             // only for the writer

	mu         sync.Mutex
	series     // the details
	summaries  series
	loaded     bool     // the trend has all blocks
	early      []*block // those that were written before that
	sawDNS     bool     // a DNS query was observed
	counts     map[countKey]*Flow
	held       map[int]int // number of distinct flows in counts, by holder
	requests   requestShares
	fromNS     int64 // beginning of the current block
	gap        bool  // nothing was recorded just before the current block
	resumesNS  int64 // of the current block
	overflowed uint64
	lostBefore uint64
	followers  map[*follower]struct{}
	trend      *trend // has its own lock
	failed     error  // why the last block could not be written
	observed   uint64
	totals     totals
	closed     bool
	readOnly   bool // opened by OpenReadOnly
}

// countKey is equal for the events that are counted together.
type countKey struct {
	Key
	context uint32
	names   string
	zones   Zones
}

func (f *Flow) countKey() countKey {
	return countKey{f.Key, f.Context, strings.Join(f.DstNames, " "), f.Zones}
}

type follower struct {
	flows  chan Flow
	missed uint64 // guarded by Store.mu
	// withLate says that it also gets the late rows that have volume or stalls.
	withLate bool
}

// offer passes on a flow, or counts it as missed. The caller must hold Store.mu.
func (to *follower) offer(f *Flow) {
	select {
	case to.flows <- *f:
	default:
		to.missed += f.events()
	}
}

// Open opens or creates the store in a directory that nobody else writes to. If a crash
// left a torn end in the last segment, Open cuts it off.
func Open(cfg Config) (*Store, error) {
	cfg.MaxBytes, cfg.MaxAge = cmp.Or(cfg.MaxBytes, DefaultMaxBytes), cmp.Or(cfg.MaxAge, DefaultMaxAge)
	cfg.writeEvery = cmp.Or(cfg.writeEvery, writeEvery)
	cfg.SummaryEvery = cmp.Or(cfg.SummaryEvery, time.Minute)
	system := cfg.now == nil
	if system {
		cfg.now = time.Now
	}
	if cfg.Lost == nil {
		cfg.Lost = func() (uint64, error) { return 0, nil }
	}
	s := &Store{Config: cfg, counts: map[countKey]*Flow{}, held: map[int]int{}, gap: true, followers: map[*follower]struct{}{}, trend: newTrend()}
	s.flush = make(chan chan struct{})
	if err := s.open(); err != nil {
		return nil, fmt.Errorf("flow store %s: %w", cfg.Dir, err)
	}
	if s.ageNow = s.now; system {
		steady := timing.SteadyFrom(s.Stats().ToNS)
		s.ageNow = func() time.Time { return steady.Of(time.Now()) }
	}
	return s, nil
}

// OpenReadOnly opens the current content of a record, which another process may be writing.
// Only Read, Stats, Now and Close may be called. It changes nothing in the directory.
func OpenReadOnly(dir string) (*Store, error) {
	s := &Store{Config: Config{Dir: dir}, readOnly: true, trend: newTrend()}
	if err := s.list(); err != nil {
		return nil, fmt.Errorf("flow store %s: %w", dir, err)
	}
	s.prepareLoad()
	stats := s.Stats()
	end := max(stats.ToNS, stats.SummaryToNS)
	s.now = func() time.Time { return time.Unix(0, end) }
	return s, nil
}

// Damage names each damaged file of the record, and what is wrong with it. It verifies checksums, and decodes no flows.
func (s *Store) Damage() (all []string) {
	snap := s.snapshot()
	for _, seg := range slices.Concat(snap.segments, snap.summaries) {
		if !seg.scanned {
			err := seg.scan(false, nil)
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				seg.damage = err.Error()
			}
		}
		if seg.damage != "" {
			all = append(all, seg.path+": "+seg.damage)
		}
	}
	return all
}

// Now returns the time from which "an hour ago" counts back: the clock's time, or the end
// of the record if it is read-only.
func (s *Store) Now() time.Time { return s.now() }

func (s *Store) open() error {
	if err := os.MkdirAll(s.Dir, 0o750); err != nil {
		return err
	}
	if err := s.list(); err != nil {
		return err
	}
	// After a crash of the machine, summaries may have flows that the details have lost. Their place stays unused.
	last, summed := s.newest(), s.summaries.summedUpTo()
	s.resumesNS = s.cleanStop()
	if len(s.segments) == 0 {
		s.resumesNS = s.summaries.cleanStop()
	}
	s.minName = summed.segment + 1
	if err := errors.Join(s.resume(s.Logger), s.summaries.resume(s.Logger)); err != nil {
		return errors.Join(err, s.Close())
	}
	if last.name < summed.segment || last.name == summed.segment && last.end < summed.to {
		if err := s.finish(); err != nil {
			return err
		}
	}
	s.fromNS = s.now().UnixNano()
	lost, err := s.Lost()
	if err != nil {
		return errors.Join(err, s.Close())
	}
	s.lostBefore = lost
	if last.last.ending != endingUnknown { // the kernel also counts while no agent runs
		s.lostBefore = min(lost, last.last.lostTotal)
	}
	s.prepareLoad()
	return nil
}

// Observe counts one event: a flow with a Count of 1 or more, seen at its LastNS. holder identifies the container
// that caused the flow. The store limits how many distinct flows one container can have in memory, so that there is
// room for the others.
func (s *Store) Observe(f Flow, holder int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.observed += f.Count
	for to := range s.followers {
		to.offer(&f)
	}
	s.totals.add(&f)
	s.sawDNS = s.sawDNS || f.Request.IsDNS()
	key := f.countKey()
	have, ok := s.counts[key]
	switch {
	case ok && have.isLate():
		f.Replies.Add(&have.Replies)
		f.Volume.Add(have.Volume)
		*have = f
	case ok:
		have.Replies.Add(&f.Replies)
		have.Volume.Add(f.Volume)
		have.LastNS, have.LastRevision = max(have.LastNS, f.LastNS), max(have.LastRevision, f.LastRevision)
		have.Count += f.Count
		have.LatencyNS += f.LatencyNS
	case s.isFull(holder), !s.requests.take(&f.Key, holder):
		s.overflowed += f.Count
	default:
		f := f
		s.counts[key] = &f
		s.held[holder]++
	}
}

// isFull reports whether a holder has as many flows as are still free.
func (s *Store) isFull(holder int) bool { return len(s.counts)+s.held[holder] >= maxFlows }

// Overflow notes that events are missing, because there were too many different ones.
func (s *Store) Overflow(events uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.overflowed += events
}

// Run writes blocks until ctx ends. Then it writes the last one.
func (s *Store) Run(ctx context.Context) {
	go s.load() // Close waits for it
	var soon <-chan time.Time
	if s.Changed != nil { // until the first block, the record and its copies seem to have stopped
		soon = time.After(time.Second)
	}
	t := time.NewTicker(s.writeEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			s.write(true)
			return
		case <-soon:
			s.write(false)
		case <-t.C:
			s.write(false)
		case done := <-s.flush:
			s.write(true)
			close(done)
		}
	}
}

// PrepareStop writes details and summaries as if recording stopped now, but it continues. Run must be running.
func (s *Store) PrepareStop(ctx context.Context) error {
	done := make(chan struct{})
	select {
	case s.flush <- done:
		<-done
		return s.Stats().Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// write appends the flows that were counted since the last block. Without flows it writes
// only rarely, unless must is true.
func (s *Store) write(must bool) {
	s.mu.Lock()
	err := s.writeLocked(must)
	loaded := s.loaded
	s.mu.Unlock()
	err = errors.Join(err, s.sumUp(must))
	if loaded {
		err = errors.Join(err, s.expire(s.ageNow().UnixNano())) // also if the disk is full
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		if s.failed == nil {
			s.Logger.Error("flows are not recorded", "error", err)
		}
		s.failed = err
		return
	}
	if s.failed != nil {
		s.Logger.Info("flows are recorded again")
		s.failed = nil
	}
}

func (s *Store) writeLocked(must bool) error {
	return s.writeUntil(s.now().UnixNano(), must)
}

// isBlind reports whether the current block would only hide a gap. The caller must hold the lock.
func (s *Store) isBlind() bool { return s.Blind != nil && len(s.counts) == 0 && s.Blind() }

// Interrupt writes the counts in memory, and lets a gap follow. It must be called before Blind changes.
func (s *Store) Interrupt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now().UnixNano()
	if err := s.writeUntil(now, true); err != nil {
		s.failed = err
	}
	s.fromNS, s.gap, s.resumesNS = now, true, 0
}

// Backfill writes the counts in memory as the block of an earlier period, which must follow all others. It must be
// called before Run.
func (s *Store) Backfill(fromNS, toNS int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fromNS, s.resumesNS = fromNS, 0
	s.gap = fromNS > s.newest().toNS
	blind := s.Blind
	s.Blind = nil
	err := s.writeUntil(toNS, true)
	s.fromNS, s.gap, s.Blind = s.now().UnixNano(), true, blind
	return err
}

func (s *Store) writeUntil(now int64, must bool) error {
	if s.isBlind() {
		s.fromNS, s.gap, s.resumesNS = now, true, 0
		return nil
	}
	lost, err := s.Lost()
	if err != nil {
		// Only the number of lost events is unknown. The next block will contain it.
		s.Logger.Debug("cannot read the number of lost events", "error", err)
		lost = s.lostBefore
	}
	b := &block{fromNS: s.fromNS, toNS: max(now, s.fromNS), gap: s.gap, overflowed: s.overflowed, flows: make([]Flow, 0, len(s.counts))}
	b.resumesNS = s.resumesNS
	b.lostTotal, b.ending = lost, endingRunning
	if must {
		b.ending = endingStopped
	}
	if lost > s.lostBefore {
		b.lost = lost - s.lostBefore
	}
	first := s.gap && (s.resumesNS > 1 || s.Changed != nil) // it ends a clean stop
	if len(s.counts) == 0 && b.lost == 0 && b.overflowed == 0 && !must && !first && now-s.fromNS < int64(idleEvery) {
		return nil
	}
	for _, f := range s.counts {
		b.fromNS = min(b.fromNS, f.FirstNS)
		b.flows = append(b.flows, *f)
	}
	sortByAge(b.flows)
	// Flows that cannot be written are lost, because memory is limited and a full disk may
	// stay full. The next block that can be written records the gap.
	s.counts, s.held, s.requests = map[countKey]*Flow{}, map[int]int{}, requestShares{}
	if err := s.append(b); err != nil {
		for i := range b.flows {
			s.overflowed += b.flows[i].events()
		}
		return err
	}
	s.fromNS, s.gap, s.overflowed, s.lostBefore = b.toNS, false, 0, lost
	s.resumesNS = 0
	return nil
}

// Close ends recording. Run must have returned.
func (s *Store) Close() error {
	s.mu.Lock()
	s.closed = true
	err := errors.Join(s.close(), s.summaries.close())
	s.mu.Unlock()
	if s.load != nil {
		s.load() // it ends at once
	}
	return err
}

// Stats describes the state of the store.
type Stats struct {
	Bytes            int64
	Segments         int
	Flows            int    // number of flows in files, counted once for every block
	FromNS, ToNS     int64  // the recorded period; 0: nothing is recorded
	Pending          int    // distinct flows that are only in memory
	Lost, Overflowed uint64 // events that are missing in the record
	Observed         uint64 // events since Open
	Err              error  // why the last block could not be written
	// SummaryFromNS and SummaryToNS are the period of the summaries. Of the other fields, only Bytes includes them.
	SummaryFromNS, SummaryToNS int64
}

// Stats returns the size and the period of the store, and its errors. Shortly after a large record was opened, the
// counts lack its older files.
func (s *Store) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := Stats{Segments: len(s.segments), Pending: len(s.counts), Overflowed: s.overflowed, Observed: s.observed, Err: s.failed}
	for _, seg := range s.segments {
		st.Bytes += seg.end
		if seg.fromNS != 0 && (st.FromNS == 0 || seg.fromNS < st.FromNS) {
			st.FromNS = seg.fromNS
		}
		st.ToNS = max(st.ToNS, seg.toNS)
		st.Lost += seg.lost
		st.Overflowed += seg.overflowed
		st.Flows += seg.flows
	}
	for _, seg := range s.summaries.segments {
		st.Bytes += seg.end
		st.SummaryFromNS = cmp.Or(st.SummaryFromNS, seg.fromNS)
		st.SummaryToNS = max(st.SummaryToNS, seg.toNS)
	}
	for _, f := range s.counts {
		if st.FromNS == 0 || f.FirstNS < st.FromNS {
			st.FromNS = f.FirstNS
		}
		st.ToNS = max(st.ToNS, f.LastNS)
	}
	return st
}

// append writes a block of details.
func (s *Store) append(b *block) error {
	// A segment also ends when it covers a part of the maximum age, so that old segments can be deleted.
	last := s.newest()
	aged := last.fromNS != 0 && b.toNS-last.fromNS > int64(s.MaxAge)/segmentParts
	if err := s.add(&s.Config, b, aged); err != nil {
		return err
	}
	if s.loaded {
		s.trend.note(b)
	} else {
		s.early = append(s.early, b)
	}
	return nil
}
